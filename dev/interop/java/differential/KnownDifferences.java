package differential;

import static differential.Values.ok;
import static differential.Values.stream;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_SHARE_GROUP_OFFSETS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_RECORDS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_TOPICS;
import static org.apache.kafka.common.protocol.ApiKeys.FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.JOIN_GROUP;
import static org.apache.kafka.common.protocol.ApiKeys.PRODUCE;
import static org.apache.kafka.common.protocol.ApiKeys.SHARE_FETCH;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Set;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.common.Uuid;

/** The differences that do not count. Each names the first cell of its row in KAFKA.md, which a test checks. */
final class KnownDifferences {
    /** If {@code changesState} is false, the sequence continues after the difference. */
    record Rule(String situation, Pattern signature, Predicate<Finding> condition, boolean changesState) {}

    private static final String SHUTDOWN_APPLICATION = "4";
    /** The status codes MISSING_SOURCE_TOPICS and INCORRECTLY_PARTITIONED_TOPICS. */
    private static final List<String> UNUSABLE_TOPICS = List.of("1", "2");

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
            diverging(
                    "The heartbeat that creates a streams group requests a shutdown",
                    "StreamsGroupHeartbeat /status: Milena has more",
                    KnownDifferences::followsShutdownByCreator),
            harmless(
                    "StreamsGroupDescribe of an internal topic without a declared partition count",
                    "StreamsGroupDescribe /groups/topology/subtopologies/\\w+Topics/partitions",
                    finding -> finding.theirs() == 0 && finding.ours() > 0),
            diverging(
                    "A streams member has an endpoint while source topics are missing or incorrectly partitioned",
                    "StreamsGroupHeartbeat /errorCode: UNKNOWN_SERVER_ERROR, Milena NONE",
                    finding -> !finding.milena().path("partitionsByUserEndpoint").isEmpty()
                            && finding.milena().findValuesAsText("statusCode").stream()
                                    .anyMatch(UNUSABLE_TOPICS::contains)),
            diverging(
                    "A share consumer acknowledges completed and undelivered offsets in one range",
                    "Share(Acknowledge|Fetch) /errorCode: UNKNOWN_SERVER_ERROR, Milena NONE",
                    finding -> finding.milena().toString().contains("INVALID_RECORD_STATE")),
            diverging(
                    "A transaction's first batch follows a rejected batch that cannot be its predecessor",
                    "Produce /responses/partitionResponses/errorCode: OUT_OF_ORDER_SEQUENCE_NUMBER, Milena NONE",
                    KnownDifferences::followsUnrelatedBatch),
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
            diverging(
                    "A share group's first records are deleted or reach the delivery limit",
                    "ShareFetch /responses: Milena has more",
                    KnownDifferences::isFirstFetchAfterDeletion),
            harmless(
                    "A share session includes a partition for which the group has no state",
                    "ShareFetch /responses: Milena has fewer",
                    finding -> finding.mismatch().milena().isEmpty()
                            && stream(finding.mismatch().kafka())
                                    .allMatch(part -> part.get("errorCode").asText().equals("UNKNOWN_SERVER_ERROR"))),
            harmless(
                    "AlterShareGroupOffsets names only missing partitions of a topic, and a member subscribes later",
                    "DescribeShareGroupOffsets /groups/topics/partitions/(startOffset|lag)",
                    finding -> finding.ours() == -1
                            && finding.follows(earlier -> earlier.api == ALTER_SHARE_GROUP_OFFSETS
                                    && earlier.errors().contains("UNKNOWN_TOPIC_OR_PARTITION"))),
            harmless(
                    "ListOffsets for the maximum timestamp after DeleteRecords",
                    "ListOffsets /topics/partitions/(timestamp|offset|leaderEpoch)",
                    KnownDifferences::namesDeletedRecord),
            diverging(
                    "A fetch without partitions requests a session",
                    "Fetch /sessionId",
                    finding -> finding.ours() == 0
                            && finding.request().path("sessionEpoch").asInt() == 0
                            && finding.request().findValues("fetchOffset").isEmpty()),
            harmless(
                    "A request about offsets or transactions has a duplicate, or a topic without partitions",
                    "(OffsetDelete|TxnOffsetCommit|AddPartitionsToTxn|DescribeShareGroupOffsets) .*: Milena has"
                            + " (more|fewer)",
                    finding -> finding.exchange().odd
                            && partitionResults(finding.kafka()).equals(partitionResults(finding.milena()))),
            diverging(
                    "A transaction's first batch follows the duplicate of a batch of an earlier transaction",
                    "Produce /responses/partitionResponses/errorCode: OUT_OF_ORDER_SEQUENCE_NUMBER, Milena NONE",
                    KnownDifferences::followsDuplicate),
            harmless(
                    "DescribeTopicPartitions has a cursor near the highest partition index",
                    "DescribeTopicPartitions /(topics|nextCursor).*",
                    finding -> finding.kafka().at("/nextCursor/partitionIndex").asInt() < 0),
            harmless(
                    "DescribeTopicPartitions names an invalid topic",
                    "DescribeTopicPartitions /(topics|nextCursor).*",
                    finding -> finding.kafka().toString().contains("UNKNOWN_SERVER_ERROR")
                            && finding.milena().toString().contains("INVALID_TOPIC_EXCEPTION")),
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

