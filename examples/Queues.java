import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.header.Header;

/**
 * Four patterns of a message queue over share groups, each one command:
 *
 * <pre>
 * java -cp 'kafka/libs/*' Queues.java work           twenty jobs in one partition, five workers
 * java -cp 'kafka/libs/*' Queues.java retry          a job that fails comes again later
 * java -cp 'kafka/libs/*' Queues.java dead-letters   a failed job is read from a dead-letter topic and requeued
 * java -cp 'kafka/libs/*' Queues.java request-reply  three questions, two servers
 * </pre>
 *
 * A second argument is the broker's address, localhost:9092 by default.
 */
public class Queues {
    static String servers = "localhost:9092";

    public static void main(String[] args) throws Exception {
        if (args.length > 1) {
            servers = args[1];
        }
        switch (args.length == 0 ? "" : args[0]) {
            case "work" -> work();
            case "retry" -> retry();
            case "dead-letters" -> deadLetters();
            case "request-reply" -> requestReply();
            default -> System.out.println("Say which: work, retry, dead-letters or request-reply");
        }
    }

    // --- a work queue

    static void work() throws Exception {
        createTopic("java-jobs", Map.of());
        setUpGroup("java-job-workers", Map.of());
        send("java-jobs", IntStream.range(0, 20).mapToObj(number -> "job " + number).toList());
        Set<String> done = ConcurrentHashMap.newKeySet();
        List<Thread> workers = IntStream.range(0, 5).mapToObj(name -> new Thread(() -> {
            try (var consumer = worker("java-job-workers", "java-jobs")) {
                while (done.size() < 20) {
                    for (var job : consumer.poll(Duration.ofMillis(200))) {
                        pause(100); // the work
                        consumer.acknowledge(job, AcknowledgeType.ACCEPT);
                        consumer.commitSync();
                        System.out.println("worker " + name + " did " + job.value());
                        done.add(job.value());
                    }
                }
            }
        })).toList();
        workers.forEach(Thread::start);
        for (Thread worker : workers) {
            worker.join();
        }
        System.out.println(done.size() + " different jobs");
    }

    // --- retry with back-off

    static void retry() throws Exception {
        createTopic("java-payments", Map.of());
        setUpGroup("java-payment-workers", Map.of());
        try {
            setUpGroup("java-payment-workers", Map.of("share.release.delay.ms", "500", "share.release.delay.multiplier", "2"));
        } catch (ExecutionException error) { // Apache Kafka doesn't know these keys, and gives a job out again at once
            System.out.println("no back-off here: " + error.getCause().getMessage());
        }
        send("java-payments", List.of("good", "bad", "good too"));
        long begun = System.currentTimeMillis();
        try (var consumer = worker("java-payment-workers", "java-payments")) {
            for (int done = 0; done < 3; ) {
                for (var job : consumer.poll(Duration.ofMillis(200))) {
                    int delivery = job.deliveryCount().orElse((short) 1);
                    boolean fails = job.value().equals("bad") && delivery < 4;
                    consumer.acknowledge(job, fails ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT);
                    consumer.commitSync();
                    done += fails ? 0 : 1;
                    System.out.printf("%4d ms  %s: %s, delivery %d%n",
                        System.currentTimeMillis() - begun, job.value(), fails ? "failed" : "done", delivery);
                }
            }
        }
    }

    // --- dead letters

    static void deadLetters() throws Exception {
        createTopic("java-orders", Map.of());
        createTopic("dlq.java-orders", Map.of("errors.deadletterqueue.group.enable", "true"));
        setUpGroup("java-order-workers", Map.of(
            "errors.deadletterqueue.topic.name", "dlq.java-orders", "errors.deadletterqueue.copy.record.enable", "true"));
        setUpGroup("java-order-repair", Map.of());
        send("java-orders", List.of("2 pears", "? apples", "5 plums"));
        doAll(3, job -> !job.startsWith("?"));
        try (var consumer = worker("java-order-repair", "dlq.java-orders"); var producer = producer()) {
            for (boolean isBack = false; !isBack; ) {
                for (var letter : consumer.poll(Duration.ofMillis(200))) {
                    String topic = header(letter, "__dlq.errors.topic");
                    System.out.println(letter.value() + ": back to " + topic);
                    producer.send(new ProducerRecord<>(topic, letter.key(), letter.value())).get();
                    consumer.acknowledge(letter, AcknowledgeType.ACCEPT); // only now it is safe to forget the letter
                    consumer.commitSync();
                    isBack = true;
                }
            }
        }
        doAll(1, job -> true); // the missing quantity is now known
    }

