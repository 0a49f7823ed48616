package differential;

import static differential.Values.stream;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.stream.Stream;

/** What a request or a response of any API says about one partition, such as "a-0", as {@link View} shows it. */
record PartitionEntry(String partition, JsonNode fields) {
    static Stream<PartitionEntry> all(JsonNode message) {
        return all(message, "");
    }

    static Stream<JsonNode> of(JsonNode message, String partition) {
        return all(message).filter(entry -> entry.partition.equals(partition)).map(PartitionEntry::fields);
    }

    static Stream<PartitionEntry> all(JsonNode node, String outerTopic) {
        String topic = topic(node, outerTopic);
        for (String field : new String[] {"partitionIndex", "partition", "index"})
            if (node.has(field)) return Stream.of(new PartitionEntry(topic + "-" + node.get(field), node));
        return stream(node).flatMap(child -> all(child, topic));
    }

    /** The alias of a topic id begins with the topic's name. */
    static String topic(JsonNode node, String otherwise) {
        return Stream.of("name", "topic", "topicName", "topicId")
                .map(field -> node.path(field).asText("").replaceFirst("#.*", ""))
                .filter(name -> !name.isEmpty())
                .findFirst()
                .orElse(otherwise);
    }
}
