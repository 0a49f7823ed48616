package differential;

import static differential.Values.map;
import static differential.Values.of;
import static differential.Values.ok;
import static differential.Values.one;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_CLIENT_QUOTAS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_ACLS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_RECORDS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_TOPICS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_CLIENT_QUOTAS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_PRODUCERS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_TRANSACTIONS;
import static org.apache.kafka.common.protocol.ApiKeys.FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.LIST_GROUPS;
import static org.apache.kafka.common.protocol.ApiKeys.LIST_OFFSETS;
import static org.apache.kafka.common.protocol.ApiKeys.LIST_TRANSACTIONS;
import static org.apache.kafka.common.protocol.ApiKeys.METADATA;
import static org.apache.kafka.common.protocol.ApiKeys.OFFSET_FOR_LEADER_EPOCH;
import static org.apache.kafka.common.protocol.ApiKeys.PRODUCE;

import com.fasterxml.jackson.databind.JsonNode;
import java.net.Socket;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SplittableRandom;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.utils.Utils;

/** The connections of one sequence to one cluster, what it has learned there, and the waits for background work. */
final class Session implements AutoCloseable {
    static final List<String> COORDINATOR_TOPICS = List.of("__consumer_offsets", "__transaction_state");
    private static final Set<ApiKeys> TO_LEADERS =
            Set.of(PRODUCE, FETCH, LIST_OFFSETS, DELETE_RECORDS, OFFSET_FOR_LEADER_EPOCH, DESCRIBE_PRODUCERS);
    private static final long SETTLE_TIMEOUT_MS = 60_000;
    private static final AtomicLong BARRIERS = new AtomicLong(1_000_000);

    final Cluster cluster;
    /** Begins the name of every topic, group and user, so that sequences can share a cluster. */
    final String prefix;
    /** The factor of all pauses. */
    final int slowness;

    final View view;
    /** The ids that each topic has had, the newest first. */
    final Map<String, List<Uuid>> topicIds = new HashMap<>();
    /** The metadata of each partition. */
    final Map<TopicPartition, JsonNode> partitions = new HashMap<>();

    final Map<TopicPartition, Long> ends = new HashMap<>();
    /** The topics whose segments roll within a sequence. */
    final Set<String> rollingTopics = new HashSet<>();

    final Map<Integer, Producer> producers = new HashMap<>();
    final Map<String, Member> members = new TreeMap<>();
    private final Map<String, Socket> sockets = new HashMap<>();
    boolean usedAcls;
    boolean hasRestarted;
    /** Whether the next responses depend on the order of random ids. */
    boolean isUnpredictable;

    // The state of the current step.
    Step step;
    SplittableRandom random;
    List<Exchange> exchanges;
    String actor;
    boolean odd;

    boolean allowsOdd = true;

    Session(Cluster cluster, String prefix, int slowness) {
        this.cluster = cluster;
        this.prefix = prefix;
        this.slowness = slowness;
        view = new View(prefix);
    }

    void begin(Step step) {
        this.step = step;
        random = new SplittableRandom(step.seed());
        exchanges = new ArrayList<>();
        actor = "admin";
        odd = false;
    }

    List<String> allTopics() {
        return map(List.of("a", "b", "c.d", "c_d"), name -> prefix + name);
    }

    boolean isReplicated() {
        return cluster.nodes().size() > 1;
    }

    private Socket socket(int node, String name, boolean guest) {
        return sockets.compute(
                node + name + guest,
                (unused, known) -> known != null && !known.isClosed() ? known : cluster.connect(node, guest));
    }

    /** Sends a request that is compared. One that the broker may hold gets its own connection. */
    Exchange send(boolean mayBeHeld, ApiKeys api, int version, Map<String, Object> fields) {
        int node = TO_LEADERS.contains(api) && isReplicated() ? usuallyTheLeader(fields) : coordinator();
        var exchange = new Exchange(
                socket(node, mayBeHeld ? "held" + sockets.size() : actor, step.guest()), actor, api, version, fields);
        exchange.odd = odd;
        exchange.followsRestart = hasRestarted;
        exchange.sender = actor + (step.guest() ? " as guest" : "") + (isReplicated() ? " to node " + node : "");
        exchanges.add(exchange);
        return exchange;
    }

