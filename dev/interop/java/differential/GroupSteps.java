package differential;

import static differential.Values.of;
import static differential.Values.ok;
import static differential.Values.stream;
import static org.apache.kafka.common.protocol.ApiKeys.OFFSET_DELETE;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.Uuid;

/** The members of groups, for the steps that act as one. */
abstract class GroupSteps extends Steps {
    GroupSteps(Session session) {
        super(session);
    }

    /** The kinds are c (classic), m (consumer protocol), s (share) and t (streams). Members 2 and 3 are static, and replace each other. */
    Member member(String group, String kind, int index) {
        session.actor = kind + index;
        return session.members.computeIfAbsent(group + session.actor, unused -> {
            var member = new Member();
            member.group = group;
            member.name = session.actor;
            member.instance = index >= 2 && !kind.equals("s") ? "i" : null;
            member.topics = names("a");
            return member;
        });
    }

    Member member(String kind) {
        return member(group(), kind, pick(0, 0, 0, 1, 1, 2, 2, 3));
    }

    /** A member of any kind, or a client outside the group. */
    Member committer() {
        String group = group();
        Member outsider = member(group, "x", 0);
        Member[] known = session.members.values().stream()
                .filter(member -> member.group.equals(group))
                .toArray(Member[]::new);
        return pick(pick(known), pick(known), pick(known), outsider);
    }

    int committerEpoch(Member member) {
        int epoch = stale(member.epoch);
        return member.id.isEmpty() && !session.odd ? -1 : epoch;
    }

    String committerInstance(Member member) {
        return usually(member.id.isEmpty() ? null : member.instance, "i", "j", null);
    }

    void onHeartbeatResponse(Member member, JsonNode response) {
        boolean lost = percent(7);
        if (response.get("errorCode").asText().matches("FENCED.*|UNKNOWN_MEMBER_ID|GROUP_ID_NOT_FOUND"))
            member.epoch = 0;
        if (lost || !ok(response)) return;
        member.epoch = response.get("memberEpoch").asInt();
        if (response.hasNonNull("activeTasks")) member.tasks = StreamsSteps.tasks(response);
        if (!response.hasNonNull("assignment")) return;
        member.owned = stream(response.findPath("topicPartitions"))
                .map(topic -> of(
                        "topicId",
                        Uuid.fromString(topic.get("topicId").asText()),
                        "partitions",
                        stream(topic.get("partitions")).map(JsonNode::asInt).toList()))
                .toList();
    }

    /** See KAFKA.md: if all offsets of a new group's commit are rejected, only Apache Kafka creates the group. */
    private boolean exists(String group) {
        return !session.ask(OFFSET_DELETE, "groupId", group)
                .path("errorCode")
                .asText()
                .matches("GROUP_ID_NOT_FOUND|INVALID_GROUP_ID");
    }

    List<Map<String, Object>> commits(String group) {
        return partitions((topic, index) -> partition(
                index,
                "committedOffset",
                usually(between(0, 99), -1, -5),
                "committedLeaderEpoch",
                usually(pick(-1, 0, 3), -2),
                "committedMetadata",
                percent(3) && exists(group) ? "m".repeat(4097) : pick("", "m", null)));
    }
}
