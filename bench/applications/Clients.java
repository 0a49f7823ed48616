import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;

/** The producers and consumer groups of a load. If the topics differ, Kafka Streams connects them. */
final class Clients {
    static final int TIMEOUT_S = 120;

    private final Load load;
    private final String input;
    private final List<KafkaProducer<String, byte[]>> producers = new ArrayList<>();
    private final List<Thread> consumers = new ArrayList<>();
    private final KafkaStreams streams;
    private final Random random = new Random(1);
    private long sent;
    private volatile Round round;
    private volatile boolean isClosed;

    /** Returns when each group has a position in every partition. */
    Clients(Load load, Properties common, String input, String output) throws InterruptedException {
        this.load = load;
        this.input = input;
        streams = input.equals(output) ? null : Counting.start(common, input, output);
        for (int index = 0; index < load.producers; index++) {
            producers.add(new KafkaProducer<>(common, new StringSerializer(), new ByteArraySerializer()));
            producers.get(index).partitionsFor(input);
        }
        var positioned = new CountDownLatch(load.groups);
        for (int index = 0; index < load.groups; index++) {
            int group = index;
            var properties = new Properties();
            properties.putAll(common);
            properties.put("group.id", output + "-group" + group);
            if (streams != null) {
                properties.put("isolation.level", "read_committed");
            }
            consumers.add(new Thread(() -> consume(properties, output, group, positioned)));
            consumers.get(group).start();
        }
        if (!positioned.await(TIMEOUT_S, TimeUnit.SECONDS)) {
            throw new IllegalStateException("a group has no assignment after " + TIMEOUT_S + " s");
        }
    }

    private void consume(Properties properties, String topic, int group, CountDownLatch positioned) {
        try (var consumer = new KafkaConsumer<>(properties, new StringDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (consumer.assignment().isEmpty()) {
                consumer.poll(Duration.ofMillis(100));
            }
            consumer.assignment().forEach(consumer::position);
            positioned.countDown();
            while (!isClosed) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    round.consumed.get(group).arrive(ByteBuffer.wrap(record.value()).getLong());
                }
            }
        }
    }

    /** The producers take turns at even intervals. Each value begins with the record's sequence number. */
    String run(int rate, int records) throws InterruptedException {
        // A producer copies the value before `send` returns.
        var value = new byte[load.valueBytes];
        random.nextBytes(value);
        var current = new Round(sent, rate, records, load.groups);
        round = current;
        for (int index = 0; index < current.records; index++) {
            long sequence = sent++;
            ByteBuffer.wrap(value).putLong(sequence);
            String key = load.keys == 0 ? null : "customer-" + random.nextInt(load.keys);
            var record = new ProducerRecord<>(input, key, value);
            while (System.nanoTime() - current.dueNanos(sequence) < 0) {
                LockSupport.parkNanos(current.dueNanos(sequence) - System.nanoTime());
            }
            producers.get(index % load.producers).send(record, (metadata, error) -> {
                if (error != null) {
                    Applications.fail(error);
                }
                current.acknowledged.arrive(sequence);
            });
        }
        double[] producer = Round.awaitMillis(List.of(current.acknowledged));
        double[] endToEnd = Round.awaitMillis(current.consumed);
        return String.format(
            Locale.ROOT,
            "{\"records\": %d, \"secs\": %f, \"ack_p50\": %f, \"ack_p99\": %f, \"e2e_p50\": %f, \"e2e_p99\": %f}",
            current.records,
            current.seconds(),
            percentile(producer, 50),
            percentile(producer, 99),
            percentile(endToEnd, 50),
            percentile(endToEnd, 99));
    }

    private static double percentile(double[] sorted, int percent) {
        return sorted[(int) ((long) sorted.length * percent / 100)];
    }

    void close() throws InterruptedException {
        isClosed = true;
        producers.forEach(KafkaProducer::close);
        if (streams != null) {
            streams.close();
        }
        for (Thread consumer : consumers) {
            consumer.join();
        }
    }
}
