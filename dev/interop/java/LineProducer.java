import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java producer of the part `elections`. elections/load.py describes its input and output. */
public final class LineProducer {
    private LineProducer() {}

    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", arguments[0],
                "enable.idempotence", true,
                "linger.ms", 0,
                "batch.size", 400,
                "retry.backoff.ms", 10,
                "retry.backoff.max.ms", 50,
                "reconnect.backoff.max.ms", 100);
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            input.lines().forEach(line -> {
                int partition = Integer.parseInt(line.split(" ", 2)[0]);
                producer.send(new ProducerRecord<>(arguments[1], partition, null, line), (unused, error) -> report(line, error));
            });
        }
    }

    private static void report(String line, Exception error) {
        if (error != null) {
            System.err.println(line + " failed: " + error);
            System.exit(1);
        }
        System.out.println(line);
    }
}
