package differential;

import static differential.Values.ok;
import static org.apache.kafka.common.protocol.ApiKeys.CONSUMER_GROUP_HEARTBEAT;
import static org.apache.kafka.common.protocol.ApiKeys.JOIN_GROUP;
import static org.apache.kafka.common.protocol.ApiKeys.STREAMS_GROUP_HEARTBEAT;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.function.Function;
import java.util.stream.Stream;

/** The conditions of the {@link KnownDifferences} in classic, consumer and streams groups. */
final class GroupConditions {
    private static final String SHUTDOWN_APPLICATION = "4";

    private GroupConditions() {}

    /** The member is static, and Milena names the client that has received its id, unless that join is still held. */
    static boolean namesReplacingClient(Finding finding) {
        JsonNode member = finding.ourEntry();
        return member.get("memberId").asText().startsWith("i#")
                && finding.inGroup(JOIN_GROUP)
                        .filter(join -> ok(join.response) && join.shownResponse.get("memberId").equals(member.get("memberId")))
                        .limit(1)
                        .allMatch(join -> join.sender.equals(member.get("clientId").asText()));
    }

    static boolean hidesOutdatedAssignment(Finding finding) {
        JsonNode group = finding.mismatch().parent().parent().kafka();
        return finding.mismatch().milena().asText().isEmpty() && group.path("groupState").asText().endsWith("Rebalance");
    }

    /** This heartbeat upgrades a classic group whose assignment is incomplete, so Milena begins another epoch. */
    static boolean assignsAgainInUpgrade(Finding finding) {
        return finding.request().get("memberEpoch").asInt() == 0
                && finding.inGroup(JOIN_GROUP).anyMatch(join -> ok(join.response))
                && finding.milena().path("memberEpoch").asInt() == finding.kafka().path("memberEpoch").asInt() + 1;
    }

    static boolean hasJoinedWithoutRack(Finding finding) {
        return finding.inGroup(STREAMS_GROUP_HEARTBEAT)
                .filter(join -> ok(join.response) && join.request.get("memberEpoch").asInt() == 0)
                .filter(join -> join.shownRequest.get("memberId").equals(finding.ourEntry().get("memberId")))
                .anyMatch(join -> join.request.path("rackId").isNull());
    }

    /** Only a consumer's heartbeat creates such a group. */
    static boolean describesConsumerGroup(Finding finding) {
        return finding.exchange().version <= 5
                && finding.theirEntry().path("groupState").asText().equals("Dead")
                && finding.ourEntry().path("protocolType").asText().equals("consumer")
                && finding.inGroup(CONSUMER_GROUP_HEARTBEAT).findAny().isPresent();
    }

    /** A consumer's heartbeat, which attempts the upgrade, has failed for a malformed subscription and ended the wait. */
    static boolean waitsDuringFailedUpgrade(Finding finding) {
        Exchange heartbeat = finding.exchange().releasedBy;
        return heartbeat != null
                && heartbeat.api == CONSUMER_GROUP_HEARTBEAT
                && heartbeat.request.get("groupId").equals(finding.request().get("groupId"))
                && heartbeat.response.path("errorMessage").asText().contains("malformed");
    }

    /** Another entry of the same group has an error, and the request names each missing partition more than once. */
    static boolean repeatsFailedEntry(Finding finding) {
        String topic = PartitionEntry.topic(finding.theirEntry(), "");
        List<JsonNode> requested = entriesOfGroup(finding.exchange().shownRequest, finding)
                .flatMap(group -> Values.stream(group.path("topics")))
                .filter(entry -> PartitionEntry.topic(entry, "").equals(topic))
                .flatMap(entry -> Values.stream(entry.get("partitionIndexes")))
                .toList();
        return finding.mismatch().milena().isEmpty()
                && entriesOfGroup(finding.milena(), finding).anyMatch(group -> !ok(group))
                && Values.stream(finding.mismatch().kafka())
                        .allMatch(missing -> Collections.frequency(requested, missing.get("partitionIndex")) > 1);
    }

    static boolean asksOtherCoordinatorForStableOffsets(Finding finding) {
        return finding.request().path("requireStable").asBoolean()
                && finding.exchange().errors().contains("NOT_COORDINATOR");
    }

    private static Stream<JsonNode> entriesOfGroup(JsonNode message, Finding finding) {
        return Values.stream(message.get("groups")).filter(group -> group.get("groupId").equals(finding.group()));
    }

    /** Both brokers have replaced the leader of the previous join. */
    static boolean hasNewLeader(Finding finding) {
        return finding.inGroup(JOIN_GROUP)
                .filter(join -> join != finding.exchange() && ok(join.response))
                .map(join -> join.shownResponse.get("leader"))
                .reduce((older, newer) -> newer)
                .filter(previous -> !previous.equals(finding.mismatch().kafka()))
                .filter(previous -> !previous.equals(finding.mismatch().milena()))
                .isPresent();
    }

    /** This is the first join to show a leader since the group was a consumer group. Only a leader's join rebalances. */
    static boolean hasOtherLeaderAfterDowngrade(Finding finding) {
        boolean isLeaderUnknown = false;
        for (Exchange earlier : finding.earlierInGroup()) {
            isLeaderUnknown |= earlier.api == CONSUMER_GROUP_HEARTBEAT && ok(earlier.response);
            if (!earlier.response.path("leader").asText().isEmpty()) isLeaderUnknown = false;
        }
        return isLeaderUnknown
                && !finding.kafka().path("leader").equals(finding.milena().path("leader"))
                && Stream.of(finding.kafka(), finding.milena())
                        .filter(Values::ok)
                        .noneMatch(join -> join.get("leader").asText().isEmpty());
    }

