package differential;

import static differential.Values.ok;
import static differential.Values.stream;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_SHARE_GROUP_OFFSETS;
import static org.apache.kafka.common.protocol.ApiKeys.CREATE_PARTITIONS;
import static org.apache.kafka.common.protocol.ApiKeys.CREATE_TOPICS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_GROUPS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_SHARE_GROUP_OFFSETS;
import static org.apache.kafka.common.protocol.ApiKeys.SHARE_FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.SHARE_GROUP_HEARTBEAT;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Set;
import java.util.stream.LongStream;
import java.util.stream.Stream;

/** The conditions of the {@link KnownDifferences} in share groups. */
final class ShareConditions {
    private static final String DELIVERY_LIMIT = "share.delivery.count.limit";
    private static final int DEFAULT_DELIVERY_LIMIT = 5;

    private ShareConditions() {}

    /** Since the member's previous heartbeat, a subscription, a topic or the group's offsets may have changed. */
    static boolean mayInitializePartitions(Finding finding) {
        var changes = Set.of(CREATE_TOPICS, CREATE_PARTITIONS, ALTER_SHARE_GROUP_OFFSETS, DELETE_SHARE_GROUP_OFFSETS);
        int previous = finding.inGroup(SHARE_GROUP_HEARTBEAT)
                .filter(other -> other != finding.exchange() && other.sender.equals(finding.exchange().sender) && ok(other.response))
                .mapToInt(finding.history()::indexOf)
                .max()
                .orElse(-1);
        return finding.history().stream()
                .skip(previous + 1)
                .anyMatch(later -> changes.contains(later.api) || later.request.hasNonNull("subscribedTopicNames"));
    }

    /** Milena delivers records too, and lacks only some that are delivered for at least the third time. */
    static boolean isolatesSooner(Finding finding) {
        return finding.mismatch().milena().isEmpty()
                && finding.milena().findValues("acquiredRecords").stream().anyMatch(records -> !records.isEmpty())
                && stream(finding.mismatch().kafka())
                        .allMatch(delivery -> delivery.asText().matches("\\d+x([3-9]|\\d\\d)"));
    }

    /** Apache Kafka delivers records too, and lacks only some that directly precede an isolated record. */
    static boolean deliversUpToIsolatedRecord(Finding finding) {
        long last = stream(finding.mismatch().milena())
                .mapToLong(delivery -> Long.parseLong(delivery.asText().split("x")[0]))
                .max()
                .orElseThrow();
        return finding.mismatch().kafka().isEmpty()
                && !ShareSteps.acquiredRanges(finding.exchange().response).isEmpty()
                && deliveries(finding, last) > 0
                && deliveries(finding, last + 1) > deliveries(finding, last)
                && deliveries(finding, last + 1) >= isolatedFrom(finding);
    }

    /** After a restart, Apache Kafka halves only what is left of the batch. Milena delivers at most half of all of it. */
    static boolean deliversHalfOfBatch(Finding finding) {
        JsonNode batches = finding.ourEntry().get("acquiredBatches");
        JsonNode acquired = finding.ourEntry().get("acquiredRecords");
        if (!finding.exchange().followsRestart || batches.size() != 1) return false;
        long size = batches.get(0).get("last").asLong() - batches.get(0).get("base").asLong() + 1;
        return finding.mismatch().kafka().isEmpty()
                && !finding.theirEntry().get("acquiredRecords").isEmpty()
                && acquired.size() <= size / 2
                && stream(acquired).allMatch(delivery -> Integer.parseInt(delivery.asText().split("x")[1]) > isolatedFrom(finding));
    }

    /** The deliveries after which a record is isolated: half of the group's limit, rounded up, and at least two. */
    private static int isolatedFrom(Finding finding) {
        int limit = finding.configs(finding.group().asText(), DELIVERY_LIMIT)
                .filter(value -> value.matches("\\d{1,2}"))
                .mapToInt(Integer::parseInt)
                .reduce(DEFAULT_DELIVERY_LIMIT, (older, newer) -> newer);
        return Math.max(2, (limit + 1) / 2);
    }

    static boolean acknowledgesAcrossDeliveries(Finding finding) {
        return finding.milena().toString().contains("INVALID_RECORD_STATE")
                && finding.request().findPath("firstOffset").asLong() < finding.request().findPath("lastOffset").asLong();
    }

    /** Each offset that only Milena has passed was deleted, acknowledged, or delivered as often as the limit allows. */
    static boolean advancesStartOffset(Finding finding) {
        long theirs = finding.theirEntry().get("startOffset").asLong();
        long ours = finding.ourEntry().get("startOffset").asLong();
        List<String> limit = finding.configs(finding.group().asText(), DELIVERY_LIMIT).toList();
        return theirs < ours
                && finding.inGroup(SHARE_FETCH).findAny().isPresent()
                && LongStream.range(Math.max(theirs, finding.logStart(finding.partition())), ours)
                        .allMatch(offset -> limit.contains(Integer.toString(deliveries(finding, offset)))
                                || finding.follows(earlier -> acknowledges(earlier, offset)));
    }

    /** The lag is lower by at most the records that only Milena has passed. */
    static boolean lowersLag(Finding finding) {
        long passed = finding.ourEntry().get("startOffset").asLong() - finding.theirEntry().get("startOffset").asLong();
        return advancesStartOffset(finding)
                && Math.max(0, finding.theirs() - passed) <= finding.ours()
                && finding.ours() < finding.theirs();
    }

