import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Prints orders until Ctrl-C. The optional argument is the bootstrap servers. */
public class OrderConsumer {
    private static volatile boolean isRunning = true;

    public static void main(String[] arguments) {
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "warn");
        var closed = new CompletableFuture<Void>();
        // The JVM exits when this hook returns, so it waits until the consumer has committed and left its group.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            isRunning = false;
            closed.join();
        }));
        try {
            consume(arguments.length > 0 ? arguments[0] : "localhost:9092");
        } finally {
            closed.complete(null);
        }
    }

    private static void consume(String servers) {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "group.id", "kitchen",
                "auto.offset.reset", "earliest", "enable.auto.commit", false);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            while (isRunning) {
                var orders = consumer.poll(Duration.ofMillis(500));
                for (var order : orders) {
                    System.out.println("Offset " + order.offset() + ": " + order.key() + " ordered " + order.value());
                }
                if (!orders.isEmpty()) {
                    consumer.commitSync();
                }
            }
        }
    }
}
