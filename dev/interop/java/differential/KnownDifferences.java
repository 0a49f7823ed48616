package differential;

import static differential.Values.ok;
import static differential.Values.stream;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_RECORDS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_TOPICS;
import static org.apache.kafka.common.protocol.ApiKeys.FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.JOIN_GROUP;
import static org.apache.kafka.common.protocol.ApiKeys.SHARE_FETCH;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import org.apache.kafka.common.Uuid;

/** The differences that do not count. Each names the first cell of its row in KAFKA.md, which a test checks. */
final class KnownDifferences {
    /** If {@code changesState} is false, the sequence continues after the difference. */
    record Rule(String situation, Pattern signature, Predicate<Finding> condition, boolean changesState) {}

    private static final List<Rule> RULES = List.of(
            harmless("The text of an error", ".*(rrorMessage|statusDetail).*", finding -> true),
            diverging(
                    "A request with a value that client libraries do not send",
                    ".*rrorCode: (UNKNOWN_SERVER_ERROR|CLOSED|NO_RESPONSE), Milena (?!CLOSED|NO_RESPONSE|UNREADABLE).*",
                    finding -> finding.exchange().odd),
            harmless(
                    "Another client replaces a static member of a classic group",
                    "(DescribeGroups|ConsumerGroupDescribe) /groups/members/clientId",
                    finding -> finding.milena().findValuesAsText("memberId").stream()
                                    .anyMatch(id -> id.startsWith("i#"))
                            || finding.milena()
                                    .findValuesAsText("groupInstanceId")
                                    .contains("i")),
            harmless(
                    "A member is removed or joins again while its JoinGroup or SyncGroup waits",
                    "(Join|Sync)Group /errorCode: NO_RESPONSE, Milena (REBALANCE_IN_PROGRESS|UNKNOWN_MEMBER_ID)",
                    finding -> true),
            diverging("The leader of a classic group leaves", "JoinGroup /leader", KnownDifferences::hasNewLeader),
            harmless(
                    "The first assignment in a new share group",
                    "ShareGroupHeartbeat /heartbeatIntervalMs",
                    finding -> finding.ours() == 500),
            harmless(
                    "A streams group without `group.streams.topology.description.plugin.class`",
                    "StreamsGroupHeartbeat /topologyDescriptionRequired",
                    finding -> finding.mismatch().milena().asBoolean()),
            harmless(
                    "The first member of a streams group has an endpoint",
                    "StreamsGroupHeartbeat /endpointInformationEpoch",
                    finding -> finding.ours() == finding.theirs() + 1),
            harmless(
                    "The first member of a streams group has an endpoint",
                    "StreamsGroupHeartbeat /partitionsByUserEndpoint: null only in Kafka",
                    finding ->
                            finding.request().path("endpointInformationEpoch").asInt() == 0),
            harmless(
                    "A topic in a fetch session is deleted or recreated",
                    "Fetch /responses/errorCode:"
                            + " (UNKNOWN_TOPIC_OR_PARTITION|INCONSISTENT_TOPIC_ID|TOPIC_AUTHORIZATION_FAILED), Milena"
                            + " UNKNOWN_TOPIC_ID",
                    finding -> finding.request().path("sessionEpoch").asInt() > 0 && finding.follows(DELETE_TOPICS)),
            diverging(
                    "Another principal uses a fetch session",
                    "Fetch /errorCode: .*, Milena FETCH_SESSION_ID_NOT_FOUND",
                    KnownDifferences::hasOtherOwner),
            harmless(
                    "DeleteRecords passes the start of an open transaction",
                    "Fetch /responses/lastStableOffset|ListOffsets /topics/partitions/offset",
                    KnownDifferences::isBelowLogStart),
            harmless(
                    "A `read_committed` fetch returns no batch of a partition",
                    "Fetch /responses/abortedTransactions: (Milena has fewer|null only in Kafka)",
                    KnownDifferences::differsOnlyWithoutRecords),
            harmless(
                    "ListOffsets by time after DeleteRecords or compaction",
                    "ListOffsets /topics/partitions/(timestamp|offset|leaderEpoch)",
                    KnownDifferences::missesRecord),
            diverging(
                    "The broker compresses a batch with zstd",
                    "Fetch /responses(/records)?: Milena has more",
                    finding -> finding.followsConfig("zstd")
                            && finding.mismatch().milena().toString().contains("zstd")),
            harmless(
                    "ConsumerGroupDescribe without permission for a topic that is subscribed but not assigned",
                    "ConsumerGroupDescribe /groups/errorCode: NONE, Milena TOPIC_AUTHORIZATION_FAILED",
                    KnownDifferences::hasUnassignedTopic),
            harmless(
                    "A share group's first records are deleted or reach the delivery limit",
                    "DescribeShareGroupOffsets /groups/topics/partitions/startOffset",
                    finding -> finding.follows(SHARE_FETCH) && finding.ours() > finding.theirs()),
            harmless(
                    "A share group's first records are deleted or reach the delivery limit",
                    "DescribeShareGroupOffsets /groups/topics/partitions/lag",
                    finding -> finding.follows(SHARE_FETCH) && finding.ours() < finding.theirs()),
            harmless(
                    "A Metadata request has topics with and without an id",
                    "Metadata /topics: Milena has more",
                    finding -> finding.request().findValuesAsText("topicId").contains(Uuid.ZERO_UUID.toString())
                            && finding.exchange().odd));

