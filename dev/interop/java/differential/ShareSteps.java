package differential;

import static differential.Values.map;
import static differential.Values.of;
import static differential.Values.one;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_SHARE_GROUP_OFFSETS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_SHARE_GROUP_OFFSETS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_SHARE_GROUP_OFFSETS;
import static org.apache.kafka.common.protocol.ApiKeys.SHARE_ACKNOWLEDGE;
import static org.apache.kafka.common.protocol.ApiKeys.SHARE_FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.SHARE_GROUP_DESCRIBE;
import static org.apache.kafka.common.protocol.ApiKeys.SHARE_GROUP_HEARTBEAT;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.utils.Utils;

/** Share groups: their members, their offsets, and the delivery of records. */
final class ShareSteps extends GroupSteps {

    ShareSteps(Session session) {
        super(session);
    }

    /** Each member has a topic to itself, and no other id joins, because the assignor's choice depends on topic ids. */
    void shareHeartbeat() {
        int index = pick(0, 0, 1);
        Member member = member(group(), "s", index);
        boolean joins = percent(5) || member.epoch <= 0, leaves = percent(25) && !joins;
        int staleEpoch = stale(member.epoch);
        // If the brokers' epochs differ, the one before it could be 0, which is a join, for only one of them.
        if (session.view.hidesGroupEpochs) staleEpoch = Math.max(staleEpoch, member.epoch);
        List<String> topics =
                usually(index == 1 ? names("b") : percent(20) ? names("a", "c.d") : names("a"), List.of(), null);
        member.id = member.name;
        String id = usually(member.id, "", "unknown");
        int epoch = usually(joins ? 0 : leaves ? -1 : staleEpoch, -2);
        onHeartbeatResponse(
                member,
                callAny(
                        SHARE_GROUP_HEARTBEAT,
                        "groupId",
                        member.group,
                        "memberId",
                        epoch == 0 && id.equals("unknown") ? member.id : id,
                        "memberEpoch",
                        epoch,
                        "rackId",
                        usually(null, "", "rack"),
                        "subscribedTopicNames",
                        percent(20) || joins ? topics : null));
        Utils.sleep(25L * session.slowness);
    }

    void describeShares() {
        callAny(SHARE_GROUP_DESCRIBE, "groupIds", some(this::group), "includeAuthorizedOperations", percent(50));
    }

    /** Only partition 0, because Apache Kafka takes many seconds to respond about one that does not exist. */
    void describeShareOffsets() {
        callAny(
                DESCRIBE_SHARE_GROUP_OFFSETS,
                "groups",
                map(
                        some(this::group),
                        id -> of(
                                "groupId",
                                id,
                                "topics",
                                percent(60) ? null : map(some(this::topic), name -> topic(name, null, List.of(0))))));
    }

    void alterShareOffsets() {
        callAny(
                ALTER_SHARE_GROUP_OFFSETS,
                "groupId",
                group(),
                "topics",
                partitions((topic, index) -> partition(index, "startOffset", offset(topic, index))));
        session.view.hidesGroupEpochs = true;
        session.pause();
    }

    void deleteShareOffsets() {
        callAny(DELETE_SHARE_GROUP_OFFSETS, "groupId", group(), "topics", partitionIndexes());
    }

    void openQueue() {
        set(GROUP, prefix + "g", "share.auto.offset.reset=earliest", "share.delivery.count.limit=" + pick(2, 3, 5));
        call(
                ALTER_SHARE_GROUP_OFFSETS,
                0,
                "groupId",
                prefix + "g",
                "topics",
                List.of(topic(prefix + "a", null, List.of(partition(0, "startOffset", 0)))));
        session.view.hidesGroupEpochs = true;
        session.pause();
    }

    /** Acknowledges all or the start of the oldest acquired range, or offsets that the member may not hold. */
    List<Map<String, Object>> acknowledgements(Member member, boolean renews, boolean releases) {
        long first = offset(prefix + "a", 0), last = first + usually(between(0, 2), -1);
        boolean whole = percent(60), guesses = percent(8);
        if (!guesses && member.acquired.isEmpty()) return List.of();
        if (!guesses) {
            long[] range = member.acquired.get(0);
            first = range[0];
            last = whole ? range[1] : (range[0] + range[1]) / 2;
            if (!renews) range[0] = last + 1;
            if (range[0] > range[1]) member.acquired.remove(0);
        }
        long count = usually(percent(50) ? 1 : Math.max(1, last - first + 1), 0L, 2L);
        return one(
                "firstOffset",
                first,
                "lastOffset",
                last,
                "acknowledgeTypes",
                Stream.generate(() -> usually(renews ? 4 : releases && percent(60) ? 2 : pick(1, 1, 3), 0, 4, 5))
                        .limit(count)
                        .toList());
    }

    void shareFetch() {
        shareRequest(SHARE_FETCH);
    }

    void shareAcknowledge() {
        shareRequest(SHARE_ACKNOWLEDGE);
    }

    /** A release races with the fetch of the same request, and a soft limit leaves the broker a choice. Both are avoided. */
    void shareRequest(ApiKeys api) {
        int index = between(0, 1), version = version(api);
        Member member = member(prefix + "g", "s", index);
        int epoch = percent(92) ? member.sessionEpoch : pick(0, -1, -1, member.sessionEpoch + 1);
        boolean renews = percent(10) && version >= 2 && epoch > 0,
                acknowledges = (percent(60) || api == SHARE_ACKNOWLEDGE) && (epoch != 0 || odd());
        int fetches = renews ? 0 : 1,
                strict = between(0, version - 1),
                maxRecords = fetches * (strict == 1 ? pick(1, 2, 5, 500) : 500);
        Object batches =
                acknowledges || renews ? acknowledgements(member, renews, api == SHARE_ACKNOWLEDGE) : List.of();
        JsonNode response = call(
                api,
                version,
                "groupId",
                usually(member.group, "", null),
                "memberId",
                usually(new Uuid(prefix.hashCode(), index).toString(), "", null),
                "shareSessionEpoch",
                epoch,
                "maxWaitMs",
                fetches * session.slowness * (epoch == 0 ? 60 : 10),
                "minBytes",
                fetches,
                "maxBytes",
                fetches << 20,
                "maxRecords",
                maxRecords,
                "batchSize",
                maxRecords,
                "shareAcquireMode",
                strict,
                "isRenewAck",
                renews,
                "topics",
                List.of(topic(
                        "",
                        topicId(prefix + "a"),
                        List.of(partition(usually(0, 1, 9), "acknowledgementBatches", batches)))));
        member.sessionEpoch = response.get("errorCode").asText().equals("NONE") ? epoch + 1 : 0;
        if (epoch == -1) member.acquired.clear();
        for (JsonNode range : acquiredRanges(response)) {
            long[] previous = member.acquired.isEmpty() ? null : member.acquired.get(member.acquired.size() - 1);
            long first = range.get("firstOffset").asLong(),
                    last = range.get("lastOffset").asLong();
            if (previous != null && previous[1] + 1 == first) previous[1] = last;
            else member.acquired.add(new long[] {first, last});
        }
        if (epoch <= 0) session.pause();
    }

    /** The partitions of a response are in hash order, and only one has records. */
    static List<JsonNode> acquiredRanges(JsonNode response) {
        return response.findValues("acquiredRecords").stream()
                .flatMap(Values::stream)
                .toList();
    }
}
