package differential;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.function.Function;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/** Builds and reads the untyped values from which messages are made. */
final class Values {
    static final ObjectMapper JSON = new ObjectMapper();
    static final long STARTED_MS = System.currentTimeMillis();
    /** Records have timestamps shortly after this, so that they cannot be mistaken for a broker's clock. */
    static final long PAST_MS = STARTED_MS - 7_200_000;

    private Values() {}

    static Map<String, Object> of(Object... pairs) {
        var map = new LinkedHashMap<String, Object>();
        for (int i = 0; i < pairs.length; i += 2) map.put((String) pairs[i], pairs[i + 1]);
        return map;
    }

    static Object[] pairs(Map<String, Object> map) {
        return map.keySet().stream()
                .flatMap(key -> Stream.of(key, map.get(key)))
                .toArray();
    }

    static List<Map<String, Object>> one(Object... pairs) {
        return List.of(of(pairs));
    }

    static <T, R> List<R> map(List<T> items, Function<T, R> function) {
        return items.stream().map(function).toList();
    }

    static Stream<JsonNode> stream(JsonNode array) {
        return StreamSupport.stream(array.spliterator(), false);
    }

    static boolean ok(JsonNode response) {
        return response.findValuesAsText("errorCode").stream().allMatch("NONE"::equals);
    }

    static <T> T unchecked(Callable<T> action) {
        try {
            return action.call();
        } catch (Exception error) {
            throw new IllegalStateException(error);
        }
    }

    /** The JSON text without quotes and default values, cut to a length. */
    static String brief(JsonNode node, int length) {
        String text = node.toString()
                .replaceAll("(?<=mmm)m+|\"\\w+\":(\"NONE\"|false),?|\"errorMessage\":null,?", "")
                .replace("\"\"", "''")
                .replace("\"", "");
        return text.length() > length ? text.substring(0, length) + "..." : text;
    }
}
