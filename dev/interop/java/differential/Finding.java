package differential;

import static org.apache.kafka.common.protocol.ApiKeys.INCREMENTAL_ALTER_CONFIGS;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.function.Predicate;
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

    boolean follows(ApiKeys api) {
        return follows(earlier -> earlier.api == api);
    }

    /** Whether an earlier change of a configuration mentions this key or value. */
    boolean followsConfig(String text) {
        return follows(earlier -> earlier.api == INCREMENTAL_ALTER_CONFIGS
                && earlier.request.toString().contains(text));
    }

    boolean follows(Predicate<Exchange> earlier) {
        return history.stream().anyMatch(other -> other != exchange && earlier.test(other));
    }
}
