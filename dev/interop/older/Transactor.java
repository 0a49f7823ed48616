import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The workload of {@code transactor.py}, with Java's client. It has the same arguments and output. */
public final class Transactor {
    private static final int PARTITIONS = 3;
    private static final int ABORTS_ONE_IN = 4;
    private static final int PAUSE_MS = 200;
    private static final int TIMEOUT_MS = 120_000;

    private final String bootstrap;
    private final String topic;

    private Transactor(String bootstrap, String topic) {
        this.bootstrap = bootstrap;
        this.topic = topic;
    }

    public static void main(String[] arguments) throws InterruptedException {
        new Transactor(arguments[0], arguments[1]).run(Path.of(arguments[2]));
    }

    private void run(Path stopFile) throws InterruptedException {
        ConsumerGroupMetadata group = groupMetadata();
        List<KafkaProducer<String, String>> producers = new ArrayList<>();
        for (int index = 0; index < PARTITIONS; index++) {
            producers.add(newProducer(index));
        }

        for (int number = 1; !Files.exists(stopFile); number++) {
            int index = number % PARTITIONS;
            try {
                System.out.println(transact(producers.get(index), group, number) + " " + number);
            } catch (KafkaException error) {
                System.out.println("failed " + number + " " + error);
                producers.get(index).close(Duration.ZERO);
                producers.set(index, newProducer(index));
            }
            Thread.sleep(PAUSE_MS);
        }
        producers.forEach(KafkaProducer::close);
    }

    private ConsumerGroupMetadata groupMetadata() {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", topic);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            return consumer.groupMetadata();
        }
    }

    private KafkaProducer<String, String> newProducer(int index) {
        Map<String, Object> settings =
                Map.of("bootstrap.servers", bootstrap, "transactional.id", topic + index, "max.block.ms", TIMEOUT_MS);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    private String transact(KafkaProducer<String, String> producer, ConsumerGroupMetadata group, int number) {
        producer.beginTransaction();
        for (int partition = 0; partition < PARTITIONS; partition++) {
            producer.send(new ProducerRecord<>(topic, partition, null, Integer.toString(number)));
        }
        producer.sendOffsetsToTransaction(Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(number)), group);
        producer.flush();

        if (number % ABORTS_ONE_IN == 0) {
            producer.abortTransaction();
            return "aborted";
        }
        producer.commitTransaction();
        return "committed";
    }
}
