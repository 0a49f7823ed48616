package differential;

import static differential.Values.ok;
import static differential.Values.stream;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_RECORDS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_TOPICS;
import static org.apache.kafka.common.protocol.ApiKeys.FETCH;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Set;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.common.Uuid;

/** The conditions of the {@link KnownDifferences} in fetches and offset lookups. */
final class ReadConditions {
    private ReadConditions() {}

    static boolean followsDeletionOfTopic(Finding finding) {
        return finding.request().path("sessionEpoch").asInt() > 0
                && finding.earlier(DELETE_TOPICS)
                        .flatMap(deletion -> stream(deletion.shownResponse.path("responses")))
                        .anyMatch(result -> ok(result) && PartitionEntry.topic(result, "").equals(finding.topic()));
    }

    /** The order of a session decides only which partition may exceed its limit with one batch. */
    static boolean differsOnlyInLimitedPartitions(Finding finding) {
        int id = finding.request().path("sessionId").asInt();
        List<Exchange> fetches = finding.history().stream()
                .filter(earlier -> id != 0 && earlier.response.path("sessionId").asInt() == id)
                .toList();
        Set<String> limited = fetches.stream()
                .flatMap(fetch -> PartitionEntry.all(fetch.shownRequest))
                .filter(entry -> entry.fields().get("partitionMaxBytes").asInt() < 1 << 20)
                .map(PartitionEntry::partition)
                .collect(Collectors.toSet());
        Function<JsonNode, List<PartitionEntry>> others = response -> PartitionEntry.all(response)
                .filter(entry -> !limited.contains(entry.partition()))
                .toList();
        return fetches.size() > 1
                && fetches.get(0).response.findValues("records").stream().anyMatch(records -> !records.isEmpty())
                && others.apply(finding.kafka()).equals(others.apply(finding.milena()));
    }

    static boolean sessionHasTopicWithoutId(Finding finding) {
        int id = finding.request().path("sessionId").asInt();
        return id != 0
                && finding.follows(earlier -> earlier.api == FETCH
                        && earlier.odd
                        && earlier.response.path("sessionId").asInt() == id
                        && earlier.request.findValuesAsText("topicId").contains(Uuid.ZERO_UUID.toString()));
    }

    static boolean hasOtherOwner(Finding finding) {
        int id = finding.request().path("sessionId").asInt();
        return id != 0
                && finding.earlier(FETCH)
                        .filter(fetch -> fetch.response.path("sessionId").asInt() == id)
                        .limit(1)
                        .anyMatch(opening -> opening.isFromGuest() != finding.exchange().isFromGuest());
    }

    /** Milena returns the log start offset as the last stable offset, and Apache Kafka a lower one. */
    static boolean isBelowLogStart(Finding finding) {
        boolean isLastStable = finding.exchange().api == FETCH
                || finding.request().path("isolationLevel").asInt() == 1 && requestedTimes(finding).contains("-1");
        return isLastStable
                && finding.theirs() >= 0
                && finding.theirs() < finding.ours()
                && finding.ours() == finding.logStart(finding.partition());
    }

    /** One response only ends earlier, and a probe has found that Apache Kafka rolled a segment of that partition. */
    static boolean followsRollWithoutAppend(Finding finding) {
        return (finding.mismatch().kafka().isEmpty() || finding.mismatch().milena().isEmpty())
                && finding.history().stream()
                        .filter(probe -> probe.api == FETCH && probe.sender.equals(ProduceSteps.SEGMENT_PROBE))
                        .filter(probe -> PartitionEntry.of(probe.shownRequest, finding.partition()).findAny().isPresent())
                        .anyMatch(probe -> probe.response.findValues("base").size() == 1
                                && probe.response.findPath("base").asLong()
                                        <= probe.request.findPath("fetchOffset").asLong());
    }

    /** Both responses have batches, the longer one begins with the shorter one, and the reader may see all of them. */
    static boolean oneEndsEarlier(Finding finding) {
        JsonNode theirs = finding.theirEntry().get("records"), ours = finding.ourEntry().get("records");
        int common = Math.min(theirs.size(), ours.size());
        String limit = finding.request().get("isolationLevel").asInt() == 1 ? "lastStableOffset" : "highWatermark";
        return common > 0
                && IntStream.range(0, common).allMatch(index -> theirs.get(index).equals(ours.get(index)))
                && stream(ours).allMatch(batch -> batch.get("last").asLong() < finding.theirEntry().get(limit).asLong());
    }

