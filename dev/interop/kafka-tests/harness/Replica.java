package harness;

import java.io.File;
import java.util.List;
import java.util.Optional;
import java.util.Properties;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.metadata.PartitionRegistration;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.UnifiedLog;

/** Stands in for a Partition and its UnifiedLog, as far as the node's files, metadata and metrics show them. */
final class Replica extends StandIn {
    private final TopicPartition partition;
    private final boolean isFuture;

    Replica(Node node, TopicPartition partition, boolean isFuture) {
        super(node);
        this.partition = partition;
        this.isFuture = isFuture;
    }

    static List<File> segments(File directory) {
        File[] files = directory.listFiles((parent, name) -> name.endsWith(".log"));
        return files == null ? List.of() : Stream.of(files).sorted().toList();
    }

    PartitionRegistration registration() {
        return node.image().topics().getPartition(topicId().orElse(Uuid.ZERO_UUID), partition.partition());
    }

    private long metric(String name) {
        return node.metric(name, "topic=\"" + partition.topic() + "\"", "partition=\"" + partition.partition() + "\"");
    }

    public Optional<Uuid> topicId() {
        return Optional.ofNullable(node.image().topics().topicNameToIdView().get(partition.topic()));
    }

    public File dir() {
        String name = Pattern.quote(partition.toString()) + (isFuture ? "\\..*-future" : "");
        return new Logs(node).liveLogDirs().stream()
            .flatMap(logDir -> Stream.ofNullable(logDir.listFiles()).flatMap(Stream::of))
            .filter(directory -> directory.getName().matches(name))
            .findFirst()
            .orElse(null);
    }

    public String parentDir() {
        return dir().getParent();
    }

    public File parentDirFile() {
        return dir().getParentFile();
    }

    public TopicPartition topicPartition() {
        return partition;
    }

    public Optional<UnifiedLog> log() {
        return dir() == null ? Optional.empty() : Optional.of(as(UnifiedLog.class));
    }

    public StandIn localLogOrException() {
        return this;
    }

    public boolean isLeader() {
        return registration().leader == node.id();
    }

    public Optional<UnifiedLog> leaderLogIfLocal() {
        return isLeader() ? log() : Optional.empty();
    }

    public int getLeaderEpoch() {
        return registration().leaderEpoch;
    }

    public Optional<Integer> leaderReplicaIdOpt() {
        return Optional.of(registration().leader);
    }

    public Optional<Integer> leaderIdIfLocal() {
        return isLeader() ? leaderReplicaIdOpt() : Optional.empty();
    }

    public long logEndOffset() {
        return metric("kafka_log_log_logendoffset");
    }

    public long logStartOffset() {
        return metric("kafka_log_log_logstartoffset");
    }

    public long localLogStartOffset() {
        return Math.max(logStartOffset(), Long.parseLong(segments(dir()).get(0).getName().replace(".log", "")));
    }

    public long size() {
        return metric("kafka_log_log_size");
    }

    public int numberOfSegments() {
        return (int) metric("kafka_log_log_numlogsegments");
    }

    public long highWatermark() {
        if (!isLeader()) {
            throw node.lane.needs("the object UnifiedLog.highWatermark of a follower");
        }
        return metric("kafka_topic_partition_current_offset");
    }

    public LogConfig config() {
        ConfigResource topic = new ConfigResource(ConfigResource.Type.TOPIC, partition.topic());
        Properties overrides = node.image().configs().configProperties(topic);
        return LogConfig.fromProps(node.config.extractLogConfigMap(), overrides);
    }

    public boolean remoteLogEnabled() {
        return config().remoteStorageEnable();
    }
}
