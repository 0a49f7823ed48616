package differential;

import static differential.Values.stream;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.ApiKeys;

/** The differences that do not count. Each names the first cell of its row in KAFKA.md, which a test checks. */
final class KnownDifferences {
    /** If {@code changesState} is false, the sequence continues after the difference. */
    record Rule(String situation, Pattern signature, Predicate<Finding> condition, boolean changesState) {}

    /** The status codes MISSING_SOURCE_TOPICS and INCORRECTLY_PARTITIONED_TOPICS. */
    private static final List<String> UNUSABLE_TOPICS = List.of("1", "2");

    private static final int TOPIC_CONFIG_SOURCE = 1;

    private static final List<Rule> RULES = List.of(
            harmless(
                    "The text of an error",
                    ".*(rrorMessage|/statusDetail)(: null only in (Kafka|Milena))?",
                    KnownDifferences::describesError),
            diverging(
                    "A request with a value that client libraries do not send",
                    "((Fetch|ShareFetch|ShareAcknowledge|AlterShareGroupOffsets|DescribeShareGroupOffsets|CreateAcls"
                            + "|Metadata|IncrementalAlterConfigs) \\S*errorCode: UNKNOWN_SERVER_ERROR"
                            + "|(Create|Delete|Describe)Acls /errorCode: CLOSED"
                            + "|((Incremental)?AlterConfigs|DescribeShareGroupOffsets) /errorCode: NO_RESPONSE),"
                            + " Milena (NONE|INVALID_\\w+)",
                    finding -> finding.exchange().odd),
            diverging(
                    "A request with a value that client libraries do not send",
                    "Fetch /errorCode: UNKNOWN_SERVER_ERROR, Milena NONE",
                    ReadConditions::sessionHasTopicWithoutId),
            harmless(
                    "A request with a value that client libraries do not send",
                    "Metadata /(brokers: Milena has more|clusterId: null only in Kafka|controllerId"
                            + "|topics/errorCode: UNKNOWN_SERVER_ERROR, Milena UNKNOWN_TOPIC_ID)",
                    KnownDifferences::failsOnTopicWithoutNameOrId),
            harmless(
                    "Another client replaces a static member of a classic group",
                    "(DescribeGroups|ConsumerGroupDescribe) /groups/members/clientId",
                    GroupConditions::namesReplacingClient),
            harmless(
                    "DescribeGroups up to version 5 names a group of the consumer protocol",
                    "DescribeGroups /groups/(groupState: Dead, Milena \\w+|protocolType|protocolData|members: Milena has more)",
                    GroupConditions::describesConsumerGroup),
            harmless(
                    "A member is removed or joins again while its JoinGroup or SyncGroup waits",
                    "(Join|Sync)Group /errorCode: NO_RESPONSE, Milena (REBALANCE_IN_PROGRESS|UNKNOWN_MEMBER_ID)",
                    finding -> finding.exchange().wasHeld),
            diverging(
                    "A malformed subscription prevents the upgrade of a classic group while JoinGroup requests wait",
                    "JoinGroup /errorCode: REBALANCE_IN_PROGRESS, Milena NO_RESPONSE",
                    GroupConditions::waitsDuringFailedUpgrade),
            harmless(
                    "DescribeGroups names a classic group during a rebalance",
                    "DescribeGroups /groups/members/memberAssignment",
                    GroupConditions::hidesOutdatedAssignment),
            diverging(
                    "A running group changes between the classic and the consumer protocol",
                    "ConsumerGroupHeartbeat /(memberEpoch|assignment/.*)",
                    GroupConditions::assignsAgainInUpgrade),
            harmless(
                    "A streams member joins again without a rack (KAFKA-21212)",
                    "StreamsGroupDescribe /groups/members/rackId: null only in Milena",
                    GroupConditions::hasJoinedWithoutRack),
            harmless(
                    "A streams member joins with another topology in the same epoch (KAFKA-21370)",
                    "StreamsGroupHeartbeat /errorCode: INVALID_REQUEST, Milena STREAMS_INVALID_TOPOLOGY_EPOCH",
                    finding -> finding.kafka().path("errorMessage").asText().startsWith("Topology updates")),
            diverging("The leader of a classic group leaves", "JoinGroup /leader", GroupConditions::hasNewLeader),
            diverging(
                    "A consumer group with several classic members becomes a classic group",
                    "JoinGroup /(leader|generationId|errorCode: (NO_RESPONSE, Milena NONE|NONE, Milena NO_RESPONSE))",
                    GroupConditions::hasOtherLeaderAfterDowngrade),
            harmless(
                    "The first member of a streams group has an endpoint",
                    "StreamsGroupHeartbeat /partitionsByUserEndpoint: null only in (Kafka|Milena)",
                    GroupConditions::reusesEndpointEpoch),
            diverging(
                    "A share consumer acknowledges offset -1",
                    "Share(Acknowledge /responses/partitions/e|Fetch /responses/acknowledgeE)rrorCode:"
                            + " (NONE|INVALID_RECORD_STATE), Milena INVALID_REQUEST|ShareFetch /responses: Milena has more",
                    finding -> finding.request().findPath("firstOffset").asLong() == -1
                            && finding.mismatch().milena().toString().contains("INVALID_REQUEST")),
            diverging(
                    "A broker restarts after a topic was deleted, and the topic is recreated",
                    "DescribeConfigs /results/configs/(value|configSource)",
                    KnownDifferences::hasConfigOfDeletedTopic),
            harmless(
                    "A broker restarts after a SCRAM credential was deleted",
                    "DescribeUserScramCredentials /results"
                            + "((/credentialInfos)?: Milena has more|/errorCode: RESOURCE_NOT_FOUND, Milena NONE)",
                    ScramConditions::areLostInRestart),
            harmless(
                    "The first assignment in a new share group",
                    "ShareGroupHeartbeat /heartbeatIntervalMs",
                    finding -> finding.ours() == 500 && ShareConditions.mayInitializePartitions(finding)),
            harmless(
                    "A streams group without `group.streams.topology.description.plugin.class`",
                    "StreamsGroupHeartbeat /topologyDescriptionRequired",
                    finding -> finding.mismatch().milena().asBoolean() && finding.request().get("memberEpoch").asInt() >= 0),
            harmless(
                    "The first member of a streams group has an endpoint",
                    "StreamsGroupHeartbeat /endpointInformationEpoch",
                    finding -> finding.ours() == finding.theirs() + 1 && GroupConditions.creatorHadEndpoint(finding)),
            harmless(
                    "The first member of a streams group has an endpoint",
                    "StreamsGroupHeartbeat /partitionsByUserEndpoint: null only in Kafka",
                    finding -> finding.request().path("endpointInformationEpoch").asInt() == 0
                            && GroupConditions.creatorHadEndpoint(finding)),
            diverging(
                    "The heartbeat that creates a streams group requests a shutdown",
                    "StreamsGroupHeartbeat /status: Milena has more",
                    GroupConditions::followsShutdownByCreator),
            harmless(
                    "StreamsGroupDescribe of an internal topic without a declared partition count",
                    "StreamsGroupDescribe /groups/topology/subtopologies/(stateChangelog|repartitionSource)Topics/partitions",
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
                    ShareConditions::isolatesSooner),
            diverging(
                    "Share records are delivered in smaller groups after half of their delivery limit",
                    "ShareFetch /responses/acquiredRecords: Milena has more",
                    ShareConditions::deliversUpToIsolatedRecord),
            diverging(
                    "Share records are delivered in smaller groups after a restart",
                    "ShareFetch /responses/acquiredRecords: Milena has more",
                    ShareConditions::deliversHalfOfBatch),
            harmless(
                    "A share group's start offset is set below -1",
                    "DescribeShareGroupOffsets /groups/topics/partitions/lag",
                    finding -> finding.ours() == -1 && finding.theirEntry().get("startOffset").asLong() < -1),
            diverging(
                    "A share consumer acknowledges completed and undelivered offsets in one range",
                    "Share(Acknowledge|Fetch) /errorCode: UNKNOWN_SERVER_ERROR, Milena NONE",
                    ShareConditions::acknowledgesAcrossDeliveries),
            harmless(
                    "A producer repeats a batch that precedes its last five",
                    "Produce /responses/partitionResponses/errorCode: OUT_OF_ORDER_SEQUENCE_NUMBER, Milena NONE",
                    ProducerConditions::repeatsStoredBatch),
            diverging(
                    "A batch follows a rejected transactional batch that cannot be its predecessor",
                    "Produce /responses/partitionResponses/errorCode: OUT_OF_ORDER_SEQUENCE_NUMBER, Milena NONE",
                    ProducerConditions::followsUnrelatedBatch),
            harmless(
                    "A topic in a fetch session is deleted or recreated",
                    "Fetch /responses/errorCode:"
                            + " (UNKNOWN_TOPIC_OR_PARTITION|INCONSISTENT_TOPIC_ID|TOPIC_AUTHORIZATION_FAILED), Milena"
                            + " UNKNOWN_TOPIC_ID",
                    ReadConditions::followsDeletionOfTopic),
            diverging(
                    "The response that opens a fetch session has records",
                    "Fetch /responses(?!.*rrorCode).*",
                    ReadConditions::differsOnlyInLimitedPartitions),
            diverging(
                    "Another principal uses a fetch session",
                    "Fetch /errorCode: (NONE|INVALID_FETCH_SESSION_EPOCH|FETCH_SESSION_TOPIC_ID_ERROR),"
                            + " Milena FETCH_SESSION_ID_NOT_FOUND",
                    ReadConditions::hasOtherOwner),
            diverging(
                    "Another principal uses a fetch session",
                    "Fetch /errorCode: UNKNOWN_SERVER_ERROR, Milena FETCH_SESSION_ID_NOT_FOUND",
                    finding -> finding.exchange().odd && ReadConditions.hasOtherOwner(finding)),
            harmless(
                    "DeleteRecords passes the start of an open transaction",
                    "Fetch /responses/lastStableOffset|ListOffsets /topics/partitions/offset",
                    ReadConditions::isBelowLogStart),
            harmless(
                    "A `read_committed` fetch returns no batch of a partition",
                    "Fetch /responses/abortedTransactions: (Milena has fewer|null only in Kafka)",
                    finding -> finding.ourEntry().path("records").isEmpty()
                            && finding.ourEntry().get("abortedTransactions").isEmpty()),
            harmless(
                    "Compaction after DeleteRecords has removed an aborted transaction's records",
                    "Fetch /responses/abortedTransactions: Milena has (more|fewer)",
                    ReadConditions::differsOnlyInDeletedTransactions),
            harmless(
                    "ListOffsets by time after DeleteRecords or compaction",
                    "ListOffsets /topics/partitions/(timestamp|offset|leaderEpoch)",
                    ReadConditions::missesRecord),
            harmless(
                    "A producer's rejected or duplicate batch would begin a new segment",
                    "Fetch /responses/records: Milena has (more|fewer)",
                    ReadConditions::followsRollWithoutAppend),
            harmless(
                    "A compaction starts just after segments have expired or DeleteRecords has passed them",
                    "Fetch /responses/records: Milena has (more|fewer)",
                    finding -> ReadConditions.oneEndsEarlier(finding) && ReadConditions.isCompactedAfterDeletion(finding)),
            harmless(
                    "A producer's rejected or duplicate batch would begin a new segment",
                    "Fetch /responses/abortedTransactions: Milena has more",
                    finding -> ReadConditions.followsRollWithoutAppend(finding)
                            && ReadConditions.addsOnlyLaterTransactions(finding)),
            diverging(
                    "The broker compresses a batch with zstd",
                    "Fetch /responses(/records)?: Milena has more",
                    ReadConditions::fitsMoreWithZstd),
            harmless(
                    "ConsumerGroupDescribe without permission for a topic that is subscribed but not assigned",
                    "ConsumerGroupDescribe /groups/errorCode: NONE, Milena TOPIC_AUTHORIZATION_FAILED",
                    GroupConditions::hasUnassignedTopic),
            harmless(
                    "A share group's first records are deleted or reach the delivery limit",
                    "DescribeShareGroupOffsets /groups/topics/partitions/startOffset",
                    ShareConditions::advancesStartOffset),
            harmless(
                    "A share group's first records are deleted or reach the delivery limit",
                    "DescribeShareGroupOffsets /groups/topics/partitions/lag",
                    ShareConditions::lowersLag),
            diverging(
                    "A share group's first records are deleted or reach the delivery limit",
                    "ShareFetch /responses(/acquiredRecords)?: Milena has more",
                    ShareConditions::isFirstFetchAfterDeletion),
            diverging(
                    "A share group's first records are deleted or reach the delivery limit",
                    "ShareFetch /responses(: Milena has fewer|/acknowledgeErrorCode: INVALID_RECORD_STATE, Milena NONE)"
                            + "|ShareAcknowledge /responses/partitions/errorCode: INVALID_RECORD_STATE, Milena NONE",
                    ShareConditions::acknowledgesBeforeStartOffset),
            harmless(
                    "A share group's first records are deleted or reach the delivery limit",
                    "Share(Fetch /responses/acknowledgeE|Acknowledge /responses/partitions/e)rrorCode:"
                            + " INVALID_REQUEST, Milena INVALID_RECORD_STATE",
                    finding -> finding.logStart(finding.partition()) > 0
                            && finding.theirEntry().toString().contains("past acquired records")),
            diverging(
                    "AlterShareGroupOffsets for a new group names only missing partitions",
                    "(OffsetCommit /topics/partitions|ConsumerGroupHeartbeat )/errorCode: GROUP_ID_NOT_FOUND, Milena NONE"
                            + "|(ShareGroupDescribe /groups|DeleteGroups /results|DeleteShareGroupOffsets )/errorCode:"
                            + " NONE, Milena GROUP_ID_NOT_FOUND",
                    ShareConditions::lacksGroupOfFailedReset),
            diverging(
                    "AlterShareGroupOffsets for a new group names only missing partitions",
                    "ListGroups /groups: Milena has fewer",
                    ShareConditions::listsGroupOfFailedReset),
            diverging(
                    "A member without topics joins a consumer group whose assignment is pending",
                    "ConsumerGroup(Describe /groups/members/targetAssignment|Heartbeat /assignment)"
                            + "(: null only in (Kafka|Milena)|/topicPartitions.*)",
                    GroupConditions::followsJoinWithoutTopics),
            harmless(
                    "A share session includes a partition for which the group has no state",
                    "ShareFetch /responses: Milena has fewer",
                    ShareConditions::lacksOnlyPartitionsWithoutState),
            harmless(
                    "AlterShareGroupOffsets names only missing partitions of a topic, and a member subscribes later",
                    "DescribeShareGroupOffsets /groups/topics/partitions/(startOffset|lag)",
                    ShareConditions::followsResetOfMissingPartitions),
            diverging(
                    "AlterShareGroupOffsets names only missing partitions of a topic, and the group is deleted",
                    "DeleteGroups /results/errorCode: UNKNOWN_SERVER_ERROR, Milena NONE",
                    finding -> ShareConditions.failedResets(finding).findAny().isPresent()),
            harmless(
                    "ListOffsets for the maximum timestamp after DeleteRecords",
                    "ListOffsets /topics/partitions/(timestamp|offset|leaderEpoch)",
                    ReadConditions::namesDeletedRecord),
            harmless(
                    "The record with the maximum timestamp is not readable yet (KAFKA-21204)",
                    "ListOffsets /topics/partitions/(timestamp|offset|leaderEpoch)",
                    ReadConditions::findsReadableMaximum),
            harmless(
                    "ListOffsets has a follower's replica id, or the debugging one",
                    "ListOffsets /topics/partitions/errorCode: .*TOPIC_AUTHORIZATION_FAILED.*",
                    finding -> finding.exchange().isFromGuest() && finding.request().get("replicaId").asInt() != -1),
            diverging(
                    "A fetch without partitions requests a session",
                    "Fetch /sessionId",
                    finding -> finding.mismatch().milena().asText().equals("0")
                            && finding.request().path("sessionEpoch").asInt() == 0
                            && finding.request().findValues("fetchOffset").isEmpty()),
            harmless(
                    "A request about offsets or transactions has a duplicate, or a topic without partitions",
                    "(OffsetDelete|(Txn)?OffsetCommit|AddPartitionsToTxn|(Alter|Describe)ShareGroupOffsets|ListOffsets) .*:"
                            + " Milena has (more|fewer)",
                    finding -> finding.exchange().odd
                            && partitionResults(finding.kafka()).equals(partitionResults(finding.milena()))),
            diverging(
                    "A transaction's first batch follows the duplicate of a batch of an earlier transaction",
                    "Produce /responses/partitionResponses/errorCode: OUT_OF_ORDER_SEQUENCE_NUMBER, Milena NONE",
                    ProducerConditions::followsDuplicate),
            diverging(
                    "A first batch in `transaction.version` 2 follows a rejected one of an earlier epoch and version",
                    "Produce /responses/partitionResponses/errorCode: NONE, Milena OUT_OF_ORDER_SEQUENCE_NUMBER",
                    ProducerConditions::followsOlderProtocol),
            diverging(
                    "A first batch in `transaction.version` 1 follows a rejected one of an earlier epoch in version 2",
                    "Produce /responses/partitionResponses/errorCode: OUT_OF_ORDER_SEQUENCE_NUMBER, Milena NONE",
                    ProducerConditions::followsNewerProtocol),
            harmless(
                    "DescribeTopicPartitions has a cursor near the highest partition index",
                    "DescribeTopicPartitions /(topics: Milena has more|nextCursor(: null only in Milena|/\\w+))",
                    finding -> finding.request().at("/cursor/partitionIndex").asInt() == Integer.MAX_VALUE
                            && finding.kafka().at("/nextCursor/partitionIndex").asInt() < 0),
            harmless(
                    "DescribeTopicPartitions names an invalid topic",
                    "DescribeTopicPartitions /(topics|nextCursor).*",
                    finding -> finding.exchange().odd
                            && Set.copyOf(errorCodes(finding.kafka())).equals(Set.of("UNKNOWN_SERVER_ERROR"))
                            && errorCodes(finding.milena()).contains("INVALID_TOPIC_EXCEPTION")),
            harmless(
                    "An unauthorized request names a topic twice, by both name and id, or by an illegal name",
                    "(CreateTopics|CreatePartitions|DeleteTopics|DescribeProducers|IncrementalAlterConfigs) .*errorCode:"
                            + " INVALID_(REQUEST|TOPIC_EXCEPTION), Milena TOPIC_AUTHORIZATION_FAILED",
                    finding -> finding.exchange().odd && finding.exchange().isFromGuest()),
            harmless(
                    "An unauthorized request names a topic twice, by both name and id, or by an illegal name",
                    "(CreateTopics|CreatePartitions|DeleteTopics) /\\w+: Milena has more",
                    finding -> finding.exchange().odd
                            && finding.exchange().isFromGuest()
                            && errorCodes(finding.kafka()).equals(List.of("INVALID_REQUEST"))
                            && errorCodes(finding.milena())
                                    .equals(Collections.nCopies(2, "TOPIC_AUTHORIZATION_FAILED"))),
            harmless(
                    "An unauthorized change of configs repeats a key or a resource, or sets a null value",
                    "IncrementalAlterConfigs /responses/errorCode: INVALID_REQUEST,"
                            + " Milena (CLUSTER|GROUP)_AUTHORIZATION_FAILED",
                    finding -> finding.exchange().isFromGuest()
                            && finding.theirEntry().path("errorMessage").asText()
                                    .matches(".*(duplicate config keys|at most once|Null value not supported).*")),
            harmless(
                    "An OffsetFetch request repeats a group, and only the earlier entry fails",
                    "OffsetFetch /groups/topics/partitions: Milena has fewer",
                    GroupConditions::repeatsFailedEntry),
            harmless(
                    "OffsetFetch for stable offsets gets NOT_COORDINATOR",
                    "OffsetFetch (/groups)?/topics: Milena has more",
                    GroupConditions::asksOtherCoordinatorForStableOffsets),
            diverging(
                    "An idempotent producer's batch follows one that arrived before the broker led the partition (KAFKA-15591)",
                    "Produce /responses/partitionResponses/errorCode: (NONE|OUT_OF_ORDER_SEQUENCE_NUMBER),"
                            + " Milena NOT_LEADER_OR_FOLLOWER",
                    ProducerConditions::followsMisroutedBatch),
            diverging(
                    "An idempotent producer's batch follows one that arrived before the broker led the partition (KAFKA-15591)",
                    "Produce /responses/partitionResponses/errorCode: NONE, Milena NOT_LEADER_OR_FOLLOWER",
                    ProducerConditions::skipsFirstBatch),
            harmless(
                    "An idempotent producer's batch follows one that arrived before the broker led the partition (KAFKA-15591)",
                    "Produce /responses/partitionResponses/errorCode: UNKNOWN_TOPIC_OR_PARTITION,"
                            + " Milena NOT_LEADER_OR_FOLLOWER",
                    ProducerConditions::followsMisroutedBatch),
            harmless(
                    "An idempotent producer skips sequence numbers just after a leader change",
                    "Produce /responses/partitionResponses/errorCode: OUT_OF_ORDER_SEQUENCE_NUMBER,"
                            + " Milena NOT_LEADER_OR_FOLLOWER",
                    ProducerConditions::followsLeaderChange),
            harmless(
                    "An idempotent producer skips sequence numbers just after a leader change",
                    "Produce /nodeEndpoints: Milena has more",
                    finding -> finding.milena().findValuesAsText("errorMessage")
                            .contains("an earlier batch may have gone to the previous leader")),
            diverging(
                    "A producer alternates between topic names and ids after it has skipped sequence numbers at a new leader",
                    "Produce /responses/partitionResponses/errorCode: NONE, Milena NOT_LEADER_OR_FOLLOWER",
                    ProducerConditions::followsGapWithOtherNaming),
            diverging(
                    "A producer has skipped sequence numbers at a new leader, which loses and regains the leadership within 30 s",
                    "Produce /responses/partitionResponses/errorCode: NONE, Milena NOT_LEADER_OR_FOLLOWER",
                    ProducerConditions::followsGapAtReturningLeader),
            harmless(
                    "A producer commits a transaction that was aborted, as after its timeout (KAFKA-20785)",
                    "EndTxn /errorCode: INVALID_TXN_STATE, Milena PRODUCER_FENCED",
                    ProducerConditions::commitsAbortedTransaction),
            diverging(
                    "InitProducerId names the previous epoch after the coordinator has moved (KAFKA-20357)",
                    "InitProducerId /errorCode: (PRODUCER_FENCED|INVALID_PRODUCER_EPOCH), Milena NONE",
                    ProducerConditions::retriesEpochBump),
            harmless(
                    "A streams member reports other tasks than its assignment (KAFKA-21255)",
                    "StreamsGroupHeartbeat /(active|standby|warmup)Tasks: null only in Kafka",
                    GroupConditions::repeatsAssignment),
            diverging(
                    "A static member of a consumer or streams group repeats its join",
                    "ConsumerGroupHeartbeat /errorCode: UNRELEASED_INSTANCE_ID, Milena (NONE|INVALID_REGULAR_EXPRESSION)",
                    finding -> GroupConditions.earlierInstanceIds(finding)
                            .anyMatch(finding.request().get("instanceId")::equals)),
            diverging(
                    "A member of a consumer or streams group joins again with another instance id",
                    "ConsumerGroupHeartbeat /errorCode: (NONE|UNRELEASED_INSTANCE_ID), Milena INVALID_REQUEST",
                    finding -> finding.request().path("instanceId").isTextual()
                            && GroupConditions.earlierInstanceIds(finding)
                                    .anyMatch(id -> !id.equals(finding.request().get("instanceId")))),
            diverging(
                    "JoinGroup names an unknown member of an empty consumer group",
                    "ConsumerGroupHeartbeat /(memberEpoch|errorCode: GROUP_ID_NOT_FOUND, Milena UNKNOWN_MEMBER_ID)"
                            + "|(ConsumerGroupDescribe /groups|DeleteGroups /results|OffsetDelete )/errorCode:"
                            + " GROUP_ID_NOT_FOUND, Milena NONE",
                    GroupConditions::isForgottenAfterRejectedJoin),
            diverging(
                    "JoinGroup names an unknown member of an empty consumer group",
                    "ListGroups /groups: Milena has more",
                    GroupConditions::listsForgottenGroup),
            harmless(
                    "AlterPartitionReassignments names no topic",
                    "AlterPartitionReassignments /allowReplicationFactorChange",
                    finding -> finding.request().get("topics").isEmpty()
                            && finding.mismatch().milena().equals(finding.request().get("allowReplicationFactorChange"))),
            harmless(
                    "A Metadata request has topics with and without an id",
                    "Metadata /topics: Milena has more",
                    finding -> finding.request().findValuesAsText("topicId").contains(Uuid.ZERO_UUID.toString())
                            && finding.exchange().odd
                            && finding.mismatch().kafka().isEmpty()));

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

