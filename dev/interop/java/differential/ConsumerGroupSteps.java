package differential;

import static org.apache.kafka.common.protocol.ApiKeys.CONSUMER_GROUP_DESCRIBE;
import static org.apache.kafka.common.protocol.ApiKeys.CONSUMER_GROUP_HEARTBEAT;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;

/** The consumer group protocol. */
final class ConsumerGroupSteps extends GroupSteps {
    private String regex;

    ConsumerGroupSteps(Session session) {
        super(session);
    }

    void consumerHeartbeat() {
        heartbeat(null);
    }

    /**
     * A group resolves its expressions at most every ten seconds, so a sequence has only one, and its topics do not change.
     * The resolution follows the response.
     */
    void regexHeartbeat() {
        String chosen = prefix + pick("[ab]", "(a|c.d)", "\\Qb\\E", ".{1,3}", "(?i)A", "none");
        if (regex == null) regex = chosen;
        heartbeat(percent(70) ? regex : percent(90) ? "" : prefix + pick("a**", "(?=a)", "\\1"));
        session.pause();
        session.pause();
    }

    /** The ids sort after those that the broker generates, which keeps assignments by range predictable. */
    private void heartbeat(String newRegex) {
        Member member = member("m");
        boolean joins = percent(5) || member.epoch <= 0,
                leaves = percent(10) && !joins,
                subscribes = percent(12),
                full = percent(20) || joins;
        if (percent(30) && member.epoch <= 0 || member.id.isEmpty())
            member.id = "~" + member.name + "." + member.incarnation++;
        if (subscribes) member.topics = newRegex != null && percent(50) ? List.of() : some(this::topic);
        int epoch = stale(member.epoch), leaveEpoch = percent(70) && member.instance != null ? -2 : -1;
        JsonNode response = callAny(
                CONSUMER_GROUP_HEARTBEAT,
                "groupId",
                member.group,
                "memberId",
                member.id,
                "memberEpoch",
                usually(joins ? 0 : leaves ? leaveEpoch : epoch, -2, -3),
                "instanceId",
                usually(member.instance, "", "i", "j", null),
                "rackId",
                usually(percent(10) && joins ? "rack" : null, ""),
                "rebalanceTimeoutMs",
                usually(full ? LONG_TIMEOUT_MS : -1, -1, LONG_TIMEOUT_MS + 1),
                "subscribedTopicNames",
                (full || subscribes) != odd() ? member.topics : null,
                "subscribedTopicRegex",
                usually(full || subscribes ? newRegex : null, "(", ""),
                "serverAssignor",
                usually(percent(10) ? "range" : null, "none", ""),
                "topicPartitions",
                usually(percent(25) && !full ? null : joins ? List.of() : member.owned, null, List.of()));
        onHeartbeatResponse(member, response);
    }

    void describeConsumers() {
        callAny(CONSUMER_GROUP_DESCRIBE, "groupIds", some(this::group), "includeAuthorizedOperations", percent(50));
    }
}
