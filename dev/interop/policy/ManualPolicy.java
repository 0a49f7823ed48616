import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.connect.cli.ConnectDistributed;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.TableJoined;
import org.apache.logging.log4j.Level;
import org.apache.logging.log4j.core.config.Configurator;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.annotation.BackOff;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaAdmin;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** ManualPolicy BOOTSTRAP DIR: each framework creates its own topics, and a record must pass through them. */
public final class ManualPolicy {
    private static final Duration TIMEOUT = Duration.ofSeconds(90);
    private static final Duration POLL = Duration.ofMillis(200);
    private static String bootstrap;

    private ManualPolicy() {}

    public static void main(String[] args) {
        Configurator.setRootLevel(Level.ERROR);
        // These would log the intended failures of records.
        Configurator.setLevel("org.springframework.kafka.listener", Level.OFF);
        Configurator.setLevel("org.springframework.kafka.retrytopic", Level.OFF);
        bootstrap = args[0];
        int status = 0;
        try (Admin admin = Admin.create(config(Map.of()))) {
            requirePolicy(admin);
            streams(admin, Path.of(args[1]));
            spring(admin);
            deadLetters(admin);
            connect(Path.of(args[1]));
        } catch (Exception | LinkageError error) {
            error.printStackTrace();
            status = 1;
        }
        // The threads of Connect's worker would keep the process running.
        Runtime.getRuntime().halt(status);
    }

    private static Map<String, Object> config(Map<String, Object> more) {
        Map<String, Object> config = new HashMap<>(more);
        config.put("bootstrap.servers", bootstrap);
        return config;
    }

    private static void until(String condition, Callable<Boolean> check) throws Exception {
        long start = System.nanoTime();
        while (!check.call()) {
            if (System.nanoTime() - start > TIMEOUT.toNanos()) {
                throw new IllegalStateException("timed out before " + condition);
            }
            Thread.sleep(POLL.toMillis());
        }
    }

    private static void create(Admin admin, String topic) throws Exception {
        admin.createTopics(List.of(new NewTopic(topic, Optional.of(1), Optional.empty()))).all().get();
    }

    private static void createWithRecord(Admin admin, String topic, String key, String value) throws Exception {
        create(admin, topic);
        try (var producer = new KafkaProducer<>(config(Map.of()), new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(topic, key, value)).get();
        }
    }

