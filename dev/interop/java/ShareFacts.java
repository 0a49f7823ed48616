import java.time.Duration;
import java.util.*;
import java.util.concurrent.atomic.*;
import java.util.stream.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.*;
import org.apache.logging.log4j.Level;
import org.apache.logging.log4j.core.config.Configurator;

/**
 * What share consumers see of a broker, a line for each fact: `ShareFacts BOOTSTRAP all`. The lines are the same on every broker that does as
 * Apache Kafka does. `fill GROUP TOPIC N` and `drain GROUP TOPIC N` are for a broker that is killed in between: half of the records are accepted
 * by the first, and none of these may come to the second.
 */
public final class ShareFacts {
    static final Duration WAIT = Duration.ofMillis(500);
    static final long PATIENCE_MS = 60_000;
    static String bootstrap;
    static Admin admin;

    public static void main(String[] words) throws Exception {
        Configurator.setRootLevel(Level.OFF);
        bootstrap = words[0];
        admin = Admin.create(config());
        switch (words[1]) {
            case "all": all(); break;
            case "fill": fill(words[2], words[3], Integer.parseInt(words[4])); break;
            case "drain": drain(words[2], words[3], Integer.parseInt(words[4])); break;
            case "storm": storm(words[2], Integer.parseInt(words[3])); break;
            default: throw new IllegalArgumentException(words[1]);
        }
        System.out.flush();
        Runtime.getRuntime().halt(0);
    }

    static Map<String, Object> config(Object... pairs) {
        Map<String, Object> config = new HashMap<>();
        config.put("bootstrap.servers", bootstrap);
        for (int i = 0; i < pairs.length; i += 2) config.put((String) pairs[i], pairs[i + 1]);
        return config;
    }

    static void say(String fact, Object... values) {
        System.out.println(fact + ": " + Arrays.stream(values).map(String::valueOf).collect(Collectors.joining(" ")));
        System.out.flush();
    }

    static void topic(String name, int partitions, String... configs) throws Exception {
        Map<String, String> own = new HashMap<>();
        for (int i = 0; i < configs.length; i += 2) own.put(configs[i], configs[i + 1]);
        admin.createTopics(List.of(new NewTopic(name, partitions, (short) 1).configs(own))).all().get();
    }

