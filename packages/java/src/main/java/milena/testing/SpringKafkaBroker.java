package milena.testing;

import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArraySet;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.CreateTopicsOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.KafkaFuture;
import org.springframework.kafka.test.EmbeddedKafkaBroker;

/** Presents a running cluster to spring-kafka-test. This class is loaded only if a test has that library. */
final class SpringKafkaBroker implements EmbeddedKafkaBroker {
    private static final Duration POLL_TIMEOUT = Duration.ofMillis(20);
    private static final short DEFAULT_REPLICAS = -1;

    private final MilenaCluster cluster;
    private final Set<String> topics;
    private final String partitions;
    private final Duration timeout;
    private volatile Duration adminTimeout;

    SpringKafkaBroker(MilenaCluster cluster, Set<String> topics, String partitions, Duration timeout) {
        this.cluster = cluster;
        this.topics = new CopyOnWriteArraySet<>(topics);
        this.partitions = partitions;
        this.timeout = timeout;
        this.adminTimeout = timeout;
    }

    @Override
    public String getBrokersAsString() {
        return cluster.bootstrapServers();
    }

    @Override
    public Set<String> getTopics() {
        return new HashSet<>(topics);
    }

    @Override
    public int getPartitionsPerTopic() {
        return Integer.parseInt(partitions.strip());
    }

    @Override
    public void destroy() {
        cluster.close();
    }

    @Override
    public EmbeddedKafkaBroker adminTimeout(int seconds) {
        adminTimeout = Duration.ofSeconds(seconds);
        return this;
    }

    @Override
    public EmbeddedKafkaBroker kafkaPorts(int... ports) {
        throw alreadyStarted("port");
    }

    @Override
    public EmbeddedKafkaBroker brokerProperties(Map<String, String> properties) {
        throw alreadyStarted("overrides");
    }

    @Override
    public EmbeddedKafkaBroker brokerListProperty(String name) {
        throw alreadyStarted("bootstrapServersProperty");
    }

    private static MilenaException alreadyStarted(String attribute) {
        return new MilenaException("the cluster has already started; set " + attribute + " in @EmbeddedMilena");
    }

    @Override
    public void addTopics(String... names) {
        addTopics(withDefaults(names));
    }

    @Override
    public void addTopics(NewTopic... added) {
        for (Exception error : addTopicsWithResults(added).values()) {
            if (error != null) {
                throw new KafkaException(error);
            }
        }
    }

    @Override
    public Map<String, Exception> addTopicsWithResults(String... names) {
        return addTopicsWithResults(withDefaults(names));
    }

    /** Uses Kafka's client, because callers inspect its exceptions and may assign replicas. */
    @Override
    public Map<String, Exception> addTopicsWithResults(NewTopic... added) {
        Map<String, Exception> errors = new HashMap<>();
        var options = new CreateTopicsOptions().timeoutMs(Math.toIntExact(adminTimeout.toMillis()));
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", cluster.bootstrapServers()))) {
            admin.createTopics(List.of(added), options).values().forEach((name, result) -> errors.put(name, error(result)));
        }
        topics.addAll(errors.keySet());
        return errors;
    }

    private static Exception error(KafkaFuture<Void> result) {
        try {
            result.get();
            return null;
        } catch (ExecutionException error) {
            return error;
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            return error;
        }
    }

    private NewTopic[] withDefaults(String[] names) {
        return Arrays.stream(names)
                .map(name -> new NewTopic(name, getPartitionsPerTopic(), DEFAULT_REPLICAS))
                .toArray(NewTopic[]::new);
    }

    @Override
    public void consumeFromAllEmbeddedTopics(Consumer<?, ?> consumer) {
        consumeFromAllEmbeddedTopics(consumer, false);
    }

    @Override
    public void consumeFromAllEmbeddedTopics(Consumer<?, ?> consumer, boolean fromEnd) {
        consumeFromEmbeddedTopics(consumer, fromEnd, topics.toArray(String[]::new));
    }

    @Override
    public void consumeFromAnEmbeddedTopic(Consumer<?, ?> consumer, String name) {
        consumeFromEmbeddedTopics(consumer, false, name);
    }

    @Override
    public void consumeFromAnEmbeddedTopic(Consumer<?, ?> consumer, boolean fromEnd, String name) {
        consumeFromEmbeddedTopics(consumer, fromEnd, name);
    }

    @Override
    public void consumeFromEmbeddedTopics(Consumer<?, ?> consumer, String... names) {
        consumeFromEmbeddedTopics(consumer, false, names);
    }

    @Override
    public void consumeFromEmbeddedTopics(Consumer<?, ?> consumer, boolean fromEnd, String... names) {
        List<String> wanted = List.of(names);
        if (!topics.containsAll(wanted)) {
            throw new IllegalStateException("cannot consume " + wanted + ", because the embedded topics are " + topics);
        }
        if (!consumer.subscription().isEmpty()) {
            // The earlier assignment would be mistaken for the new one.
            consumer.unsubscribe();
        }
        consumer.subscribe(wanted);
        long started = System.nanoTime();
        while (consumer.assignment().isEmpty()) {
            if (System.nanoTime() - started > timeout.toNanos()) {
                throw new IllegalStateException("the consumer has no partition of " + wanted + " after "
                        + timeout.toSeconds() + " s. Another member of its group may have them all");
            }
            consumer.poll(POLL_TIMEOUT);
        }
        if (fromEnd) {
            consumer.seekToEnd(consumer.assignment());
        } else {
            consumer.seekToBeginning(consumer.assignment());
        }
        // The offsets must be looked up before the test writes its records.
        consumer.assignment().forEach(partition -> consumer.position(partition, timeout));
    }
}
