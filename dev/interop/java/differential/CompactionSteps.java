package differential;

import static org.apache.kafka.common.protocol.ApiKeys.FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.PRODUCE;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.SimpleRecord;

/** Rolls and compacts the segments of one partition. */
final class CompactionSteps extends Steps {

CompactionSteps(Session session) { super(session); }

void rollByTime() { set(TOPIC, prefix + "a", "segment.ms=30000"); }

/**
 * Enables compaction until it has removed a record of the last closed segment. The cleaner stops at an open
 * transaction, so these are aborted first.
 */
void compact() {
new TransactionSteps(session).abortAll();
long duplicate = append();
append();
set(TOPIC, prefix + "a", "internal.segment.bytes=100");
append();
set(TOPIC, prefix + "a", "internal.segment.bytes=" + pick(1_000, 1_000_000), "cleanup.policy=compact", "min.cleanable.dirty.ratio=0");
session.until("compaction", () -> {
Object position = partition(0, "fetchOffset", duplicate, "partitionMaxBytes", 1);
JsonNode response = session.ask(FETCH, "topics", List.of(topic("", currentId(prefix + "a"), List.of(position))));
return response.findPath("base").asLong() > duplicate;
});
set(TOPIC, prefix + "a", "cleanup.policy=delete", "min.cleanable.dirty.ratio=1");
}

/** Appends a record with a fixed key, and returns its offset. */
private long append() {
var records = MemoryRecords.withRecords(Compression.NONE, new SimpleRecord(timestamp(), new byte[] {9}, new byte[1]));
return call(PRODUCE, 11, "acks", -1, "timeoutMs", 3000, "topicData", List.of(topic(prefix + "a", null, List.of(partition(0, "records", records))))).findPath("baseOffset").asLong(-1);
}
}
