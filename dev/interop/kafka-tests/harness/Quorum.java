package harness;

import java.util.Collection;
import java.util.HashMap;
import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.raft.LeaderAndEpoch;
import org.apache.kafka.raft.LogOffsetMetadata;

/** Stands in for the controller, the metadata loader, and the Raft client with its log. */
final class Quorum extends StandIn {
    Quorum(Node node) {
        super(node);
    }

    public StandIn client() {
        return this;
    }

    public StandIn raftLog() {
        return this;
    }

    public long lastAppliedOffset() {
        return node.image().offset();
    }

    public LogOffsetMetadata endOffset() {
        return new LogOffsetMetadata(node.metric("kafka_server_raftmetrics_log_end_offset"));
    }

    public LeaderAndEpoch leaderAndEpoch() {
        int leader = (int) node.metric("kafka_server_raftmetrics_current_leader");
        return new LeaderAndEpoch(leader < 0 ? OptionalInt.empty() : OptionalInt.of(leader), curClaimEpoch());
    }

    public int curClaimEpoch() {
        return (int) node.metric("kafka_server_raftmetrics_current_epoch");
    }

    public boolean isActive() {
        return node.metric("kafka_controller_kafkacontroller_activecontrollercount") == 1;
    }

    public Future<?> waitForReadyBrokers(int count) throws InterruptedException {
        Calls.await(count + " brokers", () ->
            node.image().cluster().brokers().values().stream().filter(broker -> !broker.fenced()).count() >= count);
        return CompletableFuture.completedFuture(null);
    }

    public Future<?> findAllTopicIds(Object context) {
        return CompletableFuture.completedFuture(new HashMap<>(node.image().topics().topicNameToIdView()));
    }

    public Future<?> findTopicIds(Object context, Collection<String> names) {
        var topics = node.image().topics();
        return CompletableFuture.completedFuture(names.stream()
            .collect(Collectors.toMap(name -> name, name -> ResultOrError.of(topics.getTopic(name).id()))));
    }
}
