package differential;

import static differential.Values.ok;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_PARTITION_REASSIGNMENTS;
import static org.apache.kafka.common.protocol.ApiKeys.END_TXN;
import static org.apache.kafka.common.protocol.ApiKeys.INIT_PRODUCER_ID;
import static org.apache.kafka.common.protocol.ApiKeys.PRODUCE;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.stream.Stream;

/** The conditions of the {@link KnownDifferences} in producers and transactions. */
final class ProducerConditions {
    private ProducerConditions() {}

    /** The abort was the producer's own, or that of a later InitProducerId. */
    static boolean commitsAbortedTransaction(Finding finding) {
        JsonNode commit = finding.request();
        return finding.exchange().version >= 5
                && commit.get("committed").asBoolean()
                && finding.follows(earlier -> earlier.request.path("transactionalId").equals(commit.get("transactionalId"))
                        && (earlier.api == INIT_PRODUCER_ID && earlier.errors().contains("CONCURRENT_TRANSACTIONS")
                                || !earlier.request.path("committed").asBoolean(true)
                                        && ok(earlier.response)
                                        && earlier.request.get("producerEpoch").asInt() >= commit.get("producerEpoch").asInt()));
    }

    /** Apache Kafka has already given the next epoch to a request with this one, so Milena's response is a repetition. */
    static boolean retriesEpochBump(Finding finding) {
        JsonNode retry = finding.request();
        return finding.milena().get("producerEpoch").asInt() == retry.get("producerEpoch").asInt() + 1
                && finding.follows(earlier -> (earlier.api == INIT_PRODUCER_ID || earlier.api == END_TXN)
                        && Stream.of("transactionalId", "producerId", "producerEpoch")
                                .allMatch(field -> earlier.request.path(field).equals(retry.get(field))));
    }

    static boolean followsMisroutedBatch(Finding finding) {
        return producerBatches(finding)
                .filter(earlier -> precedes(batch(earlier), batch(finding.exchange())))
                .flatMap(earlier -> earlier.errors().stream())
                .anyMatch(List.of("UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_TOPIC_ID", "NOT_LEADER_OR_FOLLOWER")::contains);
    }

    /** Apache Kafka has stored the batch as its producer's first one in the partition. */
    static boolean skipsFirstBatch(Finding finding) {
        return batch(finding.exchange()).path("sequence").asInt() > 0
                && !isTransactional(finding.exchange())
                && (finding.exchange().response.findPath("baseOffset").asLong(-1) == 0
                        || lowerBatches(finding).noneMatch(it -> it.errors().isEmpty()));
    }

    /** The tester moves a leader only with a reassignment. */
    static boolean followsLeaderChange(Finding finding) {
        return batch(finding.exchange()).path("sequence").asInt() > 0
                && finding.earlier(ALTER_PARTITION_REASSIGNMENTS)
                        .flatMap(move -> PartitionEntry.of(move.shownResponse, finding.partition()))
                        .anyMatch(Values::ok);
    }

    /** A batch that named the topic like this one was out of order, and all batches since then named it the other way. */
    static boolean followsGapWithOtherNaming(Finding finding) {
        return followsUnresolvedGap(finding, ProducerConditions::hasTopicId);
    }

    /** The last batch to this broker was out of order, and all batches since then went to other brokers. */
    static boolean followsGapAtReturningLeader(Finding finding) {
        return followsUnresolvedGap(finding, produce -> produce.sender);
    }

    /** A broker forgets a rejected batch when the next one arrives by the same route, and none has. */
    private static boolean followsUnresolvedGap(Finding finding, Function<Exchange, Object> route) {
        List<Exchange> earlier = lowerBatches(finding).toList();
        int last = earlier.stream().map(route).toList().lastIndexOf(route.apply(finding.exchange()));
        return followsLeaderChange(finding)
                && last >= 0
                && last < earlier.size() - 1
                && earlier.get(last).errors().contains("OUT_OF_ORDER_SEQUENCE_NUMBER");
    }

