import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import javax.management.JMException;
import javax.management.ObjectName;

/**
 * Runs an Apache Kafka node that is both broker and controller, and lets a test wait until the broker has applied all
 * committed metadata. No request shows that, so this class reads the node's metrics.
 *
 * <p>Arguments: PORT PROPERTIES. Each connection to the port receives "applied" or the reason for a failure.
 */
public final class MetadataBarrier {
    private static final Duration TIMEOUT = Duration.ofSeconds(60);

    public static void main(String[] args) throws IOException {
        ServerSocket listener = new ServerSocket(Integer.parseInt(args[0]), 0, InetAddress.getByName("127.0.0.1"));
        Thread thread = new Thread(() -> serve(listener), "metadata-barrier");
        thread.setDaemon(true);
        thread.start();
        kafka.Kafka.main(new String[] {args[1]});
    }

    private static void serve(ServerSocket listener) {
        try (listener) {
            while (true) {
                try (Socket client = listener.accept()) {
                    client.getOutputStream().write(awaitApplied().getBytes(StandardCharsets.UTF_8));
                }
            }
        } catch (IOException | JMException | InterruptedException error) {
            error.printStackTrace();
        }
    }

    private static String awaitApplied() throws JMException, InterruptedException {
        long lastCommitted = metric("raft-metrics", "high-watermark") - 1;
        long start = System.nanoTime();
        while (metric("broker-metadata-metrics", "last-applied-record-offset") < lastCommitted) {
            if (System.nanoTime() - start > TIMEOUT.toNanos()) {
                return "the broker has not applied offset " + lastCommitted;
            }
            Thread.sleep(2);
        }
        return "applied";
    }

    private static long metric(String type, String name) throws JMException {
        ObjectName bean = new ObjectName("kafka.server:type=" + type);
        return ((Number) ManagementFactory.getPlatformMBeanServer().getAttribute(bean, name)).longValue();
    }
}
