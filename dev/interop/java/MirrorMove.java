import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;
import org.apache.logging.log4j.Level;
import org.apache.logging.log4j.core.config.Configurator;

/**
 * The clients of a cluster that moves: a transactional producer, a consumer group and a Kafka Streams application. After
 * each stage it prints the stage's name, and continues when it has read a line. Arguments: SOURCE TARGET STATE_DIR.
 */
public final class MirrorMove {
    static final Duration POLL = Duration.ofMillis(50);
    static final List<TopicPartition> ORDERS = List.of(new TopicPartition("orders", 0), new TopicPartition("orders", 1));
    static final TopicPartition TABLE = new TopicPartition("table", 0), COUNTS = new TopicPartition("counts", 0);
    static final BufferedReader INPUT = new BufferedReader(new InputStreamReader(System.in));

    /** The committed orders, and those that the group has read, each with its partition, offset and timestamp. */
    static final List<String> written = new ArrayList<>(), read = new ArrayList<>();
    static final Map<String, String> lastValues = new TreeMap<>();
    static final Map<String, Integer> counts = new TreeMap<>();
    static final AtomicLong processed = new AtomicLong();
    static int transactions;

    public static void main(String[] args) {
        Configurator.setRootLevel(Level.ERROR);
        int status = 0;
        try {
            Map<TopicPartition, Long> endOffsets = useSource(args[0], args[2] + "/source");
            stage("stopped");
            useTarget(args[1], args[2] + "/target", endOffsets);
            stage("moved");
            checkTopics(args[1]);
            System.out.println(written.size() + " records in " + transactions + " transactions were each read and counted once");
        } catch (Throwable failure) {
            failure.printStackTrace();
            status = 1;
        }
        System.out.flush();
        Runtime.getRuntime().halt(status);
    }

    static void stage(String name) throws Exception {
        System.out.println(name);
        if (INPUT.readLine() == null) throw new IllegalStateException("the test has ended");
    }

