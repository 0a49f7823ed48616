package differential;

import static differential.Values.JSON;
import static differential.Values.stream;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.List;

/**
 * A field whose values differ. If both are lists, each holds only the items that the other lacks.
 *
 * @param parent the structures that contain the field, or null for the whole responses
 */
record Mismatch(String path, JsonNode kafka, JsonNode milena, Mismatch parent) {
    /** Of a structure whose error codes differ, only these are reported. */
    static void find(String path, JsonNode kafka, JsonNode milena, Mismatch parent, List<Mismatch> found) {
        if (kafka.equals(milena)) return;
        var whole = new Mismatch(path, kafka, milena, parent);
        if (kafka.isObject() && milena.isObject()) {
            if (!kafka.path("errorCode").equals(milena.path("errorCode"))) {
                found.add(new Mismatch(path + "/errorCode", kafka.path("errorCode"), milena.path("errorCode"), whole));
                return;
            }
            String here = kafka.path("errorCode").asText("NONE").equals("NONE")
                    ? path
                    : path + "(" + kafka.get("errorCode").asText() + ")";
            kafka.fieldNames()
                    .forEachRemaining(name -> find(here + "/" + name, kafka.get(name), milena.path(name), whole, found));
        } else if (kafka.isArray() && milena.isArray() && kafka.size() == milena.size()) {
            for (int i = 0; i < kafka.size(); i++) find(path, kafka.get(i), milena.get(i), parent, found);
        } else if (kafka.isArray() && milena.isArray()) {
            found.add(new Mismatch(path, without(kafka, milena), without(milena, kafka), parent));
        } else {
            found.add(whole);
        }
    }

    static JsonNode without(JsonNode items, JsonNode others) {
        var rest = new ArrayList<>(stream(items).toList());
        others.forEach(rest::remove);
        return JSON.createArrayNode().addAll(rest);
    }

    boolean isText() {
        return path.endsWith("rrorMessage") || path.endsWith("/statusDetail");
    }

    boolean changesState() {
        // A request that still waits can take effect later.
        if (milena.asText().equals("NO_RESPONSE")) return true;
        if (path.endsWith("rrorCode")) return !isRefusal(kafka) || !isRefusal(milena);
        return !isText()
                && !path.contains("(")
                && !path.matches(".*/(configs|currentLeader|logStartOffset|abortedTransactions|\\w+Ms|protocolType).*");
    }

    static boolean isRefusal(JsonNode error) {
        return !error.asText("NONE").matches("|NONE|MEMBER_ID_REQUIRED|CONCURRENT.*");
    }

    @Override
    public String toString() {
        if (kafka.isArray() && milena.isArray())
            return path + (milena.size() > kafka.size() ? ": Milena has more" : ": Milena has fewer");
        if (milena.asText().equals(Messages.FRAGMENT)) return path + ": Milena has only " + Messages.FRAGMENT;
        if (path.matches(".*(rrorCode|State)"))
            return path + ": " + kafka.asText("NONE") + ", Milena " + milena.asText("NONE");
        return path + (kafka.isNull() ? ": null only in Kafka" : milena.isNull() ? ": null only in Milena" : "");
    }
}
