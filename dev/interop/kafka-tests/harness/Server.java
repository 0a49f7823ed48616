package harness;

import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import kafka.server.KafkaConfig;
import kafka.server.SharedServer;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.scram.internals.ScramMechanism;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.authorizer.Authorizer;

/** Stands in for a BrokerServer, a ControllerServer or a SharedServer, and for their small components. */
public final class Server extends StandIn {
    private final Object original;

    private Server(Node node, Object original) {
        super(node);
        this.original = original;
    }

    public static Object dispatch(Object server, SharedServer shared, String name, Object[] arguments, Class<?> type)
            throws Throwable {
        return new Server(Node.of(shared), server).call(server.getClass(), name, arguments, type);
    }

    /** Saves the time of the controlled shutdowns at the end of a test. */
    public static void killAll(Map<Integer, BrokerServer> brokers, Map<Integer, ControllerServer> controllers) {
        brokers.values().forEach(broker -> Node.of(broker.sharedServer()).kill());
        controllers.values().forEach(controller -> Node.of(controller.sharedServer()).kill());
    }

    public void startup() throws Exception {
        node.start();
        if (original instanceof ControllerServer controller) {
            controller.socketServerFirstBoundPortFuture().complete(node.port(node.controllerListener()));
        }
    }

    public void shutdown() throws InterruptedException {
        if (node.isReady && node.isBroker() && node.isController()) {
            node.lane.needs("one role of a combined node to stop");
        }
        node.stop();
    }

    public void shutdown(Object timeout) throws InterruptedException {
        shutdown();
    }

    public void awaitShutdown() throws InterruptedException {
        Calls.await("a shutdown", node::isStopped);
    }

    public boolean isShutdown() {
        return node.isStopped();
    }

    public BrokerState brokerState() {
        if (node.isReady) {
            return BrokerState.RUNNING;
        }
        return node.ports.isEmpty() ? BrokerState.NOT_RUNNING : BrokerState.SHUTTING_DOWN;
    }

    public StandIn replicaManager() {
        return new Logs(node);
    }

    public StandIn logManager() {
        return new Logs(node);
    }

    public StandIn controller() {
        return new Quorum(node);
    }

    public StandIn raftManager() {
        return new Quorum(node);
    }

    public StandIn loader() {
        return node.isStopped() ? null : new Quorum(node);
    }

    public StandIn socketServer() {
        return this;
    }

    public int boundPort(ListenerName listener) {
        String name = listener.value().toUpperCase(Locale.ROOT);
        return node.ports.getOrDefault("relay " + name, node.ports.get(name));
    }

    public KafkaConfig config() {
        return node.config;
    }

    public StandIn lifecycleManager() {
        return this;
    }

    public long brokerEpoch() {
        return node.image().cluster().broker(node.id()).epoch();
    }

    public KRaftMetadataCache metadataCache() {
        return new Logs(node).metadataCache();
    }

    public StandIn dataPlaneRequestProcessor() {
        return this;
    }

    public int brokerId() {
        return node.id();
    }

    public boolean isConsumerGroupProtocolEnabled() {
        return node.config.getList("group.coordinator.rebalance.protocols").contains("consumer")
            && node.image().features().finalizedVersions().getOrDefault("group.version", (short) 0) > 0;
    }

    public StandIn groupCoordinator() {
        return this;
    }

    public Properties groupMetadataTopicConfigs() {
        return Utils.mkProperties(Map.of(
            "cleanup.policy", "compact",
            "compression.type", "producer",
            "segment.bytes", node.config.getInt("offsets.topic.segment.bytes").toString()));
    }

    public int partitionFor(String group) {
        return Utils.abs(group.hashCode()) % node.config.getInt("offsets.topic.num.partitions");
    }

    public Optional<Plugin<Authorizer>> authorizerPlugin() {
        if (!node.hasAuthorizer()) {
            return Optional.empty();
        }
        return Optional.of(Plugin.wrapInstance(new Acls(node).as(Authorizer.class), null, "authorizer.class.name"));
    }

    public StandIn tokenCache() {
        return this;
    }

    public List<?> tokens() {
        return node.image().delegationTokens().tokens().values().stream().map(data -> data.tokenInformation()).toList();
    }

    public CredentialProvider credentialProvider() throws InterruptedException {
        // The caller keeps this copy while it waits for a credential that it has just created.
        Thread.sleep(500);
        CredentialProvider provider = new CredentialProvider(ScramMechanism.mechanismNames(), null);
        node.image().scram().mechanisms().forEach((mechanism, users) ->
            users.forEach((user, data) -> provider.updateCredential(mechanism, user, data.toCredential())));
        return provider;
    }
}
