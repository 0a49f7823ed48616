package harness;

import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.metadata.MetadataRecordSerde;

/** Replays a node's metadata log with Apache Kafka's classes, up to the offset that the node has applied. */
final class MetadataReader {
    private final Node node;
    private final Map<File, Integer> bytesRead = new HashMap<>();
    private MetadataImage image = MetadataImage.EMPTY;

    MetadataReader(Node node) {
        this.node = node;
    }

    synchronized MetadataImage read() throws IOException {
        for (File segment : Replica.segments(new File(node.config.metadataLogDir(), "__cluster_metadata-0"))) {
            if (node.isReady && hasUnreadBytes(segment)) {
                MetadataImage previous = image;
                replay(segment, appliedOffset());
                updateDynamicConfig(previous);
            }
            if (hasUnreadBytes(segment)) {
                break;
            }
        }
        return image;
    }

    private boolean hasUnreadBytes(File segment) {
        return segment.length() > bytesRead.getOrDefault(segment, 0);
    }

    private long appliedOffset() {
        if (!node.ports.containsKey(Node.METRICS_PORT)) {
            return Long.MAX_VALUE;
        }
        return node.metric(node.isBroker()
            ? "kafka_server_brokermetadatametrics_last_applied_record_offset"
            : "kafka_controller_kafkacontroller_lastappliedrecordoffset");
    }

    private void replay(File segment, long appliedOffset) throws IOException {
        ByteBuffer bytes = ByteBuffer.wrap(Files.readAllBytes(segment.toPath()));
        bytes.position(bytesRead.getOrDefault(segment, 0));
        MetadataDelta delta = new MetadataDelta.Builder().setImage(image).build();
        long offset = image.offset();
        for (var batch : MemoryRecords.readableRecords(bytes.slice()).batches()) {
            if (batch.lastOffset() > appliedOffset) {
                break;
            }
            bytesRead.merge(segment, batch.sizeInBytes(), Integer::sum);
            offset = batch.lastOffset();
            if (!batch.isControlBatch()) {
                batch.forEach(record -> replayRecord(record.value(), delta));
            }
        }
        image = delta.apply(new MetadataProvenance(offset, 0, 0, true));
    }

    private static void replayRecord(ByteBuffer value, MetadataDelta delta) {
        var message = MetadataRecordSerde.INSTANCE.read(new ByteBufferAccessor(value), value.remaining()).message();
        if (!message.getClass().getName().endsWith("TransactionRecord")) {
            delta.replay(message);
        }
    }

    private void updateDynamicConfig(MetadataImage previous) {
        for (String name : List.of("", Integer.toString(node.id()))) {
            ConfigResource resource = new ConfigResource(ConfigResource.Type.BROKER, name);
            Properties current = image.configs().configProperties(resource);
            if (current.equals(previous.configs().configProperties(resource))) {
                continue;
            }
            if (name.isEmpty()) {
                node.config.dynamicConfig().updateDefaultConfig(current, false);
            } else {
                node.config.dynamicConfig().updateBrokerConfig(node.id(), current, false);
            }
        }
    }
}
