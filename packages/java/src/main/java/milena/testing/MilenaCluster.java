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
import java.util.Map;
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
    /** One broker. Its address stays the same across restarts, and it has no pid while it is down. */
    public record Node(int id, String address, OptionalLong pid, String metricsUrl, Path logFile) {}

    private final Supervisor supervisor;
    private volatile Json ready;
    private volatile List<Node> nodes;

    private MilenaCluster(Supervisor supervisor) {
        this.supervisor = supervisor;
        update(supervisor.response(supervisor.timeout));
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

    /** The nodes in the order of their ids, which start at 1. A single node takes the override {@code node.id}. */
    public List<Node> nodes() {
        return nodes;
    }

    /** The overrides that have no effect, for example because a key is misspelled. They are also logged. */
    public List<String> warnings() {
        return ready.get("warnings").items().stream().map(warning -> (String) warning.value()).toList();
    }

    /** Kills nodes, by default the first, with SIGKILL, and waits until they have exited. Their data and ports are kept. */
    public void kill(int... ids) {
        end("kill", orFirst(ids));
    }

    /** Like {@link #kill}, but with a controlled shutdown, which first moves the leaders to other nodes. */
    public void stopNode(int... ids) {
        end("stop", orFirst(ids));
    }

    private synchronized void end(String verb, List<Integer> ids) {
        supervisor.request(command(verb, ids));
        nodes = nodes.stream()
                .map(node -> ids.contains(node.id)
                        ? new Node(node.id, node.address, OptionalLong.empty(), node.metricsUrl, node.logFile)
                        : node)
                .toList();
    }

    /**
     * Starts nodes again, by default the first, and waits until they serve clients. A node that is running is killed first.
     * A node serves clients only while a majority of the controllers runs, so restart such nodes in one call.
     */
    public synchronized void restart(int... ids) {
        update(supervisor.request(command("restart", orFirst(ids))));
    }

    /** Freezes nodes, by default the first, with SIGSTOP. Their connections stay open, but they do not respond. */
    public void pause(int... ids) {
        supervisor.request(command("pause", orFirst(ids)));
    }

    /** Lets paused nodes continue, by default the first. */
    public void resume(int... ids) {
        supervisor.request(command("resume", orFirst(ids)));
    }

    /** Creates a topic, and waits until all serving nodes know its leaders. It fails if the topic exists. */
    public void createTopic(String name, int partitions) {
        createTopic(name, partitions, Map.of());
    }

    public void createTopic(String name, int partitions, Map<String, ?> configs) {
        var fields = Map.of("name", name, "partitions", partitions, "configs", configs);
        supervisor.await("create-topic", fields, supervisor.timeout);
    }

    public void createTopic(String name, int partitions, int replicas, Map<String, ?> configs) {
        var fields = Map.of("name", name, "partitions", partitions, "replication_factor", replicas, "configs", configs);
        supervisor.await("create-topic", fields, supervisor.timeout);
    }

    /** Waits until a group is stable and has partitions. Its consumers must poll on other threads. */
    public void waitUntilAssigned(String group) {
        waitUntilAssigned(group, 1);
    }

    /** Also waits until the group has at least this many members. */
    public void waitUntilAssigned(String group, int members) {
        waitUntilAssigned(group, members, supervisor.timeout);
    }

    public void waitUntilAssigned(String group, int members, Duration timeout) {
        supervisor.await("wait-until-assigned", Map.of("group", group, "members", members), timeout);
    }

    /** Waits until a group has committed all records of these topics, by default of all its topics. */
    public void waitUntilCaughtUp(String group, String... topics) {
        waitUntilCaughtUp(group, supervisor.timeout, topics);
    }

    public void waitUntilCaughtUp(String group, Duration timeout, String... topics) {
        supervisor.await("wait-until-caught-up", Map.of("group", group, "topics", List.of(topics)), timeout);
    }

    /** The last 100 lines of each node's log. */
    public String log() {
        return supervisor.request(Json.write(Map.of("command", "log"))).text("text");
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

    private List<Integer> orFirst(int[] ids) {
        return ids.length == 0 ? List.of(nodes.get(0).id) : Arrays.stream(ids).boxed().toList();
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

        /** Limits the start and each method of the cluster. The default is one minute. */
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
