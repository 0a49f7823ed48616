package harness;

import java.io.IOException;
import java.io.OutputStream;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import kafka.server.KafkaConfig;
import kafka.server.SharedServer;
import org.apache.kafka.image.MetadataImage;

/** A Milena process, with the properties and directories that a test has prepared for a node of Apache Kafka. */
public final class Node {
    private static final Map<SharedServer, Node> BY_SERVER = new ConcurrentHashMap<>();
    /** The harness assigns ports below the ephemeral ones, so that no client takes the port of a stopped node. */
    private static final int PORT_MIN = 10_000;
    private static final int PORT_COUNT = 20_000;
    private static final AtomicInteger PORTS_USED = new AtomicInteger();
    private static final List<String> FORWARDED_PROPERTIES =
        List.of("java.security.krb5.conf", "org.apache.kafka.sasl.oauthbearer.allowed.urls");
    static final String METRICS_PORT = "metrics";

    final SharedServer shared;
    final KafkaConfig config;
    final Lane lane = Lane.current();
    /** The ports by the name of their listener. */
    final Map<String, Integer> ports = new ConcurrentHashMap<>();
    final List<Relay> relays = new CopyOnWriteArrayList<>();
    volatile boolean isReady;
    private final Path directory = Calls.unchecked(() -> Files.createTempDirectory("node"));
    private final Path logFile = directory.resolve("log");
    private final MetadataReader metadata = new MetadataReader(this);
    private volatile Process process;

    private Node(SharedServer shared) {
        this.shared = shared;
        config = shared.brokerConfig();
        config.dynamicConfig().initialize(scala.Option.empty());
        lane.nodes.add(this);
    }

    public static Node of(SharedServer shared) {
        return BY_SERVER.computeIfAbsent(shared, Node::new);
    }

    void remove() {
        lane.nodes.remove(this);
        BY_SERVER.remove(shared);
    }

    int id() {
        return config.nodeId();
    }

    boolean isBroker() {
        return config.getList("process.roles").contains("broker");
    }

    boolean isController() {
        return config.getList("process.roles").contains("controller");
    }

    boolean hasAuthorizer() {
        return !Objects.toString(config.originals().get("authorizer.class.name"), "").isEmpty();
    }

    boolean isStopped() {
        return process == null;
    }

    int port(String name) {
        return ports.computeIfAbsent(name, key -> nextPort());
    }

    public static int nextPort() {
        return PORT_MIN + PORTS_USED.getAndIncrement() % PORT_COUNT;
    }

    String controllerListener() {
        return config.controllerListenerNames().get(0);
    }

    synchronized void start() throws Exception {
        if (!isStopped()) {
            return;
        }
        Properties properties = new NodeProperties(this).build();
        if (isController() && !properties.containsKey("controller.quorum.voters")) {
            storeDirectoryId();
        }

        int logStart = log().length();
        Process launched = launch(properties);
        process = launched;
        lane.hasLaunchedNode = true;
        Calls.await("node " + id(), () -> !launched.isAlive() || log().indexOf("Kafka Server started", logStart) >= 0);
        if (!launched.isAlive()) {
            kill();
            var errors = log().substring(logStart).lines().filter(line -> line.contains("ERROR"));
            throw new RuntimeException("the node did not start: " + errors.findFirst().orElse(""));
        }
        isReady = true;
    }

    private Process launch(Properties properties) throws IOException {
        Path file = directory.resolve("server.properties");
        store(properties, file);
        List<String> options = new ArrayList<>();
        if (lane.globals.containsKey(Globals.JAAS_FILE)) {
            options.add("-D" + Globals.JAAS_FILE + "=" + lane.globals.get(Globals.JAAS_FILE));
        }
        for (String key : FORWARDED_PROPERTIES) {
            Optional.ofNullable(System.getProperty(key)).ifPresent(value -> options.add("-D" + key + "=" + value));
        }
        ProcessBuilder command = new ProcessBuilder(Options.BINARY, "kafka-server-start", file.toString());
        command.environment().put("KAFKA_OPTS", String.join(" ", options));
        command.redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(logFile.toFile()));
        return command.start();
    }

    /** The test kit can give a node another directory id than the one that it has formatted. */
    private void storeDirectoryId() throws IOException {
        var meta = shared.metaPropsEnsemble().logDirProps().get(config.metadataLogDir());
        if (meta != null && meta.directoryId().isPresent()) {
            store(meta.toProperties(), Path.of(config.metadataLogDir(), "meta.properties"));
        }
    }

    private static void store(Properties properties, Path file) throws IOException {
        try (OutputStream stream = Files.newOutputStream(file)) {
            properties.store(stream, null);
        }
    }

    void stop() throws InterruptedException {
        Process running = process;
        isReady = false;
        if (running != null) {
            running.destroy();
            running.waitFor(Calls.TIMEOUT.toSeconds(), TimeUnit.SECONDS);
        }
        kill();
    }

    void kill() {
        Process running = process;
        isReady = false;
        if (running != null) {
            running.destroyForcibly().onExit().join();
        }
        process = null;
        relays.forEach(Relay::close);
        relays.clear();
    }

    String log() {
        return Files.exists(logFile) ? new String(Calls.unchecked(() -> Files.readAllBytes(logFile))) : "";
    }

    public MetadataImage image() {
        return Calls.unchecked(metadata::read);
    }

    /** Returns the sum of a metric's series that have these labels, or -1 if there is none. */
    long metric(String name, String... labels) {
        try (Socket socket = Connections.open(ports.getOrDefault(METRICS_PORT, 0))) {
            String request = "GET /metrics?name[]=" + name + " HTTP/1.0\r\nHost: localhost\r\n\r\n";
            socket.getOutputStream().write(request.getBytes());
            return new String(socket.getInputStream().readAllBytes()).lines()
                .filter(line -> line.startsWith(name) && Stream.of(labels).allMatch(line::contains))
                .mapToLong(line -> (long) Double.parseDouble(line.substring(line.lastIndexOf(' ') + 1)))
                .reduce(Long::sum)
                .orElse(-1);
        } catch (IOException stopped) {
            return -1;
        }
    }
}