    private KnownDifferences() {}

    private static Rule harmless(String situation, String signature, Predicate<Finding> condition) {
        return new Rule(situation, Pattern.compile(signature), condition, false);
    }

    private static Rule diverging(String situation, String signature, Predicate<Finding> condition) {
        return new Rule(situation, Pattern.compile(signature), condition, true);
    }

    /** The rule that describes the finding, or null. */
    static Rule find(Finding finding) {
        String signature = finding.signature();
        return RULES.stream()
                .filter(rule -> rule.signature.matcher(signature).matches() && rule.condition.test(finding))
                .findFirst()
                .orElse(null);
    }

    private static boolean hasNewLeader(Finding finding) {
        JsonNode leader = finding.exchange().response.path("leader");
        return finding.follows(earlier -> earlier.api == JOIN_GROUP
                && ok(earlier.response)
                && earlier.request.get("groupId").equals(finding.request().get("groupId"))
                && !earlier.response.get("leader").equals(leader));
    }

    private static boolean hasOtherOwner(Finding finding) {
        int id = finding.request().path("sessionId").asInt();
        return finding.follows(earlier -> earlier.api == FETCH
                && earlier.response.path("sessionId").asInt() == id
                && !earlier.sender.equals(finding.exchange().sender));
    }

    /** Milena returns an offset to which DeleteRecords has moved a log start, and Apache Kafka a lower one. */
    private static boolean isBelowLogStart(Finding finding) {
        return finding.theirs() >= 0
                && finding.theirs() < finding.ours()
                && finding.follows(earlier -> earlier.response
                        .findValuesAsText("lowWatermark")
                        .contains(finding.mismatch().milena().asText()));
    }

    private static boolean differsOnlyWithoutRecords(Finding finding) {
        JsonNode theirs = finding.kafka().get("responses");
        JsonNode ours = finding.milena().get("responses");
        return IntStream.range(0, ours.size())
                .allMatch(i -> ours.get(i).path("records").isEmpty()
                        || ours.get(i).path("abortedTransactions").equals(theirs.get(i).path("abortedTransactions")));
    }

    private static boolean missesRecord(Finding finding) {
        boolean isByTime = finding.request().findValues("timestamp").stream()
                .anyMatch(time -> time.asLong() >= 0 || time.asLong() == -3);
        return finding.theirs() == -1
                && isByTime
                && (finding.follows(DELETE_RECORDS) || finding.followsConfig("min.cleanable.dirty.ratio"));
    }

    private static boolean hasUnassignedTopic(Finding finding) {
        return finding.exchange().sender.endsWith("as guest")
                && stream(finding.kafka().get("groups"))
                        .anyMatch(group -> group.findValues("subscribedTopicNames").stream()
                                .flatMap(Values::stream)
                                .anyMatch(name -> !group.findValues("topicName").contains(name)));
    }
}
