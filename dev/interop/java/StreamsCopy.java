import java.time.Duration;
import java.util.*;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.*;
import org.apache.kafka.streams.processor.api.Processor;
import org.apache.kafka.streams.processor.api.ProcessorContext;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.logging.log4j.Level;
import org.apache.logging.log4j.core.config.Configurator;

/**
 * Copies TOPIC to TOPIC-copy with Kafka Streams and exactly_once_v2 until nothing is left; says from time to time how many
 * records it has copied. Arguments: BOOTSTRAP TOPIC APPLICATION INSTANCE STATE_DIR.
 */
public final class StreamsCopy {
    /** Gives each record the number of its partition as key, so that it can be sent to the same one. */
    static final class Place implements Processor<String, String, Integer, String> {
        private ProcessorContext<Integer, String> context;
        private long seen;

        @Override public void init(ProcessorContext<Integer, String> context) { this.context = context; }

        @Override public void process(Record<String, String> record) {
            // Slow enough to be killed amid its work.
            if (++seen % 100 == 0) LockSupport.parkNanos(5_000_000);
            context.forward(record.withKey(context.recordMetadata().get().partition()));
        }
    }

    public static void main(String[] words) throws Exception {
        Configurator.setRootLevel(Level.ERROR);
        String topic = words[1], application = words[2];
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(topic, Consumed.with(Serdes.String(), Serdes.String())).process(Place::new)
            .to(topic + "-copy", Produced.with(Serdes.Integer(), Serdes.String(),
                (name, partition, value, partitions) -> Optional.of(Set.of(partition))));
        KafkaStreams streams = new KafkaStreams(builder.build(), config(words));
        streams.setUncaughtExceptionHandler(error -> StreamThreadExceptionResponse.REPLACE_THREAD);
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", words[0]))) {
            long before = -1, all = 0;
            while (true) {
                try {
                    if (before < 0) {
                        all = ends(admin, topic);
                        before = committed(admin, application);
                        streams.start();
                    }
                    long now = committed(admin, application);
                    System.out.println("copied " + (now - before));
                    if (now == all) break;
                } catch (java.util.concurrent.ExecutionException away) {
                    // The node is down.
                }
                System.out.flush();
                Thread.sleep(50);
            }
            System.out.println("done");
        }
        streams.close(Duration.ofSeconds(20));
        System.out.flush();
        Runtime.getRuntime().halt(0);
    }

    static Properties config(String[] words) {
        Properties config = new Properties();
        config.put("bootstrap.servers", words[0]);
        config.put("application.id", words[2]);
        config.put("state.dir", words[4]);
        config.put("processing.guarantee", "exactly_once_v2");
        config.put("commit.interval.ms", 40);
        config.put("main.consumer.group.instance.id", words[3]);
        config.put("consumer.auto.offset.reset", "earliest");
        config.put("consumer.max.poll.records", 250);
        // A killed instance has another transactional id than the next one: only the timeout ends its transaction.
        config.put("producer.transaction.timeout.ms", 3000);
        config.put("producer.delivery.timeout.ms", 3000);
        config.put("producer.request.timeout.ms", 2000);
        config.put("producer.linger.ms", 1);
        return config;
    }

    static long committed(Admin admin, String group) throws Exception {
        long sum = 0;
        var offsets = admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
        for (var offset : offsets.values()) if (offset != null) sum += offset.offset();
        return sum;
    }

    static long ends(Admin admin, String topic) throws Exception {
        Map<TopicPartition, OffsetSpec> asked = new HashMap<>();
        for (var p : admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions()) {
            asked.put(new TopicPartition(topic, p.partition()), OffsetSpec.latest());
        }
        long sum = 0;
        for (var end : admin.listOffsets(asked).all().get().values()) sum += end.offset();
        return sum;
    }
}