    /** The rejected batch has a lower sequence number, and a higher epoch, a wrong sequence, or one that the log has. */
    static boolean followsUnrelatedBatch(Finding finding) {
        JsonNode batch = batch(finding.exchange());
        return lowerBatches(finding)
                        .anyMatch(earlier -> !ok(earlier.response)
                                && isTransactional(earlier)
                                && (!isTransactional(finding.exchange())
                                        || batch(earlier).path("epoch").asInt() > batch.get("epoch").asInt()
                                        || earlier.errors().contains("OUT_OF_ORDER_SEQUENCE_NUMBER")))
                || sincePredecessor(finding).anyMatch(earlier -> !ok(earlier.response));
    }

    static boolean repeatsStoredBatch(Finding finding) {
        JsonNode batch = batch(finding.exchange());
        return producerBatches(finding)
                .filter(earlier -> earlier != finding.exchange() && ok(earlier.response))
                .filter(earlier -> earlier.response.findPath("baseOffset").equals(finding.ourEntry().get("baseOffset")))
                .anyMatch(earlier -> Stream.of("epoch", "sequence", "last")
                        .allMatch(field -> batch(earlier).path(field).equals(batch.get(field))));
    }

    static boolean followsDuplicate(Finding finding) {
        return sincePredecessor(finding).anyMatch(earlier -> ok(earlier.response));
    }

    static boolean followsOlderProtocol(Finding finding) {
        return bumpsEpoch(finding.exchange()) && followsOtherProtocol(finding);
    }

    /** Both brokers check the sequence against a batch in the log, and against a rejected one of the same epoch. */
    static boolean followsNewerProtocol(Finding finding) {
        JsonNode epoch = batch(finding.exchange()).get("epoch");
        return !bumpsEpoch(finding.exchange())
                && followsOtherProtocol(finding)
                && producerBatches(finding).noneMatch(earlier -> ok(earlier.response))
                && lowerBatches(finding).noneMatch(earlier -> batch(earlier).get("epoch").equals(epoch));
    }

    /** Apache Kafka keeps the `transaction.version` of a rejected batch for the producer's later epochs. */
    private static boolean followsOtherProtocol(Finding finding) {
        JsonNode batch = batch(finding.exchange());
        return isTransactional(finding.exchange())
                && batch.get("sequence").asInt() > 0
                && producerBatches(finding)
                        .anyMatch(earlier -> bumpsEpoch(earlier) != bumpsEpoch(finding.exchange())
                                && isTransactional(earlier)
                                && !ok(earlier.response)
                                && batch(earlier).get("epoch").asInt() < batch.get("epoch").asInt());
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
                .filter(ProducerConditions::isTransactional);
    }

    /** The earlier requests of this batch's producer and partition with a lower sequence. */
    private static Stream<Exchange> lowerBatches(Finding finding) {
        int sequence = batch(finding.exchange()).path("sequence").asInt();
        return producerBatches(finding)
                .filter(earlier -> batch(earlier).get("sequence").asInt() < sequence);
    }

    /** Sequence numbers wrap around, so the nearer direction applies. */
    private static boolean precedes(JsonNode earlier, JsonNode later) {
        int distance = (later.path("sequence").asInt() - earlier.get("sequence").asInt()) & Integer.MAX_VALUE;
        return 0 < distance && distance <= Integer.MAX_VALUE / 2;
    }

    private static Stream<Exchange> producerBatches(Finding finding) {
        return finding.history().stream()
                .filter(earlier -> earlier.api == PRODUCE
                        && PartitionEntry.of(earlier.shownRequest, finding.partition()).findAny().isPresent()
                        && batch(earlier).path("producerId").equals(batch(finding.exchange()).get("producerId")));
    }

    /** Produce implies `transaction.version` 2 from version 12 on. */
    private static boolean bumpsEpoch(Exchange produce) {
        return produce.version >= 12;
    }

    private static boolean hasTopicId(Exchange produce) {
        return produce.version >= 13;
    }

    private static boolean isTransactional(Exchange produce) {
        return batch(produce).path("transactional").asBoolean();
    }

    private static JsonNode batch(Exchange produce) {
        return produce.request.findPath("records").path(0);
    }
}