    private static void expectRecord(String topic, String value) throws Exception {
        var config = config(Map.of("auto.offset.reset", "earliest", "allow.auto.create.topics", false));
        var partition = new TopicPartition(topic, 0);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(partition));
            until(topic + " has " + value,
                () -> consumer.poll(POLL).records(partition).stream().anyMatch(it -> value.equals(it.value())));
        }
        System.out.println("  the record has reached " + topic);
    }

    private static void requirePolicy(Admin admin) throws Exception {
        try {
            create(admin, "other");
        } catch (ExecutionException error) {
            if (error.getCause() instanceof PolicyViolationException) {
                return;
            }
            throw error;
        }
        throw new IllegalStateException("the policy is not enforced");
    }

    /** Foreign-key joins without and with a name, and an aggregation with a new key. */
    private static void streams(Admin admin, Path dir) throws Exception {
        createWithRecord(admin, "payments.customers", "c1", "Ann");
        createWithRecord(admin, "payments.invoices", "i1", "c1");
        create(admin, "payments.joined");
        var builder = new StreamsBuilder();
        KTable<String, String> customers = builder.table("payments.customers");
        KTable<String, String> invoices = builder.table("payments.invoices");
        // A join emits its result twice if the customer is flushed after the subscription has arrived.
        invoices.join(customers, id -> id, (id, name) -> name).toStream()
            .merge(invoices.join(customers, id -> id, (id, name) -> id, TableJoined.as("named")).toStream())
            .groupBy((invoice, result) -> "all")
            .reduce((earlier, result) -> earlier.equals(result) ? result : "both joins")
            .toStream().to("payments.joined");
        var config = config(Map.of(
            "application.id", "payments.app",
            "state.dir", dir.resolve("state").toString(),
            "commit.interval.ms", 100,
            "default.key.serde", Serdes.StringSerde.class,
            "default.value.serde", Serdes.StringSerde.class));
        try (var streams = new KafkaStreams(builder.build(), new StreamsConfig(config))) {
            streams.start();
            expectRecord("payments.joined", "both joins");
        }
    }

    private static void spring(Admin admin) throws Exception {
        createWithRecord(admin, "payments.orders", "o1", "order");
        try (var context = new AnnotationConfigApplicationContext(SpringBeans.class, FailingListener.class)) {
            expectRecord("payments.orders-retry-200", "order");
            expectRecord("payments.orders-dlt", "order");
        }
    }

    private static void deadLetters(Admin admin) throws Exception {
        var changes = List.of(
            set("share.auto.offset.reset", "earliest"),
            set("errors.deadletterqueue.topic.name", "dlq.payments.jobs"),
            set("errors.deadletterqueue.copy.record.enable", "true"));
        var group = new ConfigResource(ConfigResource.Type.GROUP, "payments.workers");
        admin.incrementalAlterConfigs(Map.of(group, changes)).all().get();
        createWithRecord(admin, "payments.jobs", "j1", "job");
        var config = config(Map.of("group.id", group.name(), "share.acknowledgement.mode", "explicit"));
        try (var worker = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            worker.subscribe(List.of("payments.jobs"));
            until("the job is delivered", () -> {
                var records = worker.poll(POLL);
                records.forEach(record -> worker.acknowledge(record, AcknowledgeType.REJECT));
                return !records.isEmpty();
            });
            worker.commitSync();
        }
        expectRecord("dlq.payments.jobs", "job");
    }

    private static AlterConfigOp set(String key, String value) {
        return new AlterConfigOp(new ConfigEntry(key, value), AlterConfigOp.OpType.SET);
    }

    /** A source writes a line that is not JSON, so a sink sends it to its dead-letter topic. */
    private static void connect(Path dir) throws Exception {
        String converter = "org.apache.kafka.connect.storage.StringConverter";
        URI worker = new ConnectDistributed().startConnect(new HashMap<>(Map.of(
            "bootstrap.servers", bootstrap,
            "listeners", "http://127.0.0.1:0",
            "group.id", "connect",
            "plugin.discovery", "service_load",
            "config.storage.topic", "connect-configs",
            "offset.storage.topic", "connect-offsets",
            "status.storage.topic", "connect-status",
            "key.converter", converter,
            "value.converter", converter))).rest().serverUrl();
        addConnector(worker, "source", """
            {"connector.class": "FileStreamSource", "file": "%s", "topic": "search.lines",
             "topic.creation.default.partitions": "1", "topic.creation.default.replication.factor": "-1"}
            """.formatted(Files.writeString(dir.resolve("lines.txt"), "line\n")));
        expectRecord("search.lines", "line");
        addConnector(worker, "sink", """
            {"connector.class": "FileStreamSink", "topics": "search.lines",
             "value.converter": "org.apache.kafka.connect.json.JsonConverter",
             "errors.tolerance": "all", "errors.deadletterqueue.topic.name": "dlq.search.lines"}
            """);
        expectRecord("dlq.search.lines", "line");
    }

    private static void addConnector(URI worker, String name, String config) throws Exception {
        var request = HttpRequest.newBuilder(worker.resolve("/connectors/" + name + "/config")).timeout(TIMEOUT)
            .header("Content-Type", "application/json").PUT(HttpRequest.BodyPublishers.ofString(config)).build();
        var client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
        // A worker rejects changes while its group rebalances.
        until(name + " is added", () -> client.send(request, HttpResponse.BodyHandlers.discarding()).statusCode() < 300);
    }

    static class FailingListener {
        @RetryableTopic(attempts = "3", backOff = @BackOff(delay = 100, multiplier = 2))
        @KafkaListener(topics = "payments.orders", groupId = "payments.shop")
        public void onOrder(String order) {
            throw new IllegalStateException(order);
        }
    }

    @EnableKafka
    @Configuration(proxyBeanMethods = false)
    static class SpringBeans {
        @Bean
        KafkaAdmin kafkaAdmin() {
            var admin = new KafkaAdmin(config(Map.of()));
            admin.setFatalIfBrokerNotAvailable(true);
            return admin;
        }

        @Bean
        KafkaTemplate<String, String> kafkaTemplate() {
            var text = new StringSerializer();
            return new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(config(Map.of()), text, text));
        }

        @Bean
        ConcurrentKafkaListenerContainerFactory<String, String> kafkaListenerContainerFactory() {
            var config = config(Map.of("auto.offset.reset", "earliest"));
            var text = new StringDeserializer();
            var factory = new ConcurrentKafkaListenerContainerFactory<String, String>();
            factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(config, text, text));
            return factory;
        }

        @Bean
        ThreadPoolTaskScheduler scheduler() {
            return new ThreadPoolTaskScheduler();
        }
    }
}
