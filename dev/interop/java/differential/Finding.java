package differential;

import static org.apache.kafka.common.protocol.ApiKeys.DELETE_RECORDS;
import static org.apache.kafka.common.protocol.ApiKeys.INCREMENTAL_ALTER_CONFIGS;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.apache.kafka.common.protocol.ApiKeys;

/**
 * A mismatch with its context.
 *
 * @param exchange the request to Apache Kafka, and its response
 * @param kafka that response as {@link View} shows it
 * @param history the exchanges of the sequence with Apache Kafka, including this one
 */
record Finding(Exchange exchange, Mismatch mismatch, JsonNode kafka, JsonNode milena, List<Exchange> history) {
    String signature() {
        return exchange.api.name + " " + mismatch;
    }

    JsonNode request() {
        return exchange.request;
    }

    long theirs() {
        return mismatch.kafka().asLong();
    }

    long ours() {
        return mismatch.milena().asLong();
    }

    /** The structure of Apache Kafka's response that has the field. */
    JsonNode theirEntry() {
        return mismatch.parent().kafka();
    }

    JsonNode ourEntry() {
        return mismatch.parent().milena();
    }

    /** The topic of a partition's field. */
    String topic() {
        return PartitionEntry.topic(theirEntry(), PartitionEntry.topic(mismatch.parent().parent().kafka(), ""));
    }

    String partition() {
        return PartitionEntry.all(theirEntry(), topic()).findFirst().orElseThrow().partition();
    }

    /** The group that the field belongs to, or else that of the request. */
    JsonNode group() {
        for (Mismatch outer = mismatch.parent(); outer != null; outer = outer.parent())
            if (outer.kafka().has("groupId")) return outer.kafka().get("groupId");
        return exchange.shownRequest.path("groupId");
    }

    Stream<Exchange> earlier(ApiKeys api) {
        return history.stream().filter(other -> other != exchange && other.api == api);
    }

    /** The exchanges about {@link #group}, including this one. */
    Stream<Exchange> inGroup(ApiKeys api) {
        return history.stream().filter(other -> other.api == api && isAbout(group(), other));
    }

    /** The exchanges of all APIs about {@link #group}, without this one. */
    List<Exchange> earlierInGroup() {
        return earlierInGroup(group());
    }

    List<Exchange> earlierInGroup(JsonNode group) {
        return history.stream().filter(other -> other != exchange && isAbout(group, other)).toList();
    }

    private static boolean isAbout(JsonNode group, Exchange other) {
        return other.shownRequest.path("groupId").equals(group);
    }

    /** The offset to which DeleteRecords has last moved the partition's log start, or 0. */
    long logStart(String partition) {
        return earlier(DELETE_RECORDS)
                .flatMap(deletion -> PartitionEntry.of(deletion.shownResponse, partition))
                .filter(Values::ok)
                .mapToLong(result -> result.get("lowWatermark").asLong())
                .reduce(0, (older, newer) -> newer);
    }

    /** The values that a key of a topic or a group has been set to. */
    Stream<String> configs(String resource, String key) {
        return earlier(INCREMENTAL_ALTER_CONFIGS)
                .filter(change -> change.shownRequest.findPath("resourceName").asText().equals(resource))
                .flatMap(change -> change.request.findParents("value").stream())
                .filter(config -> config.get("name").asText().equals(key))
                .map(config -> config.get("value").asText());
    }

    /** This finding without the history before the first exchange that matches. */
    Finding since(Predicate<Exchange> first) {
        return new Finding(exchange, mismatch, kafka, milena, history.stream().dropWhile(first.negate()).toList());
    }

    boolean follows(Predicate<Exchange> earlier) {
        return history.stream().anyMatch(other -> other != exchange && earlier.test(other));
    }
}