    /** Apache Kafka notices a deletion when it reads a deleted record: at once, or after that record's release. */
    static boolean isFirstFetchAfterDeletion(Finding finding) {
        long logStart = finding.logStart(requestedPartition(finding));
        boolean isPending = false;
        for (Exchange earlier : finding.history()) {
            isPending |= PartitionEntry.of(earlier.shownResponse, requestedPartition(finding))
                    .anyMatch(result -> result.path("lowWatermark").asLong() > 0);
            isPending |= logStart > 0 && mayReleaseBelow(earlier, logStart);
            if (!ShareSteps.acquiredRanges(earlier.response).isEmpty()) isPending = false;
        }
        return isPending && ShareSteps.acquiredRanges(finding.kafka()).isEmpty() && ok(finding.milena());
    }

    /** A session releases its records when it ends, and the next one opens with epoch 0. */
    private static boolean mayReleaseBelow(Exchange exchange, long offset) {
        return exchange.request.path("shareSessionEpoch").asInt(1) <= 0
                || stream(exchange.request.findPath("acknowledgementBatches"))
                        .filter(range -> range.get("firstOffset").asLong() < offset)
                        .flatMap(range -> stream(range.get("acknowledgeTypes")))
                        .anyMatch(type -> type.asInt() == SceneSteps.RELEASE);
    }

    /**
     * The range begins with a deleted record, or with one of the acknowledged records that directly follow those. Milena
     * ignores them, because they precede its start offset.
     */
    static boolean acknowledgesBeforeStartOffset(Finding finding) {
        long logStart = finding.logStart(requestedPartition(finding));
        long first = finding.request().findPath("firstOffset").asLong();
        return logStart > 0
                && finding.exchange().errors().equals(List.of("INVALID_RECORD_STATE"))
                && acknowledges(finding.exchange(), first)
                && LongStream.rangeClosed(logStart, first)
                        .allMatch(offset -> finding.follows(
                                earlier -> earlier.errors().isEmpty() && acknowledges(earlier, offset)));
    }

    static boolean acknowledges(Exchange exchange, long offset) {
        return stream(exchange.request.findPath("acknowledgementBatches"))
                .anyMatch(range -> range.get("firstOffset").asLong() <= offset
                        && offset <= range.get("lastOffset").asLong());
    }

    /** The highest delivery count of an offset, or 0. */
    private static int deliveries(Finding finding, long offset) {
        return finding.earlier(SHARE_FETCH)
                .flatMap(fetch -> ShareSteps.acquiredRanges(fetch.response).stream())
                .filter(range -> range.get("firstOffset").asLong() <= offset && offset <= range.get("lastOffset").asLong())
                .mapToInt(range -> range.get("deliveryCount").asInt())
                .max()
                .orElse(0);
    }

    /** A share request of the tester has one partition. */
    private static String requestedPartition(Finding finding) {
        return PartitionEntry.all(finding.exchange().shownRequest).findFirst().orElseThrow().partition();
    }

    /** The tester's group has state only for partition 0. */
    static boolean lacksOnlyPartitionsWithoutState(Finding finding) {
        return finding.mismatch().milena().isEmpty()
                && stream(finding.mismatch().kafka())
                        .allMatch(part -> part.get("errorCode").asText().equals("UNKNOWN_SERVER_ERROR")
                                && part.get("partitionIndex").asInt() != 0);
    }

    static boolean followsResetOfMissingPartitions(Finding finding) {
        return finding.ours() == -1
                && finding.theirEntry().get("startOffset").asLong() == 0
                && failedResets(finding).anyMatch(topic -> PartitionEntry.topic(topic, "").equals(finding.topic()));
    }

    /** The topics of which a reset of the group's offsets has changed no partition. */
    static Stream<JsonNode> failedResets(Finding finding) {
        return finding.inGroup(ALTER_SHARE_GROUP_OFFSETS)
                .flatMap(reset -> stream(reset.shownResponse.path("responses")))
                .filter(topic -> !topic.findValuesAsText("errorCode").contains("NONE"));
    }

    static boolean lacksGroupOfFailedReset(Finding finding) {
        return isCreatedByFailedReset(finding, finding.group());
    }

    static boolean listsGroupOfFailedReset(Finding finding) {
        return finding.mismatch().milena().isEmpty()
                && stream(finding.mismatch().kafka()).allMatch(group -> isCreatedByFailedReset(finding, group.get("groupId")));
    }

    /** Since the group was last deleted, a reset has failed for all partitions, and nothing else has created it. */
    private static boolean isCreatedByFailedReset(Finding finding, JsonNode group) {
        boolean hasFailedReset = false, exists = false;
        for (Exchange earlier : finding.history().subList(0, finding.history().size() - 1)) {
            JsonNode response = earlier.shownResponse;
            if (earlier.api == DELETE_GROUPS
                    && stream(response.path("results")).anyMatch(result -> result.get("groupId").equals(group) && ok(result)))
                hasFailedReset = exists = false;
            if (!earlier.shownRequest.path("groupId").equals(group)) continue;
            if (earlier.api == ALTER_SHARE_GROUP_OFFSETS && response.get("errorCode").asText().equals("NONE")) {
                hasFailedReset = true;
                exists |= PartitionEntry.all(response).anyMatch(result -> ok(result.fields()));
            }
            exists |= earlier.api == SHARE_GROUP_HEARTBEAT && ok(response);
        }
        return hasFailedReset && !exists;
    }
}
