package differential;

import static differential.Values.map;
import static org.apache.kafka.common.protocol.ApiKeys.FETCH;

import java.util.List;
import java.util.function.IntSupplier;
import java.util.stream.IntStream;
import org.apache.kafka.common.TopicPartition;

/** Rolls and compacts the segments of one topic. */
final class CompactionSteps extends Steps {
    static final int SMALL_SEGMENT_BYTES = 1_000, LARGE_SEGMENT_BYTES = 1_000_000;

    CompactionSteps(Session session) {
        super(session);
    }

    void rollByTime() {
        set(TOPIC, prefix + "a", "segment.ms=30000");
    }

    void compact() {
        compactInto(() -> pick(SMALL_SEGMENT_BYTES, LARGE_SEGMENT_BYTES));
    }

    /**
     * Enables compaction until it has removed a record of the last closed segment of each partition. The cleaner stops at an open
     * transaction, so these are aborted first.
     */
    void compactInto(IntSupplier segmentBytes) {
        new TransactionSteps(session).abortAll();
        List<Integer> indexes = IntStream.range(0, 3)
                .filter(index -> session.partitions.containsKey(new TopicPartition(prefix + "a", index)))
                .boxed()
                .toList();
        List<Long> duplicates = map(indexes, this::append);
        indexes.forEach(this::append);
        set(TOPIC, prefix + "a", "internal.segment.bytes=100");
        indexes.forEach(this::append);
        set(
                TOPIC,
                prefix + "a",
                "internal.segment.bytes=" + segmentBytes.getAsInt(),
                "cleanup.policy=compact",
                "min.cleanable.dirty.ratio=0");
        indexes.forEach(index -> awaitRemoval(index, duplicates.get(index)));
        set(TOPIC, prefix + "a", "cleanup.policy=delete", "min.cleanable.dirty.ratio=1");
    }

    private void awaitRemoval(int index, long offset) {
        Object position = topic(
                "", currentId(prefix + "a"), List.of(partition(index, "fetchOffset", offset, "partitionMaxBytes", 1)));
        session.until(
                "compaction",
                () -> session.ask(FETCH, "topics", List.of(position))
                                .findPath("base")
                                .asLong()
                        > offset);
    }

    /** Appends a record with a fixed key, and returns its offset. */
    private long append(int index) {
        return new ProduceSteps(session).appendRecord(new TopicPartition(prefix + "a", index), timestamp(), (byte) 9);
    }
}