    static void group(String name, String... configs) throws Exception {
        List<AlterConfigOp> ops = new ArrayList<>();
        ops.add(new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET));
        for (int i = 0; i < configs.length; i += 2) {
            ops.add(new AlterConfigOp(new ConfigEntry(configs[i], configs[i + 1]), AlterConfigOp.OpType.SET));
        }
        ConfigResource resource = new ConfigResource(ConfigResource.Type.GROUP, name);
        admin.incrementalAlterConfigs(Map.of(resource, ops)).all().get();
    }

    static void produce(String topic, int from, int to) throws Exception {
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(config("linger.ms", 20), new StringSerializer(), new StringSerializer())) {
            for (int i = from; i < to; i++) producer.send(new ProducerRecord<>(topic, "k" + i, "v" + i));
            producer.flush();
        }
    }

    static KafkaShareConsumer<String, String> consumer(String group, String topic, String mode, int records) {
        Map<String, Object> config = config("group.id", group, "share.acknowledgement.mode", mode, "max.poll.records", records);
        KafkaShareConsumer<String, String> consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    interface Each { void take(ConsumerRecord<String, String> record); }

    /** Polls until so many records came, and hands out each. */
    static int take(KafkaShareConsumer<String, String> consumer, int wanted, Each each) {
        int got = 0;
        long end = System.currentTimeMillis() + PATIENCE_MS;
        while (got < wanted && System.currentTimeMillis() < end) {
            for (ConsumerRecord<String, String> record : consumer.poll(WAIT)) {
                got++;
                each.take(record);
            }
        }
        return got;
    }

    /** Whatever comes within two seconds. */
    static List<String> rest(KafkaShareConsumer<String, String> consumer) {
        List<String> rest = new ArrayList<>();
        long end = System.currentTimeMillis() + 2_000;
        while (System.currentTimeMillis() < end) {
            for (ConsumerRecord<String, String> record : consumer.poll(WAIT)) {
                rest.add(text(record));
                try { consumer.acknowledge(record); } catch (IllegalStateException implicit) { }
            }
        }
        Collections.sort(rest);
        return rest;
    }

    static String text(ConsumerRecord<String, String> record) {
        return record.value() + "/" + record.deliveryCount().get();
    }

    static void all() throws Exception {
        implicitly();
        explicitly();
        limit();
        timeOut();
        shared();
        committed();
        closed();
        deadLetters();
    }

    static void implicitly() throws Exception {
        topic("implicit", 3);
        group("implicit");
        produce("implicit", 0, 1000);
        Set<String> seen = new HashSet<>();
        try (KafkaShareConsumer<String, String> consumer = consumer("implicit", "implicit", "implicit", 500)) {
            int got = take(consumer, 1000, record -> seen.add(text(record)));
            say("implicit", got, seen.size(), consumer.commitSync().values().stream().filter(Optional::isPresent).count());
            say("implicit, then", rest(consumer));
        }
        try (KafkaShareConsumer<String, String> consumer = consumer("implicit", "implicit", "implicit", 500)) {
            say("implicit, another", rest(consumer));
        }
    }

    static void explicitly() throws Exception {
        topic("explicit", 1);
        group("explicit");
        produce("explicit", 0, 12);
        try (KafkaShareConsumer<String, String> consumer = consumer("explicit", "explicit", "explicit", 100)) {
            take(consumer, 12, record -> {
                int what = (int) (record.offset() % 3);
                consumer.acknowledge(record, what == 0 ? AcknowledgeType.ACCEPT : what == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.REJECT);
            });
            say("explicit", consumer.commitSync().size());
            say("explicit, released", rest(consumer));
            consumer.commitSync();
            say("explicit, then", rest(consumer));
        }
    }

    static void limit() throws Exception {
        topic("limit", 1);
        group("limit", "share.delivery.count.limit", "3");
        produce("limit", 0, 1);
        List<String> seen = new ArrayList<>();
        try (KafkaShareConsumer<String, String> consumer = consumer("limit", "limit", "explicit", 100)) {
            take(consumer, 3, record -> {
                seen.add(text(record));
                consumer.acknowledge(record, AcknowledgeType.RELEASE);
            });
            consumer.commitSync();
            say("limit", seen, rest(consumer));
        }
    }

    static void timeOut() throws Exception {
        topic("timeout", 1);
        group("timeout", "share.record.lock.duration.ms", "2000");
        produce("timeout", 0, 5);
        try (KafkaShareConsumer<String, String> slow = consumer("timeout", "timeout", "explicit", 100);
             KafkaShareConsumer<String, String> other = consumer("timeout", "timeout", "explicit", 100)) {
            List<ConsumerRecord<String, String>> held = new ArrayList<>();
            take(slow, 5, held::add);
            List<String> seen = new ArrayList<>();
            take(other, 5, record -> { seen.add(text(record)); other.acknowledge(record); });
            Collections.sort(seen);
            say("time-out", seen, other.commitSync().size());
            held.forEach(slow::acknowledge);
            List<String> failed = slow.commitSync().values().stream()
                .map(e -> e.map(x -> x.getClass().getSimpleName()).orElse("none")).collect(Collectors.toList());
            say("time-out, too late", failed);
        }
    }

    static void shared() throws Exception {
        topic("shared", 1);
        group("shared");
        Map<String, Integer> seen = new HashMap<>();
        List<KafkaShareConsumer<String, String>> all = new ArrayList<>();
        for (int i = 0; i < 4; i++) all.add(consumer("shared", "shared", "implicit", 50));
        for (KafkaShareConsumer<String, String> consumer : all) consumer.poll(WAIT);
        produce("shared", 0, 2000);
        long end = System.currentTimeMillis() + PATIENCE_MS;
        Set<Integer> served = new TreeSet<>();
        while (seen.size() < 2000 && System.currentTimeMillis() < end) {
            for (int i = 0; i < all.size(); i++) {
                for (ConsumerRecord<String, String> record : all.get(i).poll(Duration.ofMillis(50))) {
                    seen.merge(text(record), 1, Integer::sum);
                    served.add(i);
                }
            }
        }
        say("shared", seen.size(), seen.values().stream().filter(n -> n > 1).count(), served.size() > 1);
        for (KafkaShareConsumer<String, String> consumer : all) consumer.close();
    }

    static void committed() throws Exception {
        topic("committed", 1);
        group("committed", "share.isolation.level", "read_committed");
        Map<String, Object> config = config("transactional.id", "t");
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (int i = 0; i < 4; i++) {
                producer.beginTransaction();
                for (int j = 0; j < 3; j++) producer.send(new ProducerRecord<>("committed", "k", "t" + i + "." + j));
                producer.flush();
                if (i % 2 == 0) producer.abortTransaction(); else producer.commitTransaction();
            }
        }
        List<String> seen = new ArrayList<>();
        try (KafkaShareConsumer<String, String> consumer = consumer("committed", "committed", "implicit", 100)) {
            take(consumer, 6, record -> seen.add(text(record)));
            say("committed", seen, rest(consumer));
        }
    }

    static void closed() throws Exception {
        topic("closed", 1);
        group("closed");
        produce("closed", 0, 6);
        try (KafkaShareConsumer<String, String> first = consumer("closed", "closed", "explicit", 100)) {
            take(first, 6, record -> { if (record.offset() < 2) first.acknowledge(record); });
        }
        try (KafkaShareConsumer<String, String> second = consumer("closed", "closed", "explicit", 100)) {
            List<String> seen = new ArrayList<>();
            take(second, 4, record -> { seen.add(text(record)); second.acknowledge(record); });
            say("closed", seen, rest(second));
        }
    }

    static void deadLetters() throws Exception {
        topic("letters", 1);
        topic("dlq.letters", 1, "errors.deadletterqueue.group.enable", "true");
        group("letters", "errors.deadletterqueue.topic.name", "dlq.letters", "errors.deadletterqueue.copy.record.enable", "true",
            "share.delivery.count.limit", "2");
        produce("letters", 0, 3);
        try (KafkaShareConsumer<String, String> consumer = consumer("letters", "letters", "explicit", 100)) {
            take(consumer, 4, record -> {
                boolean bad = record.offset() == 1;
                consumer.acknowledge(record, bad ? AcknowledgeType.RELEASE : record.offset() == 2 ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT);
            });
            consumer.commitSync();
        }
        Map<String, Object> config = config("auto.offset.reset", "earliest", "group.id", "reader");
        Set<String> letters = new TreeSet<>();
        try (KafkaConsumer<String, String> reader = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            reader.subscribe(List.of("dlq.letters"));
            long end = System.currentTimeMillis() + PATIENCE_MS;
            while (letters.size() < 2 && System.currentTimeMillis() < end) {
                for (ConsumerRecord<String, String> record : reader.poll(WAIT)) {
                    String headers = "";
                    for (Header header : record.headers()) headers += " " + header.key() + "=" + new String(header.value());
                    letters.add(record.key() + "=" + record.value() + headers);
                }
            }
        }
        letters.forEach(letter -> say("dead letter", letter));
    }

    static void fill(String group, String topic, int records) throws Exception {
        topic(topic, 1);
        group(group, "share.delivery.count.limit", "10");
        produce(topic, 0, records);
        try (KafkaShareConsumer<String, String> consumer = consumer(group, topic, "explicit", 500)) {
            Set<Long> seen = new HashSet<>();
            while (seen.size() < records) {
                for (ConsumerRecord<String, String> record : consumer.poll(WAIT)) {
                    seen.add(record.offset());
                    consumer.acknowledge(record, record.offset() % 2 == 0 ? AcknowledgeType.ACCEPT : AcknowledgeType.RELEASE);
                }
                boolean good = consumer.commitSync().values().stream().noneMatch(Optional::isPresent);
                if (!good) throw new IllegalStateException("an acknowledgement failed");
            }
            say("accepted", seen.size() / 2);
            Runtime.getRuntime().halt(0); // it does not close: the broker is killed under it
        }
    }

    static void drain(String group, String topic, int records) throws Exception {
        Set<Long> seen = new TreeSet<>();
        try (KafkaShareConsumer<String, String> consumer = consumer(group, topic, "explicit", 100)) {
            take(consumer, records, record -> { seen.add(record.offset()); consumer.acknowledge(record); });
            consumer.commitSync();
            say("drained", seen.size(), seen.stream().filter(offset -> offset % 2 == 0).count());
        }
    }

    /** Four consumers while brokers die: what was accepted without an error never comes again, and nothing is left out. */
    static void storm(String topic, int records) throws Exception {
        admin.createTopics(List.of(new NewTopic(topic, 2, (short) 3))).all().get();
        group(topic, "share.delivery.count.limit", "10");
        Set<String> accepted = Collections.synchronizedSet(new HashSet<>());
        // These were accepted at least once, with or without a confirmation.
        Set<String> handled = Collections.synchronizedSet(new HashSet<>());
        List<String> again = Collections.synchronizedList(new ArrayList<>());
        AtomicBoolean isStopped = new AtomicBoolean();
        List<Thread> threads = new ArrayList<>();
        for (int i = 0; i < 4; i++) {
            Thread thread = new Thread(() -> {
                try (KafkaShareConsumer<String, String> consumer = consumer(topic, topic, "explicit", 50)) {
                    while (!isStopped.get()) handled.addAll(accept(consumer, accepted, again));
                }
            });
            thread.start();
            threads.add(thread);
        }
        Scanner lines = new Scanner(System.in);
        int total = produceUntilLine(lines, topic, records);
        say("produced", total);
        lines.hasNextLine(); // The consumers continue until the input is closed.
        isStopped.set(true);
        for (Thread thread : threads) thread.join();
        say("storm", total - handled.size(), handled.size() - accepted.size(), again);
    }

    /** Produces until it has read a line, and at least this many records. Returns their number. */
    static int produceUntilLine(Scanner lines, String topic, int records) throws Exception {
        Thread input = new Thread(lines::nextLine);
        input.start();
        Map<String, Object> config = config("acks", "all", "delivery.timeout.ms", 200_000);
        int sent = 0;
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (; sent < records || input.isAlive(); sent++) {
                producer.send(new ProducerRecord<>(topic, "k" + sent, "v" + sent), (at, error) -> {
                    if (error != null) System.err.println("  a record of " + topic + " was not written: " + error);
                });
                if (sent % 100 == 0) Thread.sleep(500);
            }
        }
        return sent;
    }

    /** Returns the polled values. A commit that fails may still have taken effect, so they need not come again. */
    static List<String> accept(KafkaShareConsumer<String, String> consumer, Set<String> accepted, List<String> again) {
        Map<org.apache.kafka.common.TopicPartition, Set<String>> polled = new HashMap<>();
        for (ConsumerRecord<String, String> record : consumer.poll(WAIT)) {
            if (accepted.contains(record.value())) again.add(text(record));
            polled.computeIfAbsent(new org.apache.kafka.common.TopicPartition(record.topic(), record.partition()), key -> new HashSet<>()).add(record.value());
            consumer.acknowledge(record);
        }
        consumer.commitSync().forEach((partition, error) -> {
            Set<String> values = polled.get(new org.apache.kafka.common.TopicPartition(partition.topic(), partition.partition()));
            if (error.isEmpty() && values != null) accepted.addAll(values);
            error.ifPresent(reason -> System.err.println("  a commit of " + partition + " failed: " + reason));
        });
        return polled.values().stream().flatMap(Set::stream).collect(Collectors.toList());
    }
}