    /** Apache Kafka has no group or a new one. */
    static boolean isForgottenAfterRejectedJoin(Finding finding) {
        return followsRejectedJoin(finding.earlierInGroup())
                && (finding.exchange().errors().contains("GROUP_ID_NOT_FOUND") || finding.theirs() == 2);
    }

    static boolean listsForgottenGroup(Finding finding) {
        return finding.mismatch().kafka().isEmpty()
                && Values.stream(finding.mismatch().milena())
                        .allMatch(group -> followsRejectedJoin(finding.earlierInGroup(group.get("groupId"))));
    }

    /** A consumer group has accepted no heartbeat since it rejected a classic member. */
    private static boolean followsRejectedJoin(List<Exchange> history) {
        boolean wasConsumerGroup = false, isForgotten = false;
        for (Exchange earlier : history) {
            if (earlier.api == CONSUMER_GROUP_HEARTBEAT && ok(earlier.response)) {
                wasConsumerGroup = true;
                isForgotten = false;
            }
            isForgotten |= wasConsumerGroup && earlier.api == JOIN_GROUP && earlier.errors().contains("UNKNOWN_MEMBER_ID");
        }
        return isForgotten;
    }

    /** A restart resets both epochs, while Milena's member still has one more. A broker omits the member's own epoch. */
    static boolean reusesEndpointEpoch(Finding finding) {
        String field = "endpointInformationEpoch";
        int held = finding.request().get(field).asInt() + (finding.mismatch().milena().isNull() ? 1 : 0);
        return finding.inGroup(STREAMS_GROUP_HEARTBEAT)
                        .filter(heartbeat -> heartbeat.followsRestart && ok(heartbeat.response))
                        .count() == 1
                && creatorHadEndpoint(finding)
                && finding.kafka().get(field).asInt() == held
                && finding.milena().get(field).asInt() == held;
    }

    /** If the request is a join, the instance ids with which its member has joined before. */
    static Stream<JsonNode> earlierInstanceIds(Finding finding) {
        JsonNode join = finding.request();
        return finding.history().stream()
                .filter(earlier -> earlier != finding.exchange()
                        && earlier.api == finding.exchange().api
                        && ok(earlier.response)
                        && join.get("memberEpoch").asInt() == 0
                        && earlier.request.get("memberEpoch").asInt() == 0
                        && earlier.request.get("groupId").equals(join.get("groupId"))
                        && earlier.response.get("memberId").equals(join.get("memberId")))
                .map(earlier -> earlier.request.path("instanceId"));
    }

    /** The join had no topics or resolved expression, and was the first heartbeat after a leave or a new regular expression. */
    static boolean followsJoinWithoutTopics(Finding finding) {
        boolean isPending = false;
        var regexMembers = new HashSet<JsonNode>();
        for (Exchange earlier : finding.inGroup(CONSUMER_GROUP_HEARTBEAT).toList()) {
            if (!ok(earlier.response)) continue;
            JsonNode request = earlier.request;
            int epoch = request.get("memberEpoch").asInt();
            boolean hasRegex = !request.path("subscribedTopicRegex").asText("").isEmpty();
            boolean isResolved = !regexMembers.isEmpty();
            if (isPending && epoch == 0 && (!hasRegex || !isResolved) && request.path("subscribedTopicNames").isEmpty()) return true;
            if (epoch < 0 || request.hasNonNull("subscribedTopicRegex")) regexMembers.remove(request.get("memberId"));
            if (epoch >= 0 && hasRegex) regexMembers.add(request.get("memberId"));
            isPending = epoch < 0 || hasRegex;
        }
        return false;
    }

    static boolean hasUnassignedTopic(Finding finding) {
        JsonNode group = finding.theirEntry();
        return finding.exchange().isFromGuest()
                && group.findValues("subscribedTopicNames").stream()
                        .flatMap(Values::stream)
                        .anyMatch(name -> !group.findValues("topicName").contains(name));
    }

    static boolean creatorHadEndpoint(Finding finding) {
        return creations(finding).anyMatch(join -> join.hasNonNull("userEndpoint"));
    }

    static boolean followsShutdownByCreator(Finding finding) {
        return finding.mismatch().milena().findValuesAsText("statusCode").equals(List.of(SHUTDOWN_APPLICATION))
                && creations(finding).anyMatch(join -> join.path("shutdownApplication").asBoolean());
    }

    /** Only the first heartbeat of a streams group returns member epoch 2. */
    private static Stream<JsonNode> creations(Finding finding) {
        return finding.inGroup(STREAMS_GROUP_HEARTBEAT)
                .filter(join -> join.request.get("memberEpoch").asInt() == 0 && join.response.path("memberEpoch").asInt() == 2)
                .map(join -> join.request);
    }

    /** Milena returns the tasks that Apache Kafka has sent last, and the member has reported others. */
    static boolean repeatsAssignment(Finding finding) {
        Function<JsonNode, List<JsonNode>> tasks = message -> Stream.of("activeTasks", "standbyTasks", "warmupTasks")
                .map(message::path)
                .toList();
        List<JsonNode> assigned = finding.inGroup(STREAMS_GROUP_HEARTBEAT)
                .filter(heartbeat -> heartbeat.response.hasNonNull("activeTasks"))
                .map(heartbeat -> tasks.apply(heartbeat.shownResponse))
                .reduce(List.of(), (older, newer) -> newer);
        return finding.request().path("activeTasks").isArray()
                && assigned.equals(tasks.apply(finding.milena()))
                && !assigned.equals(tasks.apply(finding.exchange().shownRequest));
    }
}
