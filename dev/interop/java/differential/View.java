package differential;

import static differential.Values.JSON;
import static differential.Values.PAST_MS;
import static differential.Values.STARTED_MS;
import static differential.Values.ok;
import static differential.Values.stream;
import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.BinaryNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.internals.ConsumerProtocol;
import org.apache.kafka.common.Uuid;

/** Replaces what a broker generates with names that are the same for both, and sorts lists whose order has no meaning. */
final class View {
    static final Pattern MEMBER_ID = Pattern.compile("(\\w+)-\\p{XDigit}{8}(-\\p{XDigit}{4}){3}-\\p{XDigit}{12}");
    static final Pattern OTHER_RUN = Pattern.compile("r\\d{10}-|barrier|(^| )__");
    static final Set<String> IGNORED = Set.of("throttleTimeMs", "port", "documentation");
    static final Set<String> ORDERED =
            Set.of("records", "contents", "filterResults", "synonyms", "acknowledgeTypes", "protocols", "replicaNodes");
    static final Set<String> LISTINGS =
            Set.of("groups", "transactionStates", "configResources", "topics", "entries", "results");
    static final List<String> KEYS = List.of(
            "name",
            "topic",
            "topicName",
            "topicId",
            "groupId",
            "memberId",
            "transactionalId",
            "key",
            "user",
            "index",
            "partition",
            "partitionIndex",
            "partitionId",
            "producerId",
            "resourceType",
            "resourceName",
            "entity",
            "firstOffset",
            "subtopologyId",
            "nodeId");
    private static final Comparator<Map.Entry<String, JsonNode>> BY_KEY =
            Map.Entry.<String, JsonNode>comparingByKey().thenComparing(entry -> entry.getValue().toString());

    final Map<String, String> aliases = new HashMap<>();
    final Map<String, Integer> counts = new HashMap<>();
    final String prefix;
    /** KAFKA.md: Milena raises the epoch of a share group when its offsets are reset. */
    boolean hidesGroupEpochs;

    View(String prefix) {
        this.prefix = prefix;
    }

    String alias(String kind, String id) {
        return aliases.computeIfAbsent(id, unused -> kind + "#" + counts.merge(kind, 1, Integer::sum));
    }

    /** A member id is numbered when its member receives it, because lists of members are in a random order. */
    JsonNode ofResponse(JsonNode response) {
        String id = response.path("memberId").asText().replace(prefix, "");
        Matcher generated = MEMBER_ID.matcher(id);
        if (generated.matches()) alias(generated.group(1), id);
        else if (id.length() == 22) alias("member", id);
        return of("", response);
    }

    private String memberAlias(String kind, String id) {
        return aliases.getOrDefault(id, kind + "#new");
    }

    JsonNode of(String field, JsonNode node) {
        if (node.isObject()) {
            ObjectNode object = JSON.createObjectNode();
            for (var entry : node.properties()) {
                if (!IGNORED.contains(entry.getKey())) object.set(entry.getKey(), of(entry.getKey(), entry.getValue()));
            }
            if (node.has("acquiredRecords")) {
                object.putArray("acquiredBatches")
                        .addAll(stream(object.remove("records"))
                                .filter(batch -> isAcquired(batch, node))
                                .toList());
            }
            return object;
        }
        if (node.isArray()) {
            Stream<JsonNode> items =
                    field.equals("responses") && node.findValue("records") != null ? fetched(node) : stream(node);
            if (field.equals("acquiredRecords")) items = items.flatMap(View::deliveries);
            items = items.filter(item -> !LISTINGS.contains(field) || !isForeign(item))
                    .map(item -> of(field, item));
            if (!ORDERED.contains(field))
                items = items.map(item -> Map.entry(key(item), item)).sorted(BY_KEY).map(Map.Entry::getValue);
            return JSON.createArrayNode().addAll(items.toList());
        }
        String text = text(field, node);
        return text == null ? node : TextNode.valueOf(text);
    }

    String text(String field, JsonNode node) {
        long number = node.longValue();
        if (field.equals("topicId"))
            return node.asText().equals(Uuid.ZERO_UUID.toString())
                    ? ""
                    : aliases.getOrDefault(node.asText(), "unknown");
        if ((field.equals("memberId") || field.equals("leader"))
                && node.asText().length() == 22) return memberAlias("member", node.asText());
        if (hidesGroupEpochs && number > 0 && field.matches("(member|group|assignment)Epoch")) return "hidden";
        if (node.isTextual())
            return MEMBER_ID
                    .matcher(node.asText().replace(prefix, ""))
                    .replaceAll(id -> memberAlias(id.group(1), id.group()));
        if (node.isBinary()) return protocolBytes(((BinaryNode) node).binaryValue());
        if (field.endsWith("roducerId") && number > 0) return alias("producer", node.asText());
        // Apache Kafka names a random broker as the controller.
        if (field.equals("controllerId") && number > 0) return "broker";
        if (field.equals("sessionId") && number != 0) return "session";
        if (number >= STARTED_MS && number <= System.currentTimeMillis()) return "now";
        return number >= PAST_MS && number < STARTED_MS ? "T" + (number - PAST_MS) : null;
    }

    /** The order of the topics in an assignment that the broker wrote depends on their ids. */
    String protocolBytes(byte[] bytes) {
        try {
            var partitions = ConsumerProtocol.deserializeAssignment(ByteBuffer.wrap(bytes))
                    .partitions();
            return ("v" + bytes[1]
                            + partitions.stream().map(Object::toString).sorted().toList())
                    .replace(prefix, "");
        } catch (RuntimeException notAnAssignment) {
            String printable = new String(bytes, UTF_8).replace(prefix, "").replaceAll("\\W+", ".");
            return bytes.length == 0 ? "" : printable + Integer.toHexString(Arrays.hashCode(bytes));
        }
    }

    /** The partitions of a fetch, however they are grouped by topic. A share fetch need not list a partition without news. */
    static Stream<JsonNode> fetched(JsonNode topics) {
        return stream(topics).flatMap(topic -> stream(topic.get("partitions"))
                .filter(part -> !(ok(part)
                        && part.path("acknowledgeErrorCode").asText().equals("NONE")
                        && part.get("acquiredRecords").isEmpty()))
                .map(part -> ((ObjectNode) topic)
                        .deepCopy()
                        .<ObjectNode>without("partitions")
                        .setAll((ObjectNode) part)));
    }

    static boolean isAcquired(JsonNode batch, JsonNode partition) {
        return stream(partition.get("acquiredRecords"))
                .anyMatch(range -> range.get("firstOffset").asLong()
                                <= batch.get("last").asLong()
                        && range.get("lastOffset").asLong() >= batch.get("base").asLong());
    }

    static Stream<JsonNode> deliveries(JsonNode range) {
        return LongStream.rangeClosed(
                        range.get("firstOffset").asLong(),
                        range.get("lastOffset").asLong())
                .mapToObj(offset -> TextNode.valueOf(offset + "x" + range.get("deliveryCount")));
    }

    /** The group with the empty name is shared by all runs. */
    boolean isForeign(JsonNode item) {
        return OTHER_RUN.matcher(key(item).replace(prefix, "")).find()
                || item.has("groupType") && item.get("groupId").asText().isEmpty();
    }

    static String key(JsonNode item) {
        return KEYS.stream()
                .map(item::path)
                .map(value -> value.isContainerNode() ? value.toString() : value.asText())
                .collect(Collectors.joining(" "));
    }
}
