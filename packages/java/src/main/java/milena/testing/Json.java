package milena.testing;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/**
 * A value in a message of {@code milena --json}. It has its own parser, so that the jar brings no library that could
 * conflict with an application's. The input comes from the binary in the same jar, so it is not validated.
 */
record Json(Object value) {
    static Json parse(String line) {
        return new Parser(line).value();
    }

    /** Writes maps, lists, integers and null as such, and everything else as a string. */
    static String write(Object value) {
        if (value instanceof Map<?, ?> members) {
            return members.entrySet().stream()
                    .map(member -> write(member.getKey()) + ":" + write(member.getValue()))
                    .collect(Collectors.joining(",", "{", "}"));
        }
        if (value instanceof List<?> items) {
            return items.stream().map(Json::write).collect(Collectors.joining(",", "[", "]"));
        }
        if (value == null || value instanceof Integer || value instanceof Long) {
            return String.valueOf(value);
        }
        return value.toString().codePoints().mapToObj(Json::escape).collect(Collectors.joining("", "\"", "\""));
    }

    private static String escape(int character) {
        boolean isSpecial = character < ' ' || character == '"' || character == '\\';
        return isSpecial ? String.format("\\u%04x", character) : Character.toString(character);
    }

    Json get(String name) {
        return (Json) ((Map<?, ?>) value).get(name);
    }

    List<Json> items() {
        return ((List<?>) value).stream().map(Json.class::cast).toList();
    }

    /** A string or number as text, or null. */
    String text(String name) {
        Json member = get(name);
        return member == null ? null : (String) member.value;
    }

    private static final class Parser {
        private final String text;
        private int at;

        Parser(String text) {
            this.text = text;
        }

        Json value() {
            if (accept('{')) {
                Map<String, Json> members = new HashMap<>();
                while (!accept('}')) {
                    members.put((String) value().value, value());
                }
                return new Json(members);
            }
            if (accept('[')) {
                List<Json> items = new ArrayList<>();
                while (!accept(']')) {
                    items.add(value());
                }
                return new Json(items);
            }
            return new Json(accept('"') ? string() : literal());
        }

        /** Skips separators, and then the expected character if it follows. */
        private boolean accept(char expected) {
            while (" ,:".indexOf(text.charAt(at)) >= 0) {
                at++;
            }
            boolean follows = text.charAt(at) == expected;
            at += follows ? 1 : 0;
            return follows;
        }

        private String literal() {
            int start = at++;
            while (" ,]}".indexOf(text.charAt(at)) < 0) {
                at++;
            }
            String literal = text.substring(start, at);
            return literal.equals("null") ? null : literal;
        }

        private String string() {
            StringBuilder result = new StringBuilder();
            for (char next = text.charAt(at++); next != '"'; next = text.charAt(at++)) {
                result.append(next == '\\' ? escaped() : next);
            }
            return result.toString();
        }

        private char escaped() {
            char kind = text.charAt(at++);
            if (kind == 'u') {
                at += 4;
                return (char) Integer.parseInt(text, at - 4, at, 16);
            }
            int index = "bfnrt".indexOf(kind);
            return index < 0 ? kind : "\b\f\n\r\t".charAt(index);
        }
    }
}