    /** Processes the given number of jobs. A job that fails is rejected and is not redelivered to the group. */
    static void doAll(int count, Predicate<String> canDo) {
        try (var consumer = worker("java-order-workers", "java-orders")) {
            while (count > 0) {
                for (var job : consumer.poll(Duration.ofMillis(200))) {
                    boolean good = canDo.test(job.value());
                    consumer.acknowledge(job, good ? AcknowledgeType.ACCEPT : AcknowledgeType.REJECT);
                    consumer.commitSync();
                    System.out.println(job.value() + (good ? ": done" : ": rejected"));
                    count--;
                }
            }
        }
    }

    // --- request and reply

    static void requestReply() throws Exception {
        createTopic("java-requests", Map.of());
        createTopic("java-replies", Map.of());
        setUpGroup("java-desk", Map.of());
        IntStream.range(0, 2).forEach(name -> {
            Thread server = new Thread(Queues::serve);
            server.setDaemon(true);
            server.start();
        });
        Map<String, String> open = new HashMap<>();
        try (var consumer = new KafkaConsumer<String, String>(properties()); var producer = producer()) {
            // All clients read the whole reply topic from where it ended, and take what bears one of their ids.
            var replies = List.of(new TopicPartition("java-replies", 0));
            consumer.assign(replies);
            consumer.seekToEnd(replies);
            consumer.position(replies.get(0));
            for (String question : List.of("100", "2000", "oops")) {
                String id = UUID.randomUUID().toString();
                open.put(id, question);
                var request = new ProducerRecord<String, String>("java-requests", question);
                request.headers().add("correlation-id", id.getBytes()).add("reply-topic", "java-replies".getBytes());
                producer.send(request).get();
            }
            while (!open.isEmpty()) {
                for (var reply : consumer.poll(Duration.ofMillis(200))) {
                    String question = open.remove(header(reply, "correlation-id"));
                    if (question != null) {
                        System.out.println(question + ": " + reply.value());
                    }
                }
            }
        }
    }

    /** A request is accepted once its answer is sent. Where this server dies before that, another one answers. */
    static void serve() {
        try (var consumer = worker("java-desk", "java-requests"); var producer = producer()) {
            while (true) {
                for (var request : consumer.poll(Duration.ofMillis(200))) {
                    String amount = request.value();
                    String decision = !amount.matches("\\d{1,9}") ? "not a number"
                        : Integer.parseInt(amount) < 1000 ? "granted" : "refused";
                    var reply = new ProducerRecord<String, String>(header(request, "reply-topic"), decision);
                    reply.headers().add("correlation-id", header(request, "correlation-id").getBytes());
                    producer.send(reply).get();
                    consumer.acknowledge(request, AcknowledgeType.ACCEPT);
                    consumer.commitSync();
                }
            }
        } catch (InterruptedException | ExecutionException error) {
            throw new IllegalStateException(error);
        }
    }

    // --- what every queue needs

    static Properties properties() {
        Properties properties = new Properties();
        properties.put("bootstrap.servers", servers);
        for (String side : List.of("key", "value")) {
            properties.put(side + ".deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
            properties.put(side + ".serializer", "org.apache.kafka.common.serialization.StringSerializer");
        }
        return properties;
    }

    static KafkaProducer<String, String> producer() {
        return new KafkaProducer<>(properties());
    }

    /** A consumer that is lent one job at a time, and says of each what becomes of it. */
    static KafkaShareConsumer<String, String> worker(String group, String topic) {
        Properties properties = properties();
        properties.put("group.id", group);
        properties.put("share.acknowledgement.mode", "explicit");
        properties.put("share.acquire.mode", "record_limit");
        properties.put("max.poll.records", "1");
        var consumer = new KafkaShareConsumer<String, String>(properties);
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    static void send(String topic, List<String> jobs) throws Exception {
        try (var producer = producer()) {
            for (String job : jobs) {
                producer.send(new ProducerRecord<>(topic, job)).get();
            }
        }
    }

    static void createTopic(String name, Map<String, String> configs) throws Exception {
        try (Admin admin = Admin.create(properties())) {
            admin.createTopics(List.of(new NewTopic(name, 1, (short) 1).configs(configs))).all().get();
        } catch (ExecutionException error) {
            if (!(error.getCause() instanceof TopicExistsException)) {
                throw error;
            }
        }
    }

    /** Sets what the group does. A new one would begin at the end of its topic, and never see what was sent before. */
    static void setUpGroup(String group, Map<String, String> configs) throws Exception {
        Map<String, String> all = new HashMap<>(configs);
        all.put("share.auto.offset.reset", "earliest");
        Collection<AlterConfigOp> changes = all.entrySet().stream()
            .map(entry -> new AlterConfigOp(new ConfigEntry(entry.getKey(), entry.getValue()), AlterConfigOp.OpType.SET))
            .toList();
        try (Admin admin = Admin.create(properties())) {
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), changes)).all().get();
        }
    }

    static String header(ConsumerRecord<?, ?> record, String name) {
        Header header = record.headers().lastHeader(name);
        return header == null ? "" : new String(header.value());
    }

    static void pause(long ms) {
        try {
            Thread.sleep(ms);
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
        }
    }
}
