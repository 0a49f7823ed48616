package differential;

import static differential.Values.PAST_MS;
import static differential.Values.map;
import static differential.Values.of;
import static differential.Values.one;
import static org.apache.kafka.common.protocol.ApiKeys.INCREMENTAL_ALTER_CONFIGS;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Map;
import java.util.function.BiFunction;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.ApiKeys;

/** The random choices and the requests that all steps are made of. Each subclass has the steps of one subject. */
abstract class Steps {
    static final int TOPIC = 2, CLIENT_METRICS = 16, GROUP = 32;
    /** No timeout may expire during a sequence. */
    static final int LONG_TIMEOUT_MS = 1_200_000;

    static final Uuid UNKNOWN_ID = new Uuid(7, 7);

    final Session session;
    final String prefix;

    Steps(Session session) {
        this.session = session;
        prefix = session.prefix;
    }

    JsonNode call(ApiKeys api, int version, Object... fields) {
        Exchange exchange = session.send(false, api, version, of(fields));
        return exchange.await(exchange.odd ? Exchange.ODD_TIMEOUT_MS : Exchange.TIMEOUT_MS);
    }

    JsonNode callAny(ApiKeys api, Object... fields) {
        return call(api, version(api), fields);
    }

    void change(ApiKeys api, int version, Object... fields) {
        call(api, version, fields);
        session.settleMetadata();
    }

    void set(int type, String name, String... settings) {
        if (settings[0].startsWith("segment.ms")) session.rollingTopics.add(name);
        change(
                INCREMENTAL_ALTER_CONFIGS,
                1,
                "resources",
                one(
                        "resourceType",
                        type,
                        "resourceName",
                        name,
                        "configs",
                        map(
                                List.of(settings),
                                setting -> of("name", setting.split("=")[0], "value", setting.split("=")[1]))));
    }

    int between(int low, int high) {
        return session.random.nextInt(low, high + 1);
    }

    boolean percent(int chance) {
        return session.random.nextInt(100) < chance;
    }

    @SafeVarargs
    @SuppressWarnings("varargs")
    final <T> T pick(T... values) {
        return values[(int) (session.random.nextDouble() * values.length)];
    }

    boolean odd() {
        boolean chosen = session.random.nextDouble() < session.step.oddRate() && session.allowsOdd;
        session.odd |= chosen;
        return chosen;
    }

    @SafeVarargs
    @SuppressWarnings("varargs")
    final <T> T usually(T value, T... oddValues) {
        return odd() ? pick(oddValues) : value;
    }

    int version(ApiKeys api) {
        return version(api, api.messageType.lowestSupportedVersion());
    }

    int version(ApiKeys api, int lowest) {
        return percent(40) ? api.latestVersion(false) : between(lowest, api.latestVersion(false));
    }

    /** One to three distinct values; if odd, none or a duplicate. */
    <T> List<T> some(Supplier<T> source) {
        List<T> values =
                Stream.generate(source).limit(pick(1, 1, 2, 3)).distinct().toList();
        return usually(values, List.of(), List.of(values.get(0), values.get(0)));
    }

    int stale(int epoch) {
        return percent(10) ? Math.max(0, epoch - pick(1, 1, 2)) : usually(epoch, epoch + 1, -1, 32767);
    }

    List<String> names(String... names) {
        return map(List.of(names), name -> prefix + name);
    }

    String topic() {
        return usually(
                prefix + (percent(92) ? pick("a", "a", "b") : pick("c.d", "c.d", "c_d")), "", prefix + "no good");
    }

    Uuid currentId(String topic) {
        return session.topicIds.getOrDefault(topic, List.of(UNKNOWN_ID)).get(0);
    }

    Uuid topicId(String topic) {
        List<Uuid> ids = session.topicIds.getOrDefault(
                topic, List.of(new Uuid(7, topic.replace(prefix, "").hashCode())));
        return usually(ids.get(percent(10) && ids.size() > 1 ? 1 : 0), Uuid.ZERO_UUID, UNKNOWN_ID);
    }

    int partition() {
        return usually(percent(93) ? pick(0, 0, 0, 1) : pick(2, 9), -1, Integer.MAX_VALUE);
    }

    String group() {
        return usually(prefix + (percent(88) ? "g" : "h"), "", prefix + "none");
    }

    /** The APIs have several names for the same fields. */
    Map<String, Object> topic(String name, Uuid id, Object partitions) {
        return of(
                "name",
                name,
                "topic",
                name,
                "topicName",
                name,
                "topicId",
                id,
                "partitions",
                partitions,
                "partitionIndexes",
                partitions,
                "partitionData",
                partitions);
    }

    Map<String, Object> partition(int index, Object... fields) {
        Map<String, Object> partition = of(fields);
        partition.putAll(of("index", index, "partition", index, "partitionIndex", index));
        return partition;
    }

    List<Map<String, Object>> partitions(BiFunction<String, Integer, Object> entry) {
        return map(
                some(this::topic),
                name -> topic(name, topicId(name), map(some(() -> partition()), index -> entry.apply(name, index))));
    }

    List<Map<String, Object>> partitionIndexes() {
        return partitions((topic, index) -> index);
    }

    long timestamp() {
        return PAST_MS + 5_000L * between(0, 20);
    }

    long offset(String topic, int index) {
        long end = session.ends.getOrDefault(new TopicPartition(topic, index), 0L);
        return usually(
                pick(0L, end, end + 1, end / 2, Math.max(0, end - 1), (long) (session.random.nextDouble() * end)),
                -1L,
                -2L,
                Long.MAX_VALUE);
    }
}
