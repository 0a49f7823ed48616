package milena.testing;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.OptionalLong;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * A real Kafka cluster in child processes. It ends with this JVM at the latest. Its methods throw {@link MilenaException}.
 *
 * <pre>{@code
 * try (var kafka = MilenaCluster.builder().topic("orders", 3).start()) {
 *     properties.put("bootstrap.servers", kafka.bootstrapServers());
 * }
 * }</pre>
 */
public final class MilenaCluster implements AutoCloseable {
    /** One broker. Its address stays the same across restarts, and it has no pid after {@link #kill}. */
    public record Node(int id, String address, OptionalLong pid, String metricsUrl, Path logFile) {}

    private final Supervisor supervisor;
    private volatile Json ready;
    private volatile List<Node> nodes;

    private MilenaCluster(Supervisor supervisor) {
        this.supervisor = supervisor;
        update(supervisor.response());
        warnings().forEach(warning -> System.getLogger("milena").log(System.Logger.Level.WARNING, warning));
    }

    /** Starts one node on free loopback ports. */
    public static MilenaCluster start() {
        return builder().start();
    }

    public static Builder builder() {
        return new Builder();
    }

    /** The program, which also has Kafka's tools: {@code milena kafka-topics --list ...}. */
    public static Path binary() {
        return Binary.path();
    }

    /** The addresses of all nodes, separated by commas. */
    public String bootstrapServers() {
        return ready.text("bootstrap_servers");
    }

    /** The schema registry, which runs in node 1. */
    public String schemaRegistryUrl() {
        return url("schema_registry_url");
    }

    /** The web console, which runs in node 1. */
    public String consoleUrl() {
        return url("console_url");
    }

    /** The temporary directory with the nodes' data and logs. */
    public Path directory() {
        return Path.of(ready.text("directory"));
    }

    /** The nodes in the order of their ids, which start at 1. */
    public List<Node> nodes() {
        return nodes;
    }

    /** The overrides that have no effect, for example because a key is misspelled. They are also logged. */
    public List<String> warnings() {
        return ready.get("warnings").items().stream().map(warning -> (String) warning.value()).toList();
    }

    /** Kills nodes, by default node 1, with SIGKILL, and waits until they have exited. Their data and ports are kept. */
    public synchronized void kill(int... ids) {
        List<Integer> killed = orFirst(ids);
        supervisor.request(command("kill", killed));
        nodes = nodes.stream()
                .map(node -> killed.contains(node.id)
                        ? new Node(node.id, node.address, OptionalLong.empty(), node.metricsUrl, node.logFile)
                        : node)
                .toList();
    }

    /**
     * Starts nodes again, by default node 1, and waits until they serve clients. A node that is running is killed first.
     * A node serves clients only while a majority of the controllers runs, so restart such nodes in one call.
     */
    public synchronized void restart(int... ids) {
        update(supervisor.request(command("restart", orFirst(ids))));
    }

    /** Stops all nodes and deletes the directory. A second call does nothing. */
    @Override
    public void close() {
        if (supervisor.stop() || !Files.exists(directory())) {
            return;
        }
        try (Stream<Path> paths = Files.walk(directory())) {
            paths.sorted(Comparator.reverseOrder()).map(Path::toFile).forEach(File::delete);
        } catch (IOException error) {
            throw new MilenaException("cannot delete " + directory() + ": " + error, error);
        }
    }

    private void update(Json message) {
        ready = message;
        nodes = message.get("nodes").items().stream().map(MilenaCluster::node).toList();
    }

    private static Node node(Json node) {
        String pid = node.text("pid");
        return new Node(Integer.parseInt(node.text("id")), node.text("address"),
                pid == null ? OptionalLong.empty() : OptionalLong.of(Long.parseLong(pid)),
                node.text("metrics_url"), Path.of(node.text("log_file")));
    }

    private String url(String key) {
        String url = ready.text(key);
        if (url == null) {
            throw new MilenaException("there is no " + key + ", because its listener is disabled or did not start");
        }
        return url;
    }

    private static List<Integer> orFirst(int[] ids) {
        return ids.length == 0 ? List.of(1) : Arrays.stream(ids).boxed().toList();
    }

    private static String command(String verb, List<Integer> ids) {
        return ids.stream().map(String::valueOf).collect(Collectors.joining(" ", verb + " ", ""));
    }

    /** The settings of a cluster. They are validated when it starts. */
    public static final class Builder {
        private final List<String> arguments = new ArrayList<>();
        private int port;
        private Duration timeout = Duration.ofSeconds(60);

        private Builder() {}

        /** From 1 to 9. The default is 1. */
        public Builder nodes(int count) {
            arguments.add("--nodes=" + count);
            return this;
        }

        /** Creates a topic with the default number of partitions. */
        public Builder topic(String name) {
            arguments.add("--topic=" + name);
            return this;
        }

        public Builder topic(String name, int partitions) {
            return topic(name + ":" + partitions);
        }

        /** The client port of node 1 on localhost. Further nodes take the following ones. 0 selects free ports. */
        public Builder port(int port) {
            this.port = port;
            return this;
        }

        /** Sets a broker property. */
        public Builder override(String key, Object value) {
            if (value == null) {
                throw new MilenaException("the override " + key + " has no value");
            }
            arguments.add("--override=" + key + "=" + value);
            return this;
        }

        /** Limits the start and each restart. A timeout stops the cluster. The default is one minute. */
        public Builder timeout(Duration timeout) {
            this.timeout = timeout;
            return this;
        }

        /** Returns when all nodes serve clients and the topics exist. */
        public MilenaCluster start() {
            List<String> all = new ArrayList<>(arguments);
            if (port != 0) {
                all.add("--client-port=" + port);
            }
            Supervisor supervisor = new Supervisor(all, timeout);
            try {
                return new MilenaCluster(supervisor);
            } catch (RuntimeException error) {
                supervisor.stop();
                throw error;
            }
        }
    }
}