    /** Only Apache Kafka has the key on the topic, and it was set before the topic's deletion. */
    private static boolean hasConfigOfDeletedTopic(Finding finding) {
        JsonNode topic = finding.mismatch().parent().parent().kafka().get("resourceName");
        JsonNode key = finding.theirEntry().get("name");
        boolean wasSet = false, wasDeleted = false;
        for (Exchange earlier : finding.history()) {
            if (earlier.followsRestart) break;
            String request = earlier.shownRequest.toString();
            wasSet |= request.contains(topic.toString()) && request.contains("\"name\":" + key);
            wasDeleted |= wasSet
                    && earlier.api == ApiKeys.DELETE_TOPICS
                    && stream(earlier.shownResponse.path("responses"))
                            .anyMatch(result -> Values.ok(result) && result.path("name").equals(topic));
        }
        return finding.exchange().followsRestart
                && wasDeleted
                && finding.theirEntry().get("configSource").asInt() == TOPIC_CONFIG_SOURCE
                && finding.ourEntry().get("configSource").asInt() != TOPIC_CONFIG_SOURCE;
    }

    /** Apache Kafka's response to a failed Metadata request does not describe the cluster. */
    private static boolean failsOnTopicWithoutNameOrId(Finding finding) {
        return errorCodes(finding.kafka()).contains("UNKNOWN_SERVER_ERROR")
                && stream(finding.request().path("topics")).anyMatch(topic -> topic.path("name").isNull()
                        && topic.path("topicId").asText().equals(Uuid.ZERO_UUID.toString()));
    }

    private static List<String> errorCodes(JsonNode response) {
        return response.findValuesAsText("errorCode");
    }

    /** The distinct results of the partitions, however the response groups them. */
    private static Set<String> partitionResults(JsonNode response) {
        return Stream.of("partitions", "resultsByPartition")
                .flatMap(field -> response.findParents(field).stream()
                        .flatMap(topic -> stream(topic.get(field)).map(result -> View.key(topic) + result)))
                .collect(Collectors.toSet());
    }

    /** Without an error or a status, a text may only be empty instead of null. */
    private static boolean describesError(Finding finding) {
        String field = finding.mismatch().path().replaceAll(".*/", "");
        return !finding.theirEntry().path(field.replace("Message", "Code")).asText().equals("NONE")
                || finding.mismatch().milena().asText("").isEmpty();
    }
}
