package differential;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.function.Predicate;

/**
 * A mismatch with its context.
 *
 * @param exchange the request to Apache Kafka, and its response
 * @param kafka that response as {@link View} shows it
 * @param history the exchanges of the sequence with Apache Kafka, including this one
 */
record Finding(Exchange exchange, Mismatch mismatch, JsonNode kafka, JsonNode milena, List<Exchange> history) {
String signature() { return exchange.api.name + " " + mismatch; }

JsonNode request() { return exchange.request; }

boolean follows(Predicate<Exchange> earlier) { return history.stream().anyMatch(other -> other != exchange && earlier.test(other)); }
}