    /** Deleted records change the boundaries of merged segments only if the size of a segment limits the merge. */
    static boolean isCompactedAfterDeletion(Finding finding) {
        return finding.since(exchange -> deletesRecords(exchange, finding.partition()))
                .configs(finding.topic(), "internal.segment.bytes")
                .anyMatch(Integer.toString(CompactionSteps.SMALL_SEGMENT_BYTES)::equals);
    }

    private static boolean deletesRecords(Exchange exchange, String partition) {
        return exchange.api == DELETE_RECORDS
                && PartitionEntry.of(exchange.shownResponse, partition)
                        .anyMatch(result -> ok(result) && result.get("lowWatermark").asLong() > 0);
    }

    /** Both brokers list aborted transactions up to the segment's end. Those after the last record have no effect. */
    static boolean addsOnlyLaterTransactions(Finding finding) {
        return stream(finding.mismatch().milena())
                .allMatch(aborted -> stream(finding.ourEntry().get("records"))
                        .allMatch(batch -> batch.get("last").asLong() < aborted.get("firstOffset").asLong()));
    }

    /** Each additional transaction began before the log start, and the response has nothing of it but its marker. */
    static boolean differsOnlyInDeletedTransactions(Finding finding) {
        long logStart = finding.logStart(finding.partition());
        return mayBeCompacted(finding)
                && Stream.concat(stream(finding.mismatch().kafka()), stream(finding.mismatch().milena()))
                        .allMatch(aborted -> aborted.get("firstOffset").asLong() < logStart
                                && hidesNoRecord(aborted, finding.ourEntry().get("records")));
    }

    private static boolean hidesNoRecord(JsonNode aborted, JsonNode batches) {
        return stream(batches)
                .filter(batch -> batch.get("producerId").equals(aborted.get("producerId")))
                .limit(1)
                .allMatch(batch -> batch.get("control").asBoolean());
    }

    private static boolean mayBeCompacted(Finding finding) {
        return finding.configs(finding.topic(), "min.cleanable.dirty.ratio").findAny().isPresent();
    }

    /** Milena returns all that Apache Kafka does, and further batches of a topic that the broker compresses. */
    static boolean fitsMoreWithZstd(Finding finding) {
        return finding.mismatch().kafka().isEmpty()
                && finding.mismatch().milena().findValuesAsText("codec").contains("zstd")
                && stream(finding.milena().get("responses"))
                        .flatMap(partition -> finding.configs(PartitionEntry.topic(partition, ""), "compression.type"))
                        .anyMatch("zstd"::equals);
    }

    static boolean missesRecord(Finding finding) {
        long logStart = finding.logStart(finding.partition());
        return finding.theirEntry().get("offset").asLong() == -1
                && finding.ourEntry().get("offset").asLong() >= logStart
                && requestedTimes(finding).stream().anyMatch(time -> !time.startsWith("-") || time.equals("-3"))
                && (logStart > 0 || mayBeCompacted(finding));
    }

    /** Milena has found a record, and one of the two offsets precedes the log start offset. */
    static boolean namesDeletedRecord(Finding finding) {
        long logStart = finding.logStart(finding.partition());
        return requestedTimes(finding).contains("-3")
                && finding.ourEntry().get("timestamp").isTextual()
                && Stream.of(finding.theirEntry(), finding.ourEntry())
                        .map(result -> result.get("offset").asLong())
                        .anyMatch(offset -> 0 <= offset && offset < logStart);
    }

    /** Only a consumer's lookup ends before the log does. */
    static boolean findsReadableMaximum(Finding finding) {
        return requestedTimes(finding).contains("-3")
                && finding.request().get("replicaId").asInt() == -1
                && ok(finding.theirEntry())
                && finding.theirEntry().get("offset").asLong() == -1
                && finding.ourEntry().get("offset").asLong() >= 0;
    }

    private static List<String> requestedTimes(Finding finding) {
        return PartitionEntry.of(finding.exchange().shownRequest, finding.partition())
                .map(lookup -> lookup.get("timestamp").asText())
                .toList();
    }
}
