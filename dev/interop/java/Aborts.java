import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Aborts BOOTSTRAP TOPIC…: writes four transactions of two records to partition 0 of each topic, and aborts every
 * second one. The values are "committed-N" and "aborted-N", with N from 0 to 7.
 */
public class Aborts {
    public static void main(String[] arguments) {
        Map<String, Object> config = Map.of("bootstrap.servers", arguments[0], "transactional.id", "aborts");
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (int transaction = 0; transaction < 4; transaction++) {
                boolean commits = transaction % 2 == 1;
                producer.beginTransaction();
                for (int topic = 1; topic < arguments.length; topic++) {
                    for (int number = 2 * transaction; number < 2 * transaction + 2; number++) {
                        String value = (commits ? "committed-" : "aborted-") + number;
                        producer.send(new ProducerRecord<>(arguments[topic], 0, null, value));
                    }
                }
                producer.flush();
                if (commits) {
                    producer.commitTransaction();
                } else {
                    producer.abortTransaction();
                }
            }
        }
    }
}
