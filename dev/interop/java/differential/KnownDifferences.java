package differential;

import static differential.Values.ok;
import static differential.Values.stream;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_SHARE_GROUP_OFFSETS;
import static org.apache.kafka.common.protocol.ApiKeys.CONSUMER_GROUP_HEARTBEAT;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_RECORDS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_TOPICS;
import static org.apache.kafka.common.protocol.ApiKeys.FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.JOIN_GROUP;
import static org.apache.kafka.common.protocol.ApiKeys.PRODUCE;
import static org.apache.kafka.common.protocol.ApiKeys.SHARE_FETCH;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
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
            diverging(
                    "A request with a value that client libraries do not send",
                    "Fetch /errorCode: UNKNOWN_SERVER_ERROR, Milena NONE",
                    KnownDifferences::sessionHasTopicWithoutId),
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
                    "Share records are delivered in smaller groups after half of their delivery limit",
                    "ShareFetch /responses/acquiredRecords: Milena has fewer",
                    KnownDifferences::isolatesSooner),
            diverging(
                    "A share consumer acknowledges completed and undelivered offsets in one range",
                    "Share(Acknowledge|Fetch) /errorCode: UNKNOWN_SERVER_ERROR, Milena NONE",
                    finding -> finding.milena().toString().contains("INVALID_RECORD_STATE")),
            harmless(
                    "A producer repeats a batch that precedes its last five",
                    "Produce /responses/partitionResponses/errorCode: OUT_OF_ORDER_SEQUENCE_NUMBER, Milena NONE",
                    KnownDifferences::repeatsStoredBatch),
            diverging(
                    "A batch follows a rejected transactional batch that cannot be its predecessor",
                    "Produce /responses/partitionResponses/errorCode: OUT_OF_ORDER_SEQUENCE_NUMBER, Milena NONE",
                    KnownDifferences::followsUnrelatedBatch),
            harmless(
                    "A topic in a fetch session is deleted or recreated",
                    "Fetch /responses/errorCode:"
                            + " (UNKNOWN_TOPIC_OR_PARTITION|INCONSISTENT_TOPIC_ID|TOPIC_AUTHORIZATION_FAILED), Milena"
                            + " UNKNOWN_TOPIC_ID",
                    finding -> finding.request().path("sessionEpoch").asInt() > 0 && finding.follows(DELETE_TOPICS)),
            diverging(
                    "The response that opens a fetch session has records",
                    "Fetch /responses(?!.*rrorCode).*",
                    KnownDifferences::differsOnlyInLimitedPartitions),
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
            harmless(
                    "A producer's rejected or duplicate batch would begin a new segment",
                    "Fetch /responses/records: Milena has (more|fewer)",
                    KnownDifferences::followsRollWithoutAppend),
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
            diverging(
                    "A share group's first records are deleted or reach the delivery limit",
                    "ShareFetch /responses(: Milena has fewer|/acknowledgeErrorCode: INVALID_RECORD_STATE, Milena NONE)"
                            + "|ShareAcknowledge /responses/partitions/errorCode: INVALID_RECORD_STATE, Milena NONE",
                    KnownDifferences::acknowledgesBeforeStartOffset),
            harmless(
                    "A share group's first records are deleted or reach the delivery limit",
                    "Share(Fetch /responses/acknowledgeE|Acknowledge /responses/partitions/e)rrorCode:"
                            + " INVALID_REQUEST, Milena INVALID_RECORD_STATE",
                    finding -> finding.follows(DELETE_RECORDS)
                            && finding.exchange().response.toString().contains("past acquired records")),
            diverging(
                    "AlterShareGroupOffsets for a new group names only missing partitions",
                    ".*GROUP_ID_NOT_FOUND.*|ListGroups /groups: Milena has fewer",
                    KnownDifferences::namesGroupOfFailedReset),
            diverging(
                    "A member without topics joins a consumer group whose assignment is pending",
                    "ConsumerGroup(Describe /groups/members/targetAssignment|Heartbeat /assignment).*",
                    KnownDifferences::followsJoinWithoutTopics),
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
                    "(OffsetDelete|TxnOffsetCommit|AddPartitionsToTxn|DescribeShareGroupOffsets|ListOffsets) .*:"
                            + " Milena has (more|fewer)",
                    finding -> finding.exchange().odd
                            && partitionResults(finding.kafka()).equals(partitionResults(finding.milena()))),
            diverging(
                    "A transaction's first batch follows the duplicate of a batch of an earlier transaction",
                    "Produce /responses/partitionResponses/errorCode: OUT_OF_ORDER_SEQUENCE_NUMBER, Milena NONE",
                    KnownDifferences::followsDuplicate),
            diverging(
                    "A first batch in `transaction.version` 2 follows a rejected one of an earlier epoch and version",
                    "Produce /responses/partitionResponses/errorCode: NONE, Milena OUT_OF_ORDER_SEQUENCE_NUMBER",
                    KnownDifferences::followsOlderProtocol),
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
                    "An unauthorized request names a topic twice, by both name and id, or by an illegal name",
                    "(CreateTopics|CreatePartitions|DeleteTopics|DescribeProducers) .*errorCode:"
                            + " INVALID_(REQUEST|TOPIC_EXCEPTION), Milena TOPIC_AUTHORIZATION_FAILED",
                    finding -> finding.exchange().odd),
            harmless(
                    "An unauthorized request names a topic twice, by both name and id, or by an illegal name",
                    "(CreateTopics|CreatePartitions|DeleteTopics) /\\w+: Milena has more",
                    finding -> finding.exchange().odd
                            && errorCodes(finding.kafka()).equals(List.of("INVALID_REQUEST"))
                            && errorCodes(finding.milena())
                                    .equals(Collections.nCopies(2, "TOPIC_AUTHORIZATION_FAILED"))),
            diverging(
                    "An idempotent producer's batch follows one that arrived before the broker led the partition (KAFKA-15591)",
                    "Produce /responses/partitionResponses/errorCode: \\w+, Milena NOT_LEADER_OR_FOLLOWER",
                    KnownDifferences::followsMisroutedBatch),
            harmless(
                    "A producer commits a transaction that was aborted, as after its timeout (KAFKA-20785)",
                    "EndTxn /errorCode: INVALID_TXN_STATE, Milena PRODUCER_FENCED",
                    KnownDifferences::commitsAbortedTransaction),
            diverging(
                    "InitProducerId names the previous epoch after the coordinator has moved (KAFKA-20357)",
                    "InitProducerId /errorCode: (PRODUCER_FENCED|INVALID_PRODUCER_EPOCH), Milena NONE",
                    finding -> finding.milena().get("producerEpoch").asInt()
                            == finding.request().get("producerEpoch").asInt() + 1),
            harmless(
                    "A streams member reports other tasks than its assignment (KAFKA-21255)",
                    "StreamsGroupHeartbeat /(active|standby|warmup)Tasks: null only in Kafka",
                    finding -> finding.request().path("activeTasks").isArray()
                            && finding.request().get("memberEpoch").asInt() > 0),
            diverging(
                    "A static member of a consumer or streams group repeats its join",
                    "(Consumer|Streams)GroupHeartbeat /errorCode: UNRELEASED_INSTANCE_ID, Milena \\w+",
                    finding -> earlierInstanceIds(finding)
                            .anyMatch(finding.request().get("instanceId")::equals)),
            diverging(
                    "A member of a consumer or streams group joins again with another instance id",
                    "(Consumer|Streams)GroupHeartbeat /errorCode: \\w+, Milena INVALID_REQUEST",
                    finding -> finding.request().path("instanceId").isTextual()
                            && earlierInstanceIds(finding)
                                    .anyMatch(id -> !id.equals(finding.request().get("instanceId")))),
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

    private static List<String> errorCodes(JsonNode response) {
        return response.findValuesAsText("errorCode");
    }

    /** If the request is a join, the instance ids with which its member has joined before. */
    private static Stream<JsonNode> earlierInstanceIds(Finding finding) {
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

    /** The abort was the producer's own, or that of a later InitProducerId. */
    private static boolean commitsAbortedTransaction(Finding finding) {
        JsonNode commit = finding.request();
        return finding.exchange().version >= 5
                && commit.get("committed").asBoolean()
                && finding.follows(earlier -> earlier.request.path("transactionalId").equals(commit.get("transactionalId"))
                        && (earlier.errors().contains("CONCURRENT_TRANSACTIONS")
                                || !earlier.request.path("committed").asBoolean(true)));
    }

    private static boolean followsMisroutedBatch(Finding finding) {
        return lowerBatches(finding)
                .flatMap(earlier -> earlier.errors().stream())
                .anyMatch(List.of("UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_TOPIC_ID", "NOT_LEADER_OR_FOLLOWER")::contains);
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

    /** The rejected batch has a lower sequence number, and a higher epoch, a wrong sequence, or one that the log has. */
    private static boolean followsUnrelatedBatch(Finding finding) {
        JsonNode batch = batch(finding.exchange());
        return lowerBatches(finding)
                        .anyMatch(earlier -> !ok(earlier.response)
                                && isTransactional(earlier)
                                && (!isTransactional(finding.exchange())
                                        || batch(earlier).path("epoch").asInt() > batch.get("epoch").asInt()
                                        || earlier.errors().contains("OUT_OF_ORDER_SEQUENCE_NUMBER")))
                || sincePredecessor(finding).anyMatch(earlier -> !ok(earlier.response));
    }

    private static boolean repeatsStoredBatch(Finding finding) {
        JsonNode batch = batch(finding.exchange());
        return producerBatches(finding)
                .filter(earlier -> earlier != finding.exchange() && ok(earlier.response))
                .anyMatch(earlier -> Stream.of("epoch", "sequence", "last")
                        .allMatch(field -> batch(earlier).path(field).equals(batch.get(field))));
    }

    private static boolean followsDuplicate(Finding finding) {
        return sincePredecessor(finding).anyMatch(earlier -> ok(earlier.response));
    }

    /** The transactional ones of {@link #lowerBatches} after the accepted batch whose sequence this one continues. */
    private static Stream<Exchange> sincePredecessor(Finding finding) {
        JsonNode batch = batch(finding.exchange());
        Predicate<JsonNode> precedes = earlier -> earlier.get("epoch").equals(batch.get("epoch"))
                && earlier.get("sequence").asInt() + earlier.get("last").asInt() + 1
                        == batch.get("sequence").asInt();
        return lowerBatches(finding)
                .dropWhile(earlier -> !ok(earlier.response) || !precedes.test(batch(earlier)))
                .skip(1)
                .filter(KnownDifferences::isTransactional);
    }

    /** The earlier requests of this batch's producer and partition with a lower sequence. */
    private static Stream<Exchange> lowerBatches(Finding finding) {
        int sequence = batch(finding.exchange()).path("sequence").asInt();
        return producerBatches(finding)
                .filter(earlier -> batch(earlier).get("sequence").asInt() < sequence);
    }

    private static Stream<Exchange> producerBatches(Finding finding) {
        return finding.history().stream()
                .filter(earlier -> earlier.api == PRODUCE
                        && earlier.request.findPath("index").equals(finding.request().findPath("index"))
                        && batch(earlier).path("producerId").equals(batch(finding.exchange()).get("producerId")));
    }

    /** Produce implies `transaction.version` 2 from version 12 on. */
    private static boolean followsOlderProtocol(Finding finding) {
        JsonNode batch = batch(finding.exchange());
        return finding.exchange().version >= 12
                && isTransactional(finding.exchange())
                && batch.get("sequence").asInt() > 0
                && producerBatches(finding)
                        .anyMatch(earlier -> earlier.version < 12
                                && isTransactional(earlier)
                                && !ok(earlier.response)
                                && batch(earlier).get("epoch").asInt() < batch.get("epoch").asInt());
    }

    private static boolean isTransactional(Exchange produce) {
        return batch(produce).path("transactional").asBoolean();
    }

    private static JsonNode batch(Exchange produce) {
        return produce.request.findPath("records").path(0);
    }

    private static boolean isFirstFetchAfterDeletion(Finding finding) {
        boolean isPending = false;
        for (Exchange earlier : finding.history()) {
            if (earlier.response.findValues("lowWatermark").stream().anyMatch(offset -> offset.asLong() > 0))
                isPending = true;
            if (!ShareSteps.acquiredRanges(earlier.response).isEmpty()) isPending = false;
        }
        return isPending && finding.kafka().get("responses").isEmpty();
    }

    /**
     * The range begins with a deleted record, or with one of the acknowledged records that directly follow those. Milena
     * ignores them, because they precede its start offset.
     */
    private static boolean acknowledgesBeforeStartOffset(Finding finding) {
        long logStart = finding.history().stream()
                .flatMap(earlier -> earlier.response.findValues("lowWatermark").stream())
                .mapToLong(JsonNode::asLong)
                .max()
                .orElse(0);
        long first = finding.request().findPath("firstOffset").asLong();
        return logStart > 0
                && finding.exchange().errors().equals(List.of("INVALID_RECORD_STATE"))
                && acknowledges(finding.exchange(), first)
                && LongStream.rangeClosed(logStart, first)
                        .allMatch(offset -> finding.follows(
                                earlier -> earlier.errors().isEmpty() && acknowledges(earlier, offset)));
    }

    private static boolean acknowledges(Exchange exchange, long offset) {
        return stream(exchange.request.findPath("acknowledgementBatches"))
                .anyMatch(range -> range.get("firstOffset").asLong() <= offset
                        && offset <= range.get("lastOffset").asLong());
    }

    /** The join changed no subscription, and it was the first heartbeat after a leave or a new regular expression. */
    private static boolean followsJoinWithoutTopics(Finding finding) {
        Map<JsonNode, Boolean> isPending = new HashMap<>();
        for (Exchange earlier : finding.history()) {
            if (earlier.api != CONSUMER_GROUP_HEARTBEAT || !ok(earlier.response)) continue;
            JsonNode request = earlier.request;
            int epoch = request.get("memberEpoch").asInt();
            boolean hasRegex = !request.path("subscribedTopicRegex").asText("").isEmpty();
            if (epoch == 0
                    && !hasRegex
                    && request.path("subscribedTopicNames").isEmpty()
                    && isPending.getOrDefault(request.get("groupId"), false)) return true;
            isPending.put(request.get("groupId"), epoch < 0 || hasRegex);
        }
        return false;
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

    /** The order of a session decides only which partition may exceed its limit with one batch. */
    private static boolean differsOnlyInLimitedPartitions(Finding finding) {
        int id = finding.request().path("sessionId").asInt();
        List<Exchange> fetches = finding.history().stream()
                .filter(earlier -> id != 0 && earlier.response.path("sessionId").asInt() == id)
                .toList();
        Set<JsonNode> limited = fetches.stream()
                .flatMap(fetch -> fetch.request.findParents("partitionMaxBytes").stream())
                .filter(partition -> partition.get("partitionMaxBytes").asInt() < 1 << 20)
                .map(partition -> partition.get("partition"))
                .collect(Collectors.toSet());
        Function<JsonNode, List<JsonNode>> others = response -> stream(response.get("responses"))
                .filter(partition -> !limited.contains(partition.get("partitionIndex")))
                .toList();
        return fetches.size() > 1
                && fetches.get(0).response.findValues("records").stream().anyMatch(records -> !records.isEmpty())
                && others.apply(finding.kafka()).equals(others.apply(finding.milena()));
    }

    private static boolean namesGroupOfFailedReset(Finding finding) {
        Map<JsonNode, Boolean> hasSucceeded = new HashMap<>();
        for (Exchange earlier : finding.history()) {
            if (earlier.api != ALTER_SHARE_GROUP_OFFSETS) continue;
            for (JsonNode result : earlier.response.findParents("partitionIndex"))
                hasSucceeded.merge(earlier.request.get("groupId"), ok(result), Boolean::logicalOr);
        }
        String messages = finding.request().toString() + finding.exchange().response;
        return hasSucceeded.keySet().stream()
                .anyMatch(group -> !hasSucceeded.get(group) && messages.contains(group.toString()));
    }

    private static boolean sessionHasTopicWithoutId(Finding finding) {
        int id = finding.request().path("sessionId").asInt();
        return id != 0
                && finding.follows(earlier -> earlier.api == FETCH
                        && earlier.odd
                        && earlier.response.path("sessionId").asInt() == id
                        && earlier.request.findValuesAsText("topicId").contains(Uuid.ZERO_UUID.toString()));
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

    /** One response only ends earlier, and a probe has found that Apache Kafka rolled a segment of such a partition. */
    private static boolean followsRollWithoutAppend(Finding finding) {
        List<JsonNode> partitions = finding.kafka().findValues("partitionIndex");
        return (finding.mismatch().kafka().isEmpty() || finding.mismatch().milena().isEmpty())
                && finding.history().stream()
                        .filter(probe -> probe.api == FETCH && probe.sender.equals(ProduceSteps.SEGMENT_PROBE))
                        .filter(probe -> partitions.contains(probe.request.findPath("partition")))
                        .anyMatch(probe -> probe.response.findValues("base").size() == 1
                                && probe.response.findPath("base").asLong()
                                        <= probe.request.findPath("fetchOffset").asLong());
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

    /** Milena delivers records too, and lacks only some that are delivered for at least the third time. */
    private static boolean isolatesSooner(Finding finding) {
        return finding.mismatch().milena().isEmpty()
                && finding.milena().findValues("acquiredRecords").stream().anyMatch(records -> !records.isEmpty())
                && stream(finding.mismatch().kafka())
                        .allMatch(delivery -> delivery.asText().matches("\\d+x([3-9]|\\d\\d)"));
    }
}
