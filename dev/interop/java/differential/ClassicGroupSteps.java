package differential;

import static differential.Values.map;
import static differential.Values.of;
import static org.apache.kafka.common.protocol.ApiKeys.CONSUMER_GROUP_DESCRIBE;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_GROUPS;
import static org.apache.kafka.common.protocol.ApiKeys.HEARTBEAT;
import static org.apache.kafka.common.protocol.ApiKeys.JOIN_GROUP;
import static org.apache.kafka.common.protocol.ApiKeys.LEAVE_GROUP;
import static org.apache.kafka.common.protocol.ApiKeys.SYNC_GROUP;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerPartitionAssignor.Assignment;
import org.apache.kafka.clients.consumer.ConsumerPartitionAssignor.Subscription;
import org.apache.kafka.clients.consumer.internals.ConsumerProtocol;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.utils.Utils;

/** The classic group protocol. */
final class ClassicGroupSteps extends GroupSteps {
    private boolean hasOneDynamicMember;

    ClassicGroupSteps(Session session) {
        super(session);
    }

    /** A consumer group gives its classic members random ids, and assigns to dynamic members in the order of their ids. */
    void oneDynamicMember() {
        for (String group : names("g", "h")) member(group, "c", 1).instance = "k";
        hasOneDynamicMember = true;
    }

    /** An odd request can still add a second dynamic member with a random id. */
    private long dynamicMembers(String group) {
        return Stream.of(DESCRIBE_GROUPS, CONSUMER_GROUP_DESCRIBE)
                .map(api -> session.ask(api, "groups", List.of(group), "groupIds", List.of(group)))
                .flatMap(response -> response.findParents("memberId").stream())
                .filter(member -> !member.hasNonNull("groupInstanceId") && !member.hasNonNull("instanceId"))
                .filter(member -> !member.get("memberId").asText().startsWith("~"))
                .count();
    }

    /** Sends a request that the broker may hold, on its own connection. */
    void sendHeld(Member member, Consumer<JsonNode> onResponse, ApiKeys api, int version, Object... fields) {
        member.waiting = session.send(true, api, version, of(fields));
        member.waiting.onResponse = onResponse;
        for (int i = 0; i < 6 * session.slowness && !member.waiting.ready(); i++) {
            session.ask(HEARTBEAT, "groupId", member.group, "memberId", "unknown");
            Utils.sleep(1);
        }
        readHeldResponses();
    }

    private void readHeldResponses() {
        for (Member other : session.members.values())
            if (other.waiting != null && other.waiting.ready()) other.waiting.await(Exchange.TIMEOUT_MS);
    }

    void join() {
        Member member = member("c");
        if (percent(20)) member.topics = some(this::topic);
        boolean keepsId = hasOneDynamicMember && member.instance == null;
        if (percent(member.instance == null ? 3 : 25) && !keepsId) member.id = "";
        join(member, percent(85) ? List.of("range") : pick(List.of("range", "sticky"), List.of("sticky")));
    }

    void join(Member member, List<String> protocols) {
        if (!odd() && member.isWaiting() && !member.id.isEmpty()) return;
        byte[] subscription = usually(
                Utils.toArray(ConsumerProtocol.serializeSubscription(
                        new Subscription(new ArrayList<>(member.topics)), (short) (3 - member.name.charAt(1) % 4))),
                new byte[0],
                new byte[] {0, 1, 2});
        int version = version(JOIN_GROUP, member.instance == null ? 0 : 5);
        boolean persists = percent(90);
        for (int attempt = 0; attempt < 2; attempt++) {
            sendHeld(
                    member,
                    response -> joined(member, response),
                    JOIN_GROUP,
                    version,
                    "groupId",
                    member.group,
                    "memberId",
                    usually(member.id, "unknown"),
                    "groupInstanceId",
                    usually(member.instance, "j", null),
                    "sessionTimeoutMs",
                    usually(LONG_TIMEOUT_MS, 1, 1_800_001),
                    "rebalanceTimeoutMs",
                    LONG_TIMEOUT_MS,
                    "protocolType",
                    usually("consumer", "connect", ""),
                    "protocols",
                    map(usually(protocols, List.of()), name -> of("name", name, "metadata", subscription)));
            session.isUnpredictable |= hasOneDynamicMember && dynamicMembers(member.group) > 1;
            if (!persists
                    || member.waiting.response == null
                    || !member.waiting.errors().contains("MEMBER_ID_REQUIRED")) return;
        }
    }

    void joined(Member member, JsonNode response) {
        String error = response.get("errorCode").asText();
        if (error.matches("UNKNOWN_MEMBER_ID|FENCED_INSTANCE_ID")) member.id = "";
        if (error.matches("NONE|MEMBER_ID_REQUIRED"))
            member.id = response.get("memberId").asText();
        if (!error.equals("NONE")) return;
        member.epoch = response.get("generationId").asInt();
        member.protocol = response.get("protocolName").asText();
        member.peers = response.get("members").findValuesAsText("memberId");
    }

    void sync() {
        sync(member("c"));
    }

    void sync(Member member) {
        if (!odd() && member.isWaiting()) return;
        List<String> peers = member.peers.stream()
                .sorted(Comparator.comparing((String id) -> session.view.text("", TextNode.valueOf(id)))
                        .thenComparing(this::owner))
                .toList();
        sendHeld(
                member,
                response -> {},
                SYNC_GROUP,
                version(SYNC_GROUP, member.instance == null ? 0 : 3),
                "groupId",
                member.group,
                "memberId",
                member.id,
                "groupInstanceId",
                member.instance,
                "generationId",
                stale(member.epoch),
                "protocolType",
                usually("consumer", "connect", null),
                "protocolName",
                usually(member.protocol, "other", null),
                "assignments",
                map(
                        usually(peers, List.of(), List.of("unknown")),
                        id -> of(
                                "memberId",
                                id,
                                "assignment",
                                Utils.toArray(ConsumerProtocol.serializeAssignment(new Assignment(
                                        List.of(new TopicPartition(prefix + "a", peers.indexOf(id)))))))));
    }

    /** Orders the ids that have no alias yet. An id that its member has abandoned has no owner. */
    private String owner(String id) {
        return session.members.values().stream()
                .filter(member -> member.id.equals(id))
                .map(member -> member.name)
                .findFirst()
                .orElse("");
    }

    void rebalance() {
        for (int turn = 0; turn < 8; turn++) {
            Member member = member(prefix + "g", "c", turn % 4);
            if (member.id.isEmpty() || member.isWaiting()) continue;
            if (turn < 4) join(member, List.of("range"));
            else sync(member);
            session.pause();
            readHeldResponses();
        }
    }

    void heartbeat() {
        Member member = member("c");
        callAny(
                HEARTBEAT,
                "groupId",
                member.group,
                "memberId",
                member.id,
                "groupInstanceId",
                member.instance,
                "generationId",
                stale(member.epoch));
    }

    void leave() {
        Member first = committer();
        callAny(
                LEAVE_GROUP,
                "groupId",
                first.group,
                "memberId",
                first.id,
                "members",
                map(
                        some(() -> pick(first, committer())),
                        member -> of(
                                "memberId",
                                percent(40) && member.instance != null ? "" : member.id,
                                "groupInstanceId",
                                member.instance)));
    }

    void describeGroups() {
        callAny(DESCRIBE_GROUPS, "groups", some(this::group), "includeAuthorizedOperations", percent(50));
    }
}
