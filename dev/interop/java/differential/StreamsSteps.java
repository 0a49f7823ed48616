package differential;

import static differential.Values.of;
import static differential.Values.ok;
import static differential.Values.one;
import static differential.Values.pairs;
import static differential.Values.stream;
import static org.apache.kafka.common.protocol.ApiKeys.STREAMS_GROUP_DESCRIBE;
import static org.apache.kafka.common.protocol.ApiKeys.STREAMS_GROUP_HEARTBEAT;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Streams groups. */
final class StreamsSteps extends GroupSteps {
    private static final List<String> ROLES = List.of("activeTasks", "standbyTasks", "warmupTasks");
    private static final String MISSING_INTERNAL_TOPICS = "3";

    private int shape = -1;

    StreamsSteps(Session session) {
        super(session);
    }

    /** The assignors break ties differently, so a group has one member at a time. */
    void streamsHeartbeat() {
        Member member = member(group(), "t", 0);
        boolean joins = percent(5) || member.epoch <= 0, leaves = percent(10) && !joins, full = percent(20) || joins;
        member.id = member.name;
        var fields = of(
                "groupId",
                member.group,
                "memberId",
                usually(member.id, ""),
                "memberEpoch",
                usually(joins ? 0 : leaves ? -1 : stale(member.epoch), -2, -3),
                "rackId",
                usually(null, "", "rack"),
                "rebalanceTimeoutMs",
                usually(full ? LONG_TIMEOUT_MS : -1, -1),
                "topology",
                joins != odd() ? topology() : null,
                "processId",
                full ? pick("p", "p", "q") : null,
                "userEndpoint",
                full && percent(50) ? of("host", "host", "port", 1) : null,
                "clientTags",
                full ? pick(List.of(), one("key", "zone", "value", "z")) : null,
                "endpointInformationEpoch",
                joins || percent(10) ? -1 : member.endpointEpoch,
                "shutdownApplication",
                percent(2));
        if (full || percent(70)) {
            for (String role : ROLES)
                fields.put(
                        role, usually(joins ? List.of() : member.tasks.getOrDefault(role, List.of()), null, List.of()));
        }
        JsonNode response = callAny(STREAMS_GROUP_HEARTBEAT, pairs(fields));
        onHeartbeatResponse(member, response);
        if (ok(response))
            member.endpointEpoch = response.get("endpointInformationEpoch").asInt();
        if (response.path("status").findValuesAsText("statusCode").contains(MISSING_INTERNAL_TOPICS)) {
            session.pause();
            session.settleMetadata();
        }
    }

    static Map<String, Object> tasks(JsonNode response) {
        var tasks = new HashMap<String, Object>();
        for (String role : ROLES) {
            tasks.put(
                    role,
                    stream(response.get(role))
                            .map(ids -> of(
                                    "subtopologyId",
                                    ids.get("subtopologyId").asText(),
                                    "partitions",
                                    stream(ids.get("partitions"))
                                            .map(JsonNode::asInt)
                                            .toList()))
                            .toList());
        }
        return tasks;
    }

    /** Usually the first topology of the sequence. The only internal topic is a changelog or a repartition topic. */
    private Map<String, Object> topology() {
        int chosen = between(0, 4);
        if (shape < 0) shape = chosen;
        Object internal = one(
                "name",
                prefix + "c.d",
                "partitions",
                usually(0, 2),
                "topicConfigs",
                one("key", "retention.ms", "value", "-1"));
        List<String> sources = usually(names("a"), names("a", "none"), List.of("__consumer_offsets"), List.of(""));
        Object subtopologies =
                switch (percent(90) ? shape : chosen) {
                    case 0 -> one("subtopologyId", "0", "sourceTopics", sources);
                    case 1 -> one("subtopologyId", "0", "sourceTopics", sources, "stateChangelogTopics", internal);
                    case 2 -> one(
                            "subtopologyId",
                            "0",
                            "sourceTopics",
                            names("a", "b"),
                            "copartitionGroups",
                            one("sourceTopics", List.of(0, 1)));
                    case 3 -> List.of(
                            of("subtopologyId", "0", "sourceTopics", sources),
                            of("subtopologyId", "1", "sourceTopics", names("b")));
                    default -> List.of(
                            of("subtopologyId", "0", "sourceTopics", sources, "repartitionSinkTopics", names("c.d")),
                            of("subtopologyId", "1", "repartitionSourceTopics", internal));
                };
        return of("epoch", percent(90) ? 1 : pick(0, 2), "subtopologies", subtopologies);
    }

    void describeStreams() {
        callAny(STREAMS_GROUP_DESCRIBE, "groupIds", some(this::group), "includeAuthorizedOperations", percent(50));
    }
}