    /** The leader of the first partition of the request, or sometimes any node. */
    private int usuallyTheLeader(Map<String, Object> fields) {
        var topic = (Map<?, ?>) ((List<?>) fields.getOrDefault("topics", fields.get("topicData"))).get(0);
        Object first = ((List<?>) topic.get("partitions")).get(0);
        var partition = new TopicPartition(
                (String) topic.get("name"), (Integer) (first instanceof Map<?, ?> map ? map.get("index") : first));
        return random.nextInt(100) < 10 && step.seed() != 0
                ? 1 + random.nextInt(cluster.nodes().size())
                : leader(partition);
    }

    int leader(TopicPartition partition) {
        return partitions.containsKey(partition)
                ? Math.max(1, partitions.get(partition).get("leaderId").asInt())
                : 1;
    }

    /** One node leads all partitions of the coordinators' topics. */
    int coordinator() {
        return leader(new TopicPartition(COORDINATOR_TOPICS.get(0), 0));
    }

    /** Sends a request that is not compared. */
    JsonNode ask(ApiKeys api, Object... fields) {
        return ask(coordinator(), api, fields);
    }

    JsonNode ask(int node, ApiKeys api, Object... fields) {
        return new Exchange(socket(node, "tester", false), "tester", api, api.latestVersion(false), of(fields))
                .await(Exchange.TIMEOUT_MS);
    }

    /** A broker shows a metadata change before it has acted on it. When it shows the second change after that, it has. */
    void settleMetadata() {
        String user = "barrier" + prefix.substring(1, 5) + "-" + Thread.currentThread().getId();
        for (int i = 0; i < 2; i++) {
            long value = BARRIERS.incrementAndGet();
            ask(
                    ALTER_CLIENT_QUOTAS,
                    "entries",
                    one(
                            "entity",
                            one("entityType", "user", "entityName", user),
                            "ops",
                            one("key", "producer_byte_rate", "value", value)));
            for (int node : cluster.nodes()) {
                until(
                        "the metadata",
                        () -> ask(node, DESCRIBE_CLIENT_QUOTAS, "components", one("entityType", "user", "match", user))
                                        .findPath("value")
                                        .asLong()
                                == value);
            }
        }
        readMetadata();
    }

    private void readMetadata() {
        var names = new ArrayList<>(allTopics());
        if (isReplicated()) names.addAll(COORDINATOR_TOPICS);
        JsonNode response =
                ask(METADATA, "topics", map(names, name -> of("name", name)), "allowAutoTopicCreation", false);
        partitions.clear();
        for (JsonNode topic : response.path("topics")) {
            String name = topic.get("name").asText(), id = topic.get("topicId").asText();
            for (JsonNode partition : topic.get("partitions"))
                partitions.put(
                        new TopicPartition(name, partition.get("partitionIndex").asInt()), partition);
            if (!ok(topic) || view.aliases.containsKey(id)) continue;
            view.alias(name.replace(prefix, ""), id);
            topicIds.computeIfAbsent(name, unused -> new ArrayList<>()).add(0, Uuid.fromString(id));
        }
    }

    void settleTransactions() {
        until("the end of a transaction", () -> !ask(
                        DESCRIBE_TRANSACTIONS, "transactionalIds", List.of(prefix + "x", prefix + "y"))
                .toString()
                .contains("Prepare"));
    }

    void awaitCoordinators() {
        until("the group coordinator", () -> ok(ask(LIST_GROUPS, "statesFilter", List.of("Dead"))));
        until("the transaction coordinator", () -> ok(ask(LIST_TRANSACTIONS, "stateFilters", List.of("Dead"))));
    }

    void until(String subject, BooleanSupplier condition) {
        long deadline = System.currentTimeMillis() + SETTLE_TIMEOUT_MS;
        for (int i = 0; !condition.getAsBoolean(); i++) {
            if (System.currentTimeMillis() > deadline)
                throw new IllegalStateException(
                        "timed out waiting for " + subject + " of " + prefix + " in " + cluster.name());
            Utils.sleep(1 + i / 4);
        }
    }

    void pause() {
        Utils.sleep(8L * slowness);
    }

    void disconnect() {
        sockets.values().forEach(socket -> Utils.closeQuietly(socket, "socket"));
        members.values().forEach(member -> member.waiting = null);
    }

    /** All sequences see these. */
    void deleteAcls() {
        if (usedAcls) ask(DELETE_ACLS, "filters", List.of(SecuritySteps.ANY_ACL));
        usedAcls = false;
    }

    @Override
    public void close() {
        deleteAcls();
        ask(DELETE_TOPICS, "topics", map(allTopics(), name -> of("name", name)), "timeoutMs", 30_000);
        disconnect();
    }
}