    /** Only the first heartbeat of a group returns member epoch 2. */
    private static boolean followsShutdownByCreator(Finding finding) {
        return finding.mismatch().milena().findValuesAsText("statusCode").equals(List.of(SHUTDOWN_APPLICATION))
                && finding.follows(earlier -> earlier.request.path("shutdownApplication").asBoolean()
                        && earlier.request.get("groupId").equals(finding.request().get("groupId"))
                        && earlier.request.get("memberEpoch").asInt() == 0
                        && earlier.response.path("memberEpoch").asInt() == 2);
    }

    /** The rejected batch has a lower sequence number, and either a higher epoch or a sequence that is out of order. */
    private static boolean followsUnrelatedBatch(Finding finding) {
        JsonNode batch = finding.request().findPath("records").path(0);
        return batch.path("transactional").asBoolean()
                && finding.follows(earlier -> {
                    JsonNode rejected = earlier.request.findPath("records").path(0);
                    return earlier.api == PRODUCE
                            && !ok(earlier.response)
                            && earlier.request.findPath("index").equals(finding.request().findPath("index"))
                            && rejected.path("producerId").equals(batch.get("producerId"))
                            && rejected.path("sequence").asInt() < batch.get("sequence").asInt()
                            && (rejected.path("epoch").asInt() > batch.get("epoch").asInt()
                                    || earlier.errors().contains("OUT_OF_ORDER_SEQUENCE_NUMBER"));
                });
    }

    /** The last two accepted batches of this producer and partition have the same sequence, and this one follows them. */
    private static boolean followsDuplicate(Finding finding) {
        JsonNode batch = finding.request().findPath("records").path(0);
        List<JsonNode> accepted = finding.history().stream()
                .filter(earlier -> earlier.api == PRODUCE
                        && ok(earlier.response)
                        && earlier.request.findPath("index").equals(finding.request().findPath("index")))
                .map(earlier -> earlier.request.findPath("records").path(0))
                .filter(earlier -> earlier.path("producerId").equals(batch.get("producerId")))
                .toList();
        int count = accepted.size();
        if (count < 2 || !batch.path("transactional").asBoolean()) return false;
        JsonNode last = accepted.get(count - 1);
        int next = last.path("sequence").asInt() + last.path("last").asInt() + 1;
        return last.path("sequence").equals(accepted.get(count - 2).path("sequence"))
                && batch.path("sequence").asInt() == next;
    }

    private static boolean isFirstFetchAfterDeletion(Finding finding) {
        boolean isPending = false;
        for (Exchange earlier : finding.history()) {
            if (earlier.response.findValues("lowWatermark").stream().anyMatch(offset -> offset.asLong() > 0))
                isPending = true;
            if (!earlier.response.findPath("acquiredRecords").isEmpty()) isPending = false;
        }
        return isPending && finding.kafka().get("responses").isEmpty();
    }

    /** Each result that differs is from a lookup by time, and one of its two offsets precedes a deletion. */
    private static boolean namesDeletedRecord(Finding finding) {
        List<JsonNode> theirs = finding.kafka().findParents("offset"),
                ours = finding.milena().findParents("offset");
        return finding.request().findValuesAsText("timestamp").contains("-3")
                && IntStream.range(0, ours.size()).allMatch(i -> {
                    long offset = Math.min(
                            theirs.get(i).get("offset").asLong(),
                            ours.get(i).get("offset").asLong());
                    return theirs.get(i).equals(ours.get(i))
                            || ours.get(i).get("timestamp").isTextual()
                                    && finding.follows(earlier -> earlier.response.findValues("lowWatermark").stream()
                                            .anyMatch(start -> start.asLong() > offset));
                });
    }

    /** The distinct results of the partitions, however the response groups them. */
    private static Set<String> partitionResults(JsonNode response) {
        return Stream.of("partitions", "resultsByPartition")
                .flatMap(field -> response.findParents(field).stream()
                        .flatMap(topic -> stream(topic.get(field)).map(result -> View.key(topic) + result)))
                .collect(Collectors.toSet());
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
