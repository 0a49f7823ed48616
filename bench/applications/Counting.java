import java.util.Objects;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.processor.api.FixedKeyProcessor;
import org.apache.kafka.streams.processor.api.FixedKeyProcessorContext;
import org.apache.kafka.streams.processor.api.FixedKeyRecord;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/** A Kafka Streams application that counts the records of each key and forwards them, exactly once. */
final class Counting implements FixedKeyProcessor<String, byte[], byte[]> {
    private static final String STORE = "counts";

    private FixedKeyProcessorContext<String, byte[]> context;
    private KeyValueStore<String, Long> counts;

    /** Returns when the application is running. Its changelog topic is `OUTPUT-counts-changelog`. */
    static KafkaStreams start(Properties common, String input, String output) throws InterruptedException {
        var builder = new StreamsBuilder();
        // The store is in memory, because RocksDB would take CPU time from the brokers without changing their load.
        var store = Stores.inMemoryKeyValueStore(STORE);
        builder.addStateStore(Stores.keyValueStoreBuilder(store, Serdes.String(), Serdes.Long()));
        builder.stream(input, Consumed.with(Serdes.String(), Serdes.ByteArray()))
            // The harness writes one record without a key to check that a new topic is ready.
            .filter((key, value) -> key != null)
            .processValues(Counting::new, STORE)
            .to(output, Produced.with(Serdes.String(), Serdes.ByteArray()));
        var properties = new Properties();
        properties.putAll(common);
        properties.put("application.id", output);
        properties.put("processing.guarantee", "exactly_once_v2");
        properties.put("replication.factor", "3");
        var streams = new KafkaStreams(builder.build(), properties);
        var running = new CountDownLatch(1);
        streams.setStateListener((state, previous) -> {
            if (state == KafkaStreams.State.RUNNING) {
                running.countDown();
            }
        });
        streams.setUncaughtExceptionHandler(error -> {
            Applications.fail(error);
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
        if (!running.await(Clients.TIMEOUT_S, TimeUnit.SECONDS)) {
            throw new IllegalStateException("Kafka Streams is not running after " + Clients.TIMEOUT_S + " s");
        }
        return streams;
    }

    @Override
    public void init(FixedKeyProcessorContext<String, byte[]> context) {
        this.context = context;
        counts = context.getStateStore(STORE);
    }

    @Override
    public void process(FixedKeyRecord<String, byte[]> record) {
        counts.put(record.key(), Objects.requireNonNullElse(counts.get(record.key()), 0L) + 1);
        context.forward(record);
    }
}
