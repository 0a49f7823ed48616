package differential;

import static differential.Values.PAST_MS;
import static differential.Values.STARTED_MS;
import static differential.Values.map;
import static differential.Values.of;
import static differential.Values.ok;
import static org.apache.kafka.common.protocol.ApiKeys.FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.PRODUCE;

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.record.TimestampType;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.SimpleRecord;

/** Appends records, with and without a producer id. */
final class ProduceSteps extends Steps {
    /** The sender of the requests that show whether a batch rolled its segment although it was not appended. */
    static final String SEGMENT_PROBE = "probe";

    ProduceSteps(Session session) {
        super(session);
    }

    MemoryRecords batch(long producerId, int epoch, int sequence, boolean transactional) {
        var builder = MemoryRecords.builder(
                ByteBuffer.allocate(4096),
                (byte) 2,
                Compression.of(percent(70) ? "none" : pick("gzip", "snappy", "lz4", "zstd"))
                        .build(),
                TimestampType.CREATE_TIME,
                usually(0L, 5L),
                -1L,
                producerId,
                (short) epoch,
                sequence,
                transactional,
                false,
                -1);
        for (int count = between(1, 4); count > 0; count--) {
            builder.append(
                    (transactional ? !odd() : percent(97)) ? timestamp() : pick(-1L, STARTED_MS + 86_400_000),
                    percent(10) ? null : new byte[] {(byte) between(0, 3)},
                    percent(10) ? null : percent(5) ? new byte[400] : new byte[] {(byte) between(0, 255)});
        }
        return builder.build();
    }

    /** Returns whether the records were accepted. */
    boolean append(int version, String transactionalId, TopicPartition target, MemoryRecords records) {
        JsonNode response = call(
                PRODUCE,
                version,
                "transactionalId",
                transactionalId,
                "acks",
                usually(-1, 1, 2),
                "timeoutMs",
                3000,
                "topicData",
                List.of(topic(
                        target.topic(),
                        topicId(target.topic()),
                        List.of(partition(target.partition(), "records", records)))));
        long base = response.findPath("baseOffset").asLong(-1);
        boolean isAppended = base >= session.ends.getOrDefault(target, 0L);
        if (ok(response)) session.ends.merge(target, base + records.firstBatch().countOrNull(), Math::max);
        if (!isAppended && records.firstBatch().hasProducerId() && session.rollingTopics.contains(target.topic()))
            probeSegment(target);
        return ok(response);
    }

    /** Appends a record that rolls no segment, and fetches it with its predecessor. A fetch ends with its segment. */
    private void probeSegment(TopicPartition target) {
        String actor = session.actor;
        session.actor = SEGMENT_PROBE;
        long offset = appendRecord(target, PAST_MS, (byte) 8);
        Object position = partition(target.partition(), "fetchOffset", offset - 1, "partitionMaxBytes", 1 << 20);
        if (offset > 0) call(FETCH, 12, "topics", List.of(topic(target.topic(), null, List.of(position))));
        session.actor = actor;
    }

    /** Returns the offset of the record, or -1. */
    long appendRecord(TopicPartition target, long timestamp, byte key) {
        var records =
                MemoryRecords.withRecords(Compression.NONE, new SimpleRecord(timestamp, new byte[] {key}, new byte[1]));
        Object data = topic(target.topic(), null, List.of(partition(target.partition(), "records", records)));
        return call(PRODUCE, 11, "acks", -1, "timeoutMs", 3000, "topicData", List.of(data))
                .findPath("baseOffset")
                .asLong(-1);
    }

    void produce() {
        if (percent(80)) {
            append(version(PRODUCE), null, new TopicPartition(topic(), partition()), batch(-1, -1, -1, false));
            return;
        }
        callAny(
                PRODUCE,
                "acks",
                session.isReplicated() ? -1 : pick(1, -1),
                "timeoutMs",
                3000,
                "topicData",
                map(
                        names("a", pick("b", "c.d")),
                        name -> topic(
                                name,
                                topicId(name),
                                map(
                                        List.of(0, between(1, 3)),
                                        index -> partition(index, "records", batch(-1, -1, -1, false))))));
    }

    /** Sends the next batch, one with a wrong sequence or epoch, or an earlier one again. */
    void appendAs(Producer producer, int version, TopicPartition target) {
        int age = between(0, 6), next = producer.sequences.getOrDefault(target, 0);
        if (percent(15) && age < producer.sent.size()) {
            Map<String, Object> earlier = producer.sent.get(age);
            append(version, producer.transactionalId, (TopicPartition) earlier.get("target"), (MemoryRecords)
                    earlier.get("records"));
            return;
        }
        int sequence = usually(percent(88) ? next : pick(0, next + 2 & Integer.MAX_VALUE), Integer.MAX_VALUE - 1);
        MemoryRecords records = batch(
                producer.id, Math.max(0, stale(producer.epoch)), sequence, (producer.transactionalId != null) != odd());
        producer.sent.add(0, of("target", target, "records", records));
        if (append(version, producer.transactionalId, target, records)) {
            producer.sequences.put(target, records.firstBatch().lastSequence() + 1 & Integer.MAX_VALUE);
        }
    }

    void produceIdempotent() {
        Producer producer = producer(between(3, 4));
        if (percent(8)) {
            producer.epoch++;
            producer.sequences.clear();
        }
        appendAs(producer, version(PRODUCE), new TopicPartition(topic(), partition()));
    }
    /** Producers 0 and 2 fence each other. Producers 3 and 4 are only idempotent. */
    Producer producer(int index) {
        session.actor = "p" + index;
        return session.producers.computeIfAbsent(index, unused -> {
            var producer = new Producer();
            producer.transactionalId = index > 2 ? null : prefix + (index == 1 ? "y" : "x");
            producer.id = 900_000_000 + index;
            session.view.alias("invented", Long.toString(producer.id));
            return producer;
        });
    }
}
