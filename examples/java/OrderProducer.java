import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes three orders. The optional argument is the bootstrap servers. */
public class OrderProducer {
    public static void main(String[] arguments) throws Exception {
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "warn");
        String servers = arguments.length > 0 ? arguments[0] : "localhost:9092";
        Map<String, Object> settings = Map.of("bootstrap.servers", servers);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (String order : List.of("tea", "coffee", "cocoa")) {
                RecordMetadata written = producer.send(new ProducerRecord<>("orders", "table-7", order)).get();
                System.out.println("Wrote " + order + " to " + written);
            }
        }
    }
}
