package harness;

import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import kafka.cluster.Partition;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.server.common.KRaftVersion;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.ProducerStateManagerConfig;
import org.apache.kafka.storage.internals.log.UnifiedLog;

/** Stands in for the replica manager, the log manager and the log cleaner. */
final class Logs extends StandIn {
    Logs(Node node) {
        super(node);
    }

    public StandIn logManager() {
        return this;
    }

    public StandIn cleaner() {
        return this;
    }

    public int localBrokerId() {
        return node.id();
    }

    public KafkaConfig config() {
        node.image();
        return node.config;
    }

    /** Tests keep the cache while they wait for a change, so each call of it reads the current metadata. */
    public KRaftMetadataCache metadataCache() {
        KRaftMetadataCache cache = new KRaftMetadataCache(node.id(), () -> KRaftVersion.KRAFT_VERSION_0);
        return Proxies.create(KRaftMetadataCache.class, (self, method, inherited, arguments) -> {
            cache.setImage(node.image());
            return method.invoke(cache, arguments);
        });
    }

    public List<File> liveLogDirs() {
        return node.config.logDirs().stream().map(path -> new File(path).getAbsoluteFile()).toList();
    }

    public Optional<UnifiedLog> getLog(TopicPartition partition, boolean isFuture) {
        return new Replica(node, partition, isFuture).log();
    }

    public Optional<UnifiedLog> getLog(TopicPartition partition) {
        return getLog(partition, false);
    }

    public Optional<UnifiedLog> localLog(TopicPartition partition) {
        return getLog(partition);
    }

    public UnifiedLog localLogOrException(TopicPartition partition) {
        return getLog(partition).orElseThrow();
    }

    public Optional<Partition> onlinePartition(TopicPartition partition) {
        Replica replica = new Replica(node, partition, false);
        boolean isOnline = node.isReady && replica.dir() != null && replica.registration() != null;
        return isOnline ? Optional.of(replica.as(Partition.class)) : Optional.empty();
    }

    public Partition getPartitionOrException(TopicPartition partition) {
        return onlinePartition(partition).orElseThrow();
    }

    public ProducerStateManagerConfig producerStateManagerConfig() {
        return new ProducerStateManagerConfig(config().getInt("producer.id.expiration.ms"), true);
    }

    public LogConfig currentDefaultConfig() {
        return new LogConfig(config().extractLogConfigMap());
    }

    public boolean awaitCleaned(TopicPartition partition, long offset, long timeoutMs) throws InterruptedException {
        Path file = Path.of(new Replica(node, partition, false).parentDir(), "cleaner-offset-checkpoint");
        String prefix = partition.topic() + " " + partition.partition() + " ";
        Calls.await("compaction", () -> Files.exists(file) && Files.readAllLines(file).stream()
            .anyMatch(line -> line.startsWith(prefix) && Long.parseLong(line.substring(prefix.length())) >= offset));
        return true;
    }
}
