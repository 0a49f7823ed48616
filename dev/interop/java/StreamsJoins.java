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
 * Joins in a streams group, exactly once: orders with their payments within a window, and the result, which goes through a repartition topic, with a
 * table of customers that has another number of partitions. Each order has to come out once. Arguments: BOOTSTRAP ORDERS STATE_DIR.
 */
public final class StreamsJoins {
    static final int CUSTOMERS = 50;

    public static void main(String[] words) throws Exception {
        Configurator.setRootLevel(Level.ERROR);
        int orders = Integer.parseInt(words[1]);
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", words[0]))) {
            admin.createTopics(List.of(new NewTopic("orders", 3, (short) 1), new NewTopic("payments", 3, (short) 1),
                new NewTopic("customers", 2, (short) 1), new NewTopic("shipped", 2, (short) 1))).all().get();
            fill(words[0], orders);
            KafkaStreams streams = new KafkaStreams(topology(), StreamsWords.config(words));
            streams.setUncaughtExceptionHandler(error -> StreamThreadExceptionResponse.REPLACE_THREAD);
            streams.start();
            follow(words[0], orders);
            StreamsWords.describe(admin);
            System.in.read(); // Others look at the group until they close the pipe.
            streams.close(Duration.ofSeconds(20));
        }
        System.out.println("done");
        System.out.flush();
        Runtime.getRuntime().halt(0);
    }

    static Topology topology() {
        StreamsBuilder builder = new StreamsBuilder();
        var text = Serdes.String();
        KTable<String, String> customers = builder.table("customers", Consumed.with(text, text));
        KStream<String, String> payments = builder.stream("payments", Consumed.with(text, text));
        builder.stream("orders", Consumed.with(text, text))
            .join(payments, (order, customer, amount) -> customer + " " + order + " " + amount,
                JoinWindows.ofTimeDifferenceWithNoGrace(Duration.ofHours(1)), StreamJoined.with(text, text, text))
            .selectKey((order, paid) -> paid.split(" ")[0])
            .join(customers, (paid, name) -> paid + " " + name, Joined.with(text, text, text))
            .to("shipped", Produced.with(text, text));
        return builder.build();
    }

    static void fill(String bootstrap, int orders) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "linger.ms", 5);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (int customer = 0; customer < CUSTOMERS; customer++) {
                producer.send(new ProducerRecord<>("customers", "c" + customer, "name" + customer));
            }
            producer.flush();
            for (int order = 0; order < orders; order++) {
                producer.send(new ProducerRecord<>("orders", "o" + order, "c" + order % CUSTOMERS));
                producer.send(new ProducerRecord<>("payments", "o" + order, "" + order * 3));
            }
        }
    }

    /** Reads what was shipped until every order was, and looks for a moment whether one comes twice. */
    static void follow(String bootstrap, int orders) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "auto.offset.reset", "earliest",
            "isolation.level", "read_committed", "enable.auto.commit", false);
        Set<String> seen = new HashSet<>();
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(consumer.partitionsFor("shipped").stream().map(of -> new TopicPartition(of.topic(), of.partition())).toList());
            for (int quiet = 0; seen.size() < orders || quiet < 5; ) {
                var records = consumer.poll(Duration.ofMillis(200));
                for (var record : records) {
                    String[] parts = record.value().split(" ");
                    int order = Integer.parseInt(parts[1].substring(1)), customer = order % CUSTOMERS;
                    String expected = "c" + customer + " o" + order + " " + order * 3 + " name" + customer;
                    if (!record.value().equals(expected) || !seen.add(parts[1])) {
                        System.out.println("wrong or again: " + record.value());
                        System.out.flush();
                        Runtime.getRuntime().halt(1);
                    }
                }
                quiet = records.isEmpty() ? quiet + 1 : 0;
                System.out.println("copied " + seen.size());
                System.out.flush();
            }
        }
    }
}
