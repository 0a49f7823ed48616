package differential;

import static differential.Values.JSON;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import org.apache.kafka.common.protocol.ApiKeys;

/**
 * If a request repeats an entry, Apache Kafka can repeat its description, and Milena returns it once. For a topic in
 * DescribeShareGroupOffsets, it is the reverse. The repeats are merged before the comparison, so that the fields of the
 * description are still compared.
 */
final class Repeats {
    /** The first cells of the rows in KAFKA.md. */
    private static final String IN_KAFKA =
            "A request for configs, groups, offsets, transactions or producers repeats an entry";
    private static final String IN_MILENA =
            "A request about offsets or transactions has a duplicate, or a topic without partitions";

    private static final Pattern APIS = Pattern.compile(
            "Describe(Configs|Groups|Producers|ShareGroupOffsets|Transactions)|\\w+GroupDescribe|OffsetFetch");
    private static final List<String> LISTS = List.of("results", "groups", "transactionStates", "topics", "partitions");

    private Repeats() {}

    /** The known situation that explains the repeats in the responses, as {@link View} shows them, or null. */
    static String situation(Exchange exchange, JsonNode kafka, JsonNode milena) {
        if (APIS.matcher(exchange.api.name).matches() && occurIn(kafka)) return IN_KAFKA;
        boolean repeatsShareTopic = exchange.api == ApiKeys.DESCRIBE_SHARE_GROUP_OFFSETS
                && Values.stream(exchange.request.path("groups")).anyMatch(Repeats::namesTopicTwice);
        return repeatsShareTopic && occurIn(milena) ? IN_MILENA : null;
    }

    private static boolean occurIn(JsonNode response) {
        return !merge(response).equals(response);
    }

    private static boolean namesTopicTwice(JsonNode group) {
        List<String> names = group.findValuesAsText("topicName");
        return names.stream().distinct().count() < names.size();
    }

    static JsonNode merge(JsonNode structure) {
        JsonNode merged = structure.deepCopy();
        for (String field : LISTS) {
            if (merged.get(field) instanceof ArrayNode entries) ((ObjectNode) merged).set(field, mergeEntries(entries));
        }
        return merged;
    }

    /** Entries that differ only in their lists become one entry with the items of all. */
    private static JsonNode mergeEntries(ArrayNode entries) {
        Map<JsonNode, JsonNode> distinct = new HashMap<>();
        for (JsonNode entry : entries) {
            JsonNode key = entry instanceof ObjectNode object ? object.deepCopy().remove(LISTS) : entry;
            distinct.merge(key, entry, Repeats::appendLists);
        }

        List<JsonNode> sorted = distinct.values().stream()
                .map(Repeats::merge)
                .sorted(Comparator.comparing(View::key).thenComparing(JsonNode::toString))
                .toList();
        return JSON.createArrayNode().addAll(sorted);
    }

    private static JsonNode appendLists(JsonNode first, JsonNode repeat) {
        for (String field : LISTS) {
            if (first.get(field) instanceof ArrayNode items) repeat.path(field).forEach(items::add);
        }
        return first;
    }
}
