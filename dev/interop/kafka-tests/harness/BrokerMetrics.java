package harness;

import java.util.Map;
import org.apache.kafka.common.metrics.KafkaMetric;
import org.junit.jupiter.api.Assertions;

/** Replacements for helpers of the tests that read the metrics of a broker in their own JVM. */
public final class BrokerMetrics {
    private BrokerMetrics() {}

    /** The filter has the form {@code ackType=Renew}. */
    public static void assertAcknowledgements(String filter, int expected) {
        String name = "kafka_server_sharegroupmetrics_recordacknowledgements_total";
        Assertions.assertEquals(expected, sum(name, filter.replace("=", "=\"")));
    }

    public static long uncleanElections() {
        return sum("kafka_controller_controllerstats_uncleanleaderelections_total");
    }

    private static long sum(String name, String... labels) {
        return Lane.current().nodes.stream().mapToLong(node -> Math.max(0, node.metric(name, labels))).sum();
    }

    /** Returns a client's own metric of its throttle time. */
    public static KafkaMetric throttleTime(Map<?, KafkaMetric> clientMetrics) {
        return clientMetrics.values().stream()
            .filter(metric -> metric.metricName().name().endsWith("-throttle-time-avg"))
            .findFirst()
            .orElse(null);
    }
}
