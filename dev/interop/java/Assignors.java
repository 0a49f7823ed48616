import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;

import org.apache.kafka.clients.consumer.ConsumerPartitionAssignor;
import org.apache.kafka.clients.consumer.ConsumerPartitionAssignor.GroupSubscription;
import org.apache.kafka.clients.consumer.ConsumerPartitionAssignor.Subscription;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.RangeAssignor;
import org.apache.kafka.clients.consumer.RoundRobinAssignor;
import org.apache.kafka.clients.consumer.StickyAssignor;
import org.apache.kafka.clients.consumer.internals.ConsumerProtocol;
import org.apache.kafka.common.Cluster;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.PartitionInfo;
import org.apache.kafka.common.TopicPartition;
import org.apache.logging.log4j.Level;
import org.apache.logging.log4j.core.config.Configurator;

/**
 * Shares out partitions as the leader of a classic group does, with the subscriptions and the topics that
 * `cargo xtask interop groups` sends, and compares with what Milena's consumer would. Of the differences the first are
 * told; the exit status is 1 if there were any.
 */
public final class Assignors {
    private static final int REPORTED_MAX = 3;

    private final Map<String, Integer> topics = new TreeMap<>();
    /** A new one each time, as Kafka's consumer makes it: one that was cleared keeps its size, and so its order. */
    private Map<String, Subscription> members = new HashMap<>();
    private final Map<String, Set<String>> theirs = new TreeMap<>();
    private final TreeMap<String, Long> counts = new TreeMap<>();
    private int differences = 0;

    public static void main(String[] args) throws Exception {
        // Members that missed a generation are no news here.
        Configurator.setLevel("org.apache.kafka", Level.OFF);
        Assignors assignors = new Assignors();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8), 1 << 20);
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            assignors.take(line.split(" "));
        }
        System.out.println("java: " + assignors.counts);
        System.exit(assignors.differences == 0 ? 0 : 1);
    }

    private void take(String[] words) {
        switch (words[0]) {
            case "topic" -> topics.put(words[1], Integer.parseInt(words[2]));
            case "member" -> {
                ByteBuffer bytes = ByteBuffer.wrap(HexFormat.of().parseHex(words[3]));
                Subscription subscription = ConsumerProtocol.deserializeSubscription(bytes);
                subscription.setGroupInstanceId(words[2].equals("-") ? Optional.empty() : Optional.of(words[2]));
                members.put(words[1], subscription);
                theirs.put(words[1], new TreeSet<>());
            }
            case "gets" -> theirs.get(words[1]).add(words[2]);
            case "compare" -> compare(words[1], words[2]);
            default -> throw new IllegalArgumentException(words[0]);
        }
    }

    private static ConsumerPartitionAssignor assignor(String name) {
        return switch (name) {
            case "range" -> new RangeAssignor();
            case "roundrobin" -> new RoundRobinAssignor();
            case "sticky" -> new StickyAssignor();
            default -> new CooperativeStickyAssignor();
        };
    }

    private Cluster cluster() {
        Node node = new Node(1, "localhost", 9092);
        Node[] replicas = {node};
        List<PartitionInfo> partitions = new ArrayList<>();
        topics.forEach((topic, count) -> {
            for (int i = 0; i < count; i++) {
                partitions.add(new PartitionInfo(topic, i, node, replicas, replicas));
            }
        });
        return new Cluster("c", List.of(node), partitions, Set.of(), Set.of());
    }

    private void compare(String name, String seed) {
        Map<String, Set<String>> ours = new TreeMap<>();
        assignor(name).assign(cluster(), new GroupSubscription(members)).groupAssignment().forEach((member, assignment) -> {
            Set<String> places = new TreeSet<>();
            for (TopicPartition place : assignment.partitions()) {
                places.add(place.topic() + ":" + place.partition());
            }
            ours.put(member, places);
        });
        counts.merge(name, 1L, Long::sum);
        if (!ours.equals(theirs)) {
            differences++;
            counts.merge("differ by " + name, 1L, Long::sum);
            if (differences <= REPORTED_MAX) {
                System.out.println("seed " + seed + ", " + name + ": Kafka assigns");
                ours.forEach((member, places) ->
                    System.out.println("  " + member + " " + places + ", Milena " + theirs.get(member)));
            }
        }
        topics.clear();
        members = new HashMap<>();
        theirs.clear();
    }
}
