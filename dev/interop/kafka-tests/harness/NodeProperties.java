package harness;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.URL;
import java.nio.file.Files;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.Properties;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.ServerSocketFactory;

/** Translates the configuration of a server in the test's JVM to the properties file of a process. */
final class NodeProperties {
    /** The listener and the superuser with which the harness changes ACLs on a controller. */
    static final String HARNESS = "HARNESS";
    private static final String PRINCIPAL_BUILDER = "principal.builder.class";
    private static final String PROTOCOLS = "listener.security.protocol.map";
    private static final String VOTERS = "controller.quorum.voters";
    /** This job checks every key of a broker, so the harness must not add {@code metrics.listener}. */
    private static final String JOB_WITHOUT_METRICS =
        "core/PlaintextAdminIntegrationTest#testDescribeAndAlterConfigs";

    private final Node node;
    private final Properties properties = new Properties();

    NodeProperties(Node node) {
        this.node = node;
    }

    Properties build() throws Exception {
        node.config.originals().forEach((key, value) -> {
            if (value != null) {
                properties.put(key, text(value));
            }
        });
        assignPorts();
        if (!node.isBroker()) {
            properties.putIfAbsent("log.dirs", node.config.metadataLogDir());
        }
        if (!JOB_WITHOUT_METRICS.equals(node.lane.job)) {
            properties.put("metrics.listener", "127.0.0.1:" + node.port(Node.METRICS_PORT));
        }
        replaceRemoteStorage();
        replacePrincipalBuilder();
        if (node.isController() && node.hasAuthorizer() && properties.containsKey(VOTERS)) {
            addListener(HARNESS, node.port(HARNESS), Connections.jaas(HARNESS, List.of(HARNESS)));
            append("controller.listener.names", ",", HARNESS);
            append("super.users", ";", "User:" + HARNESS);
        }
        rejectPlugins();
        return properties;
    }

    private void assignPorts() throws Exception {
        for (String key : List.of("listeners", "advertised.listeners")) {
            if (properties.containsKey(key)) {
                properties.put(key, text(list(key).stream().map(this::withPort).toList()));
            }
        }
        if (!properties.getProperty(VOTERS, "").endsWith(":0")) {
            return;
        }
        if (node.isController()) {
            properties.put(VOTERS, node.id() + "@localhost:" + node.port(node.controllerListener()));
        } else {
            var voters = node.shared.controllerQuorumVotersFuture().get().entrySet().stream()
                .map(voter -> voter.getKey() + "@localhost:" + voter.getValue().getPort());
            properties.put(VOTERS, text(voters.toList()));
        }
    }

    private String withPort(String listener) {
        String name = listenerName(listener);
        int portStart = listener.lastIndexOf(':') + 1;
        int port = Integer.parseInt(listener.substring(portStart));
        if (port != 0) {
            node.ports.putIfAbsent(name, port);
            return listener;
        }
        if (node.shared.socketFactory() != ServerSocketFactory.INSTANCE) {
            node.ports.computeIfAbsent(name, key -> Calls.unchecked(() -> releasePreboundPort(name)));
        }
        return listener.substring(0, portStart) + node.port(name);
    }

    /** The test kit binds ports in advance, and has already configured the other nodes with them. */
    private int releasePreboundPort(String name) throws IOException, InterruptedException {
        InetSocketAddress address = new InetSocketAddress("localhost", 0);
        int port;
        try (var channel = node.shared.socketFactory().openServerSocket(name, address, 1, -1)) {
            port = channel.socket().getLocalPort();
        }
        // A process that another job is just starting holds a copy of the socket for a moment.
        Calls.await("port " + port, () -> !Connections.isListening(port));
        return port;
    }

    private void replaceRemoteStorage() throws IOException {
        if (properties.remove("remote.log.storage.manager.class.name") == null) {
            return;
        }
        properties.remove("remote.log.metadata.manager.class.name");
        if (!properties.containsKey("remote.log.metadata.manager.impl.prefix")) {
            for (String key : List.of("replication.factor", "num.partitions", "min.isr")) {
                properties.putIfAbsent("rlmm.config.remote.log.metadata.topic." + key, "1");
            }
        }
        if (node.config.getBoolean("remote.log.storage.system.enable")) {
            properties.put("remote.storage.url", "file://" + Files.createDirectories(RemoteStore.directory(node)));
        }
    }

