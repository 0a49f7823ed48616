import java.io.File;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.zip.ZipEntry;
import java.util.zip.ZipFile;

import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;

/** Converts the JSON schemas in Kafka's jars to the notation of crates/wire/protocol/messages. */
final class ReleaseMessages {
    private static final ObjectMapper JSON = new ObjectMapper().enable(JsonParser.Feature.ALLOW_COMMENTS);

    private ReleaseMessages() {}

    /** Returns the lines of each file, by its path in that folder. */
    static Map<String, List<String>> files() throws IOException {
        Map<String, List<String>> files = new TreeMap<>();
        for (String jar : System.getProperty("java.class.path").split(File.pathSeparator)) {
            String name = new File(jar).getName();
            // A broker never reads the messages that the members of a Streams application exchange.
            if (!name.matches("kafka[-_].*\\.jar") || name.startsWith("kafka-streams")) continue;
            String module = name.replaceAll("^kafka-|-\\d.*", "");
            for (JsonNode message : schemas(jar).values()) {
                boolean isRemoved = message.path("validVersions").asText().equals("none");
                if (isRemoved) continue;
                addMessage(message, files.computeIfAbsent(path(message, module), ignored -> new ArrayList<>()));
            }
        }
        return files;
    }

    /** They are sorted by name, so a request precedes its response. */
    private static Map<String, JsonNode> schemas(String jar) throws IOException {
        Map<String, JsonNode> schemas = new TreeMap<>();
        try (ZipFile zip = new ZipFile(jar)) {
            for (ZipEntry entry : Collections.list(zip.entries())) {
                if (!entry.getName().endsWith(".json")) continue;
                JsonNode schema = JSON.readTree(zip.getInputStream(entry));
                if (schema.has("validVersions")) schemas.put(schema.get("name").asText(), schema);
            }
        }
        return schemas;
    }

    private static String path(JsonNode message, String module) {
        String name = message.get("name").asText();
        return switch (message.get("type").asText()) {
            case "request", "response" ->
                "api/%03d-%s.txt".formatted(message.get("apiKey").asInt(), name.replaceAll("(Request|Response)$", ""));
            case "header" -> "header/" + name + ".txt";
            default -> "records-" + module + "/" + name + ".txt";
        };
    }

    private static void addMessage(JsonNode message, List<String> lines) {
        lines.add(message.get("name").asText() + " = " + message.get("type").asText()
            + value(message, "apiKey", "key")
            + value(message, "validVersions", "versions")
            + value(message, "flexibleVersions", "flexible")
            + flag(message, "latestVersionUnstable", "latest unstable")
            + value(message, "listeners", "listeners")
            + value(message, "deprecatedVersions", "deprecated"));
        addFields(message, "  ", lines);
        for (JsonNode struct : message.path("commonStructs")) {
            lines.add("  struct " + struct.get("name").asText() + ": " + struct.path("versions").asText());
            addFields(struct, "    ", lines);
        }
    }

    private static void addFields(JsonNode parent, String indent, List<String> lines) {
        for (JsonNode field : parent.path("fields")) {
            lines.add(indent + field.get("name").asText() + ": " + field.get("type").asText()
                + " | " + field.path("versions").asText("all")
                + value(field, "nullableVersions", "nullable")
                + (field.has("tag") ? value(field, "tag", "tag") + " in " + field.get("taggedVersions").asText() : "")
                + value(field, "flexibleVersions", "flexible")
                + value(field, "default", "default")
                + flag(field, "ignorable", "ignorable")
                + flag(field, "mapKey", "key")
                + value(field, "entityType", "entity")
                + flag(field, "zeroCopy", "zerocopy"));
            addFields(field, indent + "  ", lines);
        }
    }

    /** Kafka's generator treats JSON's null as an absent property. A default of null is the string "null". */
    private static String value(JsonNode node, String property, String label) {
        if (!node.hasNonNull(property)) return "";
        JsonNode value = node.get(property);
        String text = value.isArray() ? String.join(",", JSON.convertValue(value, String[].class)) : value.asText();
        return " | " + label + " " + (text.isEmpty() ? "\"\"" : text);
    }

    private static String flag(JsonNode node, String property, String label) {
        return node.path(property).asBoolean() ? " | " + label : "";
    }
}
