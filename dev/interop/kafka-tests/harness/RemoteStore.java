package harness;

import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.record.internal.MemoryRecords;

/** The directory that replaces the tests' remote storage plugin. */
public final class RemoteStore {
    private RemoteStore() {}

    static Path directory(Node node) {
        return Path.of(System.getProperty("java.io.tmpdir"), "store-" + node.shared.clusterId());
    }

    public static List<Object> records(TopicPartition partition) throws IOException {
        Map<Long, Object> byOffset = new TreeMap<>();
        File store = directory(Lane.current().nodes.get(0)).toFile();
        for (File topic : store.listFiles((parent, name) -> name.startsWith(partition.topic() + "-"))) {
            for (File segment : Replica.segments(new File(topic, Integer.toString(partition.partition())))) {
                ByteBuffer bytes = ByteBuffer.wrap(Files.readAllBytes(segment.toPath()));
                MemoryRecords.readableRecords(bytes).records().forEach(record -> byOffset.put(record.offset(), record));
            }
        }
        return new ArrayList<>(byOffset.values());
    }

    public static void awaitEmpty(TopicPartition partition) throws InterruptedException {
        Calls.await("an empty store for " + partition, () -> records(partition).isEmpty());
    }
}