    /** A plaintext listener with a principal builder becomes a relay that logs in as the builder's principal. */
    private void replacePrincipalBuilder() throws Exception {
        boolean isPlaintext = list(PROTOCOLS).stream().allMatch(entry -> entry.endsWith(":PLAINTEXT"));
        boolean isCombined = node.isBroker() && node.isController();
        if (!isTestClass(properties.getProperty(PRINCIPAL_BUILDER, "")) || isCombined || !isPlaintext) {
            return;
        }
        var builder = Utils.newInstance((String) properties.remove(PRINCIPAL_BUILDER), KafkaPrincipalBuilder.class);
        String quorum = node.controllerListener();
        String self = user(builder, quorum);
        // ControllerMutationQuotaTest switches between the last two while its nodes run.
        Set<String> users = new TreeSet<>(List.of(self, "ThrottledPrincipal", "UnboundedPrincipal"));
        list("listeners").forEach(listener -> users.add(user(builder, listenerName(listener))));
        String jaas = Connections.jaas(self, users);

        var controllers = node.lane.nodes.stream().filter(Node::isController);
        if (controllers.allMatch(controller -> controller.config.originals().containsKey(PRINCIPAL_BUILDER))) {
            requireLogin(quorum, jaas);
            properties.put("sasl.mechanism.controller.protocol", "PLAIN");
        }
        if (node.isController()) {
            node.relays.add(new Relay(node.port("relay " + quorum), node.port(quorum), () -> user(builder, quorum)));
        } else {
            moveListenersBehindRelays(builder, jaas);
        }
    }

    private void moveListenersBehindRelays(KafkaPrincipalBuilder builder, String jaas) throws IOException {
        List<String> listeners = list("listeners");
        properties.put("advertised.listeners", properties.remove("listeners"));
        for (String listener : listeners) {
            String name = listenerName(listener);
            int hiddenPort = node.port("hidden " + name);
            addListener(name, hiddenPort, jaas);
            node.relays.add(new Relay(node.port(name), hiddenPort, () -> user(builder, name)));
        }
        addListener("NODES", node.port("NODES"), jaas);
        append("advertised.listeners", ",", "NODES://localhost:" + node.port("NODES"));
        properties.remove("security.inter.broker.protocol");
        properties.put("inter.broker.listener.name", "NODES");
        properties.put("sasl.mechanism.inter.broker.protocol", "PLAIN");
    }

    private String user(KafkaPrincipalBuilder builder, String listener) {
        var principal = builder.build(new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), listener));
        if (!principal.getPrincipalType().equals("User")) {
            throw node.lane.needs("the plugin " + PRINCIPAL_BUILDER);
        }
        return principal.getName();
    }

    private void addListener(String name, int port, String jaas) {
        append("listeners", ",", name + "://localhost:" + port);
        requireLogin(name, jaas);
    }

    private void requireLogin(String name, String jaas) {
        var others = list(PROTOCOLS).stream().filter(entry -> !listenerName(entry).equals(name));
        properties.put(PROTOCOLS, text(Stream.concat(others, Stream.of(name + ":SASL_PLAINTEXT")).toList()));
        String prefix = new ListenerName(name).configPrefix();
        properties.put(prefix + "sasl.enabled.mechanisms", "PLAIN");
        properties.put(prefix + "plain.sasl.jaas.config", jaas);
    }

    /** Milena ignores reporters and has topology descriptions built in, so a test with those can still pass. */
    private void rejectPlugins() {
        for (String key : properties.stringPropertyNames()) {
            if (list(key).stream().anyMatch(NodeProperties::isTestClass)) {
                Error error = node.lane.needs("the plugin " + key);
                if (!key.endsWith("reporters") && !key.contains("topology.description")) {
                    throw error;
                }
            }
        }
    }

    private static boolean isTestClass(String name) {
        if (!name.matches("(kafka|org|unit|integration)\\.[\\w.$]+")) {
            return false;
        }
        URL location = ClassLoader.getSystemResource(name.replace('.', '/') + ".class");
        return location != null && location.toString().matches(".*-test(-fixtures)?\\.jar!.*");
    }

    private static String text(Object value) {
        if (value instanceof Password password) {
            return password.value();
        }
        if (value instanceof Collection<?> items) {
            return items.stream().map(NodeProperties::text).collect(Collectors.joining(","));
        }
        return value instanceof Class<?> type ? type.getName() : value.toString();
    }

    private List<String> list(String key) {
        String[] items = properties.getProperty(key, "").split(",");
        return Stream.of(items).map(String::trim).filter(item -> !item.isEmpty()).toList();
    }

    private void append(String key, String separator, String item) {
        properties.merge(key, item, (items, added) -> items + separator + added);
    }

    private static String listenerName(String entry) {
        return entry.substring(0, entry.indexOf(':')).toUpperCase(Locale.ROOT);
    }
}
