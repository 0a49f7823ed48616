package differential;

import static org.apache.kafka.common.protocol.ApiKeys.DELETE_RECORDS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_PRODUCERS;
import static org.apache.kafka.common.protocol.ApiKeys.FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.LIST_OFFSETS;
import static org.apache.kafka.common.protocol.ApiKeys.OFFSET_FOR_LEADER_EPOCH;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.TopicPartition;

/** Reads and trims logs. */
final class ReadSteps extends Steps {
    private int fetchSession, fetchEpoch, fetchVersion;

    ReadSteps(Session session) {
        super(session);
    }

    /** Usually none or the current one. */
    int leaderEpoch(String topic, int index) {
        JsonNode partition = session.partitions.get(new TopicPartition(topic, index));
        int current = partition == null ? 0 : partition.get("leaderEpoch").asInt();
        return percent(90) ? pick(-1, current) : usually(current + pick(1, -1), -2);
    }

    List<Map<String, Object>> fetchPositions(int percentSmall) {
        return partitions((topic, index) -> partition(
                index,
                "fetchOffset",
                offset(topic, index),
                "currentLeaderEpoch",
                leaderEpoch(topic, index),
                "lastFetchedEpoch",
                percent(15) ? between(0, 2) : -1,
                "partitionMaxBytes",
                usually(percent(percentSmall) ? pick(1, 200) : 1 << 20, 0)));
    }

    void fetch() {
        if (session.isReplicated()) new ReplicaSteps(session).awaitReplicas();
        callAny(
                FETCH,
                "topics",
                fetchPositions(50),
                "isolationLevel",
                between(0, 1),
                "maxBytes",
                usually(pick(1 << 20, 1 << 20, 1, 300), 0));
    }

    void fetchInSession() {
        int version = version(FETCH, 7), epoch = percent(8) || fetchSession == 0 ? 0 : fetchEpoch;
        if (epoch == 0) fetchVersion = version;
        epoch = percent(5) ? pick(-1, epoch + 1) : epoch;
        JsonNode response = call(
                FETCH,
                usually(fetchVersion, version),
                "sessionId",
                fetchSession,
                "sessionEpoch",
                epoch,
                "topics",
                percent(40) && epoch > 0 ? List.of() : fetchPositions(5),
                "forgottenTopicsData",
                percent(15) && epoch > 0 ? partitionIndexes() : List.of());
        fetchSession = response.path("sessionId").asInt();
        fetchEpoch = epoch + 1;
    }

    void listOffsets() {
        callAny(
                LIST_OFFSETS,
                "replicaId",
                usually(-1, -2),
                "isolationLevel",
                between(0, 1),
                "timeoutMs",
                3000,
                "topics",
                partitions((topic, index) -> partition(
                        index,
                        "currentLeaderEpoch",
                        leaderEpoch(topic, index),
                        "timestamp",
                        usually(
                                percent(50) ? timestamp() : pick(-1L, -1L, -2L, -3L, -3L, -4L, -5L, -6L, 0L),
                                -7L,
                                Long.MAX_VALUE))));
    }

    void deleteRecords() {
        callAny(
                DELETE_RECORDS,
                "timeoutMs",
                3000,
                "topics",
                partitions((topic, index) -> partition(index, "offset", percent(15) ? -1 : offset(topic, index))));
    }

    void epochOffsets() {
        callAny(
                OFFSET_FOR_LEADER_EPOCH,
                "replicaId",
                -1,
                "topics",
                partitions((topic, index) -> partition(
                        index,
                        "currentLeaderEpoch",
                        leaderEpoch(topic, index),
                        "leaderEpoch",
                        pick(0, 0, 1, 2, 3, -1))));
    }

    void describeProducers() {
        callAny(DESCRIBE_PRODUCERS, "topics", partitionIndexes());
    }
}