    /** Returns the end offsets of the orders. The group and the application stop before they have read everything. */
    static Map<TopicPartition, Long> useSource(String source, String stateDir) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", source))) {
            var compacted = Map.of("cleanup.policy", "compact", "segment.ms", "1000", "min.cleanable.dirty.ratio", "0.01");
            admin.createTopics(List.of(new NewTopic("orders", 2, (short) 1), new NewTopic("counts", 1, (short) 1),
                new NewTopic("table", 1, (short) 1).configs(compacted))).all().get();
        }
        try (var producer = producer(source); var reader = consumer(source, null)) {
            try (var member = consumer(source, "billing"); var streams = streams(source, stateDir)) {
                Callable<Boolean> work = () -> {
                    transact(producer);
                    consume(member);
                    return !read.isEmpty() && processed.get() > 0;
                };
                until("the clients work and the table is compacted", () -> work.call() && isCompacted(reader));
                System.out.println("loaded");
                until("the mirror has run", () -> work.call() && INPUT.ready());
                INPUT.readLine();
            }
            // The logs end in an aborted transaction.
            for (int i = 0; i < 6 || transactions % 3 != 0; i++) transact(producer);
            try (Admin admin = Admin.create(Map.of("bootstrap.servers", source))) {
                until("the last markers are written", () -> reader.endOffsets(ORDERS).equals(highWatermarks(admin)));
                return highWatermarks(admin);
            }
        }
    }

    static Map<TopicPartition, Long> highWatermarks(Admin admin) throws Exception {
        Map<TopicPartition, Long> offsets = new HashMap<>();
        for (var partition : ORDERS) {
            offsets.put(partition, admin.listOffsets(Map.of(partition, OffsetSpec.latest())).partitionResult(partition).get().offset());
        }
        return offsets;
    }

    static void useTarget(String target, String stateDir, Map<TopicPartition, Long> endOffsets) throws Exception {
        try (var producer = producer(target); var member = consumer(target, "billing"); var streams = streams(target, stateDir);
             var reader = consumer(target, null)) {
            int first = written.size();
            for (int i = 0; i < 4; i++) transact(producer);
            for (var partition : ORDERS) {
                String expected = partition.partition() + "@" + endOffsets.get(partition) + " ";
                if (written.stream().skip(first).noneMatch(order -> order.startsWith(expected))) {
                    throw new AssertionError("no new record is at the source's end, " + expected);
                }
            }
            until("the group has read everything", () -> consume(member) && new HashSet<>(read).containsAll(written));
            checkEqual("the group's records", sorted(written), sorted(read));
            until("everything is counted", () -> readAll(reader, List.of(COUNTS)).size() >= written.size());
        }
        checkTopics(target);
    }

    /** Each key's counts must rise by one up to its number of orders, so the state was restored and nothing was repeated. */
    static void checkTopics(String target) throws Exception {
        try (var reader = consumer(target, null)) {
            checkEqual("orders", sorted(written), sorted(readAll(reader, ORDERS).stream().map(MirrorMove::describe).toList()));
            Map<String, String> table = new TreeMap<>();
            readAll(reader, List.of(TABLE)).forEach(record -> table.put(record.key(), record.value()));
            checkEqual("table", lastValues, table);
            Map<String, Integer> found = new TreeMap<>();
            for (var record : readAll(reader, List.of(COUNTS))) {
                checkEqual("the next count of " + record.key(), found.merge(record.key(), 1, Integer::sum), Integer.valueOf(record.value()));
            }
            checkEqual("counts", counts, found);
        }
    }

    /** Every third transaction is aborted. */
    static void transact(Producer<String, String> producer) throws Exception {
        boolean commits = ++transactions % 3 != 0;
        Map<ProducerRecord<String, String>, java.util.concurrent.Future<RecordMetadata>> sent = new LinkedHashMap<>();
        producer.beginTransaction();
        for (int i = 0; i < 20; i++) {
            String key = "key" + i % 10, value = transactions + "." + i;
            var order = new ProducerRecord<>("orders", i % 2, key, value);
            sent.put(order, producer.send(order));
            producer.send(new ProducerRecord<>("table", key, value));
        }
        producer.flush();
        if (!commits) {
            producer.abortTransaction();
            return;
        }
        producer.commitTransaction();
        for (var entry : sent.entrySet()) {
            var order = entry.getKey();
            RecordMetadata result = entry.getValue().get();
            written.add(result.partition() + "@" + result.offset() + " " + result.timestamp() + " " + order.value());
            lastValues.put(order.key(), order.value());
            counts.merge(order.key(), 1, Integer::sum);
        }
    }

    static String describe(ConsumerRecord<String, String> record) {
        return record.partition() + "@" + record.offset() + " " + record.timestamp() + " " + record.value();
    }

    static boolean consume(Consumer<String, String> member) {
        var records = member.poll(POLL);
        records.forEach(record -> read.add(describe(record)));
        if (!records.isEmpty()) member.commitSync();
        return true;
    }

    /** The first transaction commits, so only compaction removes offset 0. */
    static boolean isCompacted(Consumer<String, String> reader) throws Exception {
        return readAll(reader, List.of(TABLE)).stream().limit(1).anyMatch(record -> record.offset() > 0);
    }

    static List<ConsumerRecord<String, String>> readAll(Consumer<String, String> reader, List<TopicPartition> partitions) throws Exception {
        reader.assign(partitions);
        reader.seekToBeginning(partitions);
        var endOffsets = reader.endOffsets(partitions);
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        until(partitions + " are read to their ends", () -> {
            reader.poll(POLL).forEach(records::add);
            return partitions.stream().allMatch(partition -> reader.position(partition) >= endOffsets.get(partition));
        });
        return records;
    }

    static Producer<String, String> producer(String bootstrap) {
        var config = Map.<String, Object>of("bootstrap.servers", bootstrap, "transactional.id", "shop", "compression.type", "lz4");
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    /** With a group, it subscribes to the orders. */
    static Consumer<String, String> consumer(String bootstrap, String group) {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed",
            "enable.auto.commit", false, "auto.offset.reset", "earliest"));
        if (group != null) config.put("group.id", group);
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        if (group != null) consumer.subscribe(List.of("orders"));
        return consumer;
    }

    static KafkaStreams streams(String bootstrap, String stateDir) {
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream("orders", Consumed.with(Serdes.String(), Serdes.String())).groupByKey()
            .count(Materialized.<String, Long>as(org.apache.kafka.streams.state.Stores.inMemoryKeyValueStore("totals")).withCachingDisabled())
            .toStream().peek((key, count) -> processed.incrementAndGet()).mapValues(count -> count.toString())
            .to("counts", Produced.with(Serdes.String(), Serdes.String()));
        Properties config = new Properties();
        config.putAll(Map.of("bootstrap.servers", bootstrap, "application.id", "counter", "state.dir", stateDir,
            "processing.guarantee", "exactly_once_v2", "commit.interval.ms", 500, "producer.transaction.timeout.ms", 60_000,
            "consumer.session.timeout.ms", 10_000));
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        streams.start();
        return streams;
    }

    static void until(String description, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + Duration.ofMinutes(4).toNanos();
        while (!condition.call()) {
            if (System.nanoTime() > deadline) throw new AssertionError("timed out: " + description);
            Thread.sleep(POLL.toMillis());
        }
    }

    static List<String> sorted(List<String> values) {
        return values.stream().sorted().toList();
    }

    static void checkEqual(String name, Object expected, Object found) {
        if (!expected.equals(found)) throw new AssertionError(name + ": expected " + expected + ", found " + found);
    }
}
