package differential;

import static differential.Values.map;
import static differential.Values.of;
import static differential.Values.ok;
import static differential.Values.one;
import static org.apache.kafka.common.protocol.ApiKeys.CREATE_TOPICS;
import static org.apache.kafka.common.protocol.ApiKeys.FIND_COORDINATOR;
import static org.apache.kafka.common.protocol.ApiKeys.INIT_PRODUCER_ID;
import static org.apache.kafka.common.protocol.ApiKeys.METADATA;

import java.util.List;

/** Waits until a cluster that was started can respond to everything. */
final class StartupSteps extends Steps {

    StartupSteps(Session session) {
        super(session);
    }

    /** Creates the internal topics, and uses up producer id 0, which is also the default of some fields. */
    void warmUp() {
        if (session.isReplicated()) createCoordinatorTopics();
        for (int type : List.of(0, 1, 2)) {
            session.until(
                    "an internal topic",
                    () -> ok(session.ask(
                            FIND_COORDINATOR, "keyType", type, "coordinatorKeys", List.of("g:" + UNKNOWN_ID + ":0"))));
        }
        session.settleMetadata();
        session.awaitCoordinators();
        session.until(
                "a producer id",
                () -> ok(session.ask(INIT_PRODUCER_ID, "transactionalId", prefix, "transactionTimeoutMs", 1000)));
    }

    private void createCoordinatorTopics() {
        List<Integer> nodes = session.cluster.nodes();
        session.until(
                "all brokers",
                () -> session.ask(METADATA, "topics", List.of()).path("brokers").size() == nodes.size());
        session.ask(
                CREATE_TOPICS,
                "timeoutMs",
                30_000,
                "topics",
                map(
                        Session.COORDINATOR_TOPICS,
                        name -> of(
                                "name",
                                name,
                                "numPartitions",
                                -1,
                                "replicationFactor",
                                -1,
                                "configs",
                                one("name", "cleanup.policy", "value", "compact"),
                                "assignments",
                                map(List.of(0, 1), index -> partition(index, "brokerIds", nodes)))));
    }

    /** Reads the new leader epochs. */
    void reconnect() {
        session.hasRestarted = true;
        session.settleMetadata();
    }
}
