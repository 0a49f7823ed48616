import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.*;
import org.apache.logging.log4j.Level;
import org.apache.logging.log4j.core.config.Configurator;

/**
 * Counts words with Kafka Streams as members of a streams group, exactly once: lines are split, sent through a repartition topic by word, and counted in
 * a store with a changelog. Each word's counts have to come out as 1, 2, 3… Arguments: BOOTSTRAP LINES STATE_DIR.
 */
public final class StreamsWords {
    static final String APPLICATION = "words";
    static final int DIFFERENT = 40, WORDS_A_LINE = 5;

    public static void main(String[] words) throws Exception {
        Configurator.setRootLevel(Level.ERROR);
        int lines = Integer.parseInt(words[1]);
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", words[0]))) {
            admin.createTopics(List.of(new NewTopic("lines", 4, (short) 1), new NewTopic("counts", 3, (short) 1))).all().get();
            fill(words[0], lines);
            KafkaStreams streams = new KafkaStreams(topology(), config(words));
            streams.setUncaughtExceptionHandler(error -> StreamThreadExceptionResponse.REPLACE_THREAD);
            streams.start();
            follow(words[0], lines * WORDS_A_LINE);
            describe(admin);
            System.in.read(); // Others look at the group until they close the pipe.
            streams.close(Duration.ofSeconds(20));
        }
        System.out.println("done");
        System.out.flush();
        Runtime.getRuntime().halt(0);
    }

    static Topology topology() {
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream("lines", Consumed.with(Serdes.String(), Serdes.String()))
            .flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word, Grouped.with("by-word", Serdes.String(), Serdes.String()))
            .count(Named.as("count"), Materialized.as("counts-store"))
            .toStream()
            .to("counts", Produced.with(Serdes.String(), Serdes.Long()));
        return builder.build();
    }

    static Properties config(String[] words) {
        Properties config = new Properties();
        config.put("bootstrap.servers", words[0]);
        config.put("application.id", APPLICATION);
        config.put("group.protocol", "streams");
        config.put("state.dir", words[2]);
        config.put("num.stream.threads", 2);
        config.put("processing.guarantee", "exactly_once_v2");
        config.put("statestore.cache.max.bytes", 0);
        config.put("commit.interval.ms", 100);
        config.put("consumer.auto.offset.reset", "earliest");
        config.put("consumer.max.poll.records", 50);
        config.put("producer.transaction.timeout.ms", 5000);
        return config;
    }

    static void fill(String bootstrap, int lines) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "linger.ms", 5);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            int next = 0;
            for (int line = 0; line < lines; line++) {
                StringJoiner text = new StringJoiner(" ");
                for (int word = 0; word < WORDS_A_LINE; word++) text.add("word" + next++ % DIFFERENT);
                producer.send(new ProducerRecord<>("lines", "line" + line, text.toString()));
            }
        }
    }

    /** Reads the counts until there are so many, and looks for a moment whether there are more. */
    static void follow(String bootstrap, int wanted) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "auto.offset.reset", "earliest",
            "isolation.level", "read_committed", "enable.auto.commit", false);
        Map<String, Long> last = new TreeMap<>();
        int seen = 0;
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new LongDeserializer())) {
            // Use no group, because a rebalance could restart the read.
            consumer.assign(consumer.partitionsFor("counts").stream().map(of -> new TopicPartition(of.topic(), of.partition())).toList());
            for (int quiet = 0; seen < wanted || quiet < 5; ) {
                var records = consumer.poll(Duration.ofMillis(200));
                for (var record : records) {
                    long expected = last.getOrDefault(record.key(), 0L) + 1;
                    if (record.value() != expected) {
                        System.out.println("wrong: " + record.key() + " is " + record.value() + " after " + (expected - 1));
                        System.out.flush();
                        Runtime.getRuntime().halt(1);
                    }
                    last.put(record.key(), record.value());
                    seen++;
                }
                quiet = records.isEmpty() ? quiet + 1 : 0;
                System.out.println("copied " + seen);
                System.out.flush();
            }
        }
    }

    static void describe(Admin admin) throws Exception {
        var options = new DescribeStreamsGroupsOptions();
        var group = admin.describeStreamsGroups(List.of(APPLICATION), options).all().get().get(APPLICATION);
        // The last result may be there before the members have settled.
        for (int tries = 0; tries < 150 && !group.groupState().toString().equals("Stable"); tries++) {
            Thread.sleep(200);
            group = admin.describeStreamsGroups(List.of(APPLICATION), options).all().get().get(APPLICATION);
        }
        int tasks = 0;
        for (var member : group.members()) {
            for (var of : member.assignment().activeTasks()) tasks += of.partitions().size();
        }
        System.out.println("group " + group.groupState() + " members=" + group.members().size()
            + " subtopologies=" + group.subtopologies().size() + " tasks=" + tasks);
        System.out.flush();
    }
}
