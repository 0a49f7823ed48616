package harness;

import java.io.IOException;
import java.nio.file.Files;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.TreeMap;
import java.util.stream.Stream;

/** The file {@code verdicts.txt}, which explains each test that does not pass. */
final class Verdicts {
    enum Kind { DOES_NOT_APPLY, LEFT_OUT, FAILS_ON_KAFKA, DIFFERENCE }

    /** The subject is the name of a class, a method or a variant. An intermittent one can pass by chance. */
    record Verdict(Kind kind, String subject, boolean isIntermittent) {}

    private static final String INTERMITTENT = " (intermittent)";

    private final Map<String, Verdict> bySubject = new TreeMap<>();

    Verdicts() throws IOException {
        String differences = Files.readString(Options.PROJECT.resolve("KAFKA.md"));
        Kind kind = null;
        for (String line : Files.readAllLines(Options.PROJECT.resolve("dev/interop/kafka-tests/verdicts.txt"))) {
            if (line.isBlank() || line.strip().startsWith("#")) {
                continue;
            }
            if (!line.startsWith(" ")) {
                kind = parseHeading(line, differences);
            } else if (!Options.IS_CONTROL || kind == Kind.LEFT_OUT || kind == Kind.FAILS_ON_KAFKA) {
                String subject = line.replace(INTERMITTENT, "").strip();
                bySubject.put(subject, new Verdict(Objects.requireNonNull(kind), subject, line.endsWith(INTERMITTENT)));
            }
        }
    }

    private static Kind parseHeading(String line, String differences) {
        String[] parts = line.split(": ", 2);
        Kind kind = Kind.valueOf(parts[0].toUpperCase(Locale.ROOT).replace(' ', '_'));
        String reason = parts[1];
        if (kind == Kind.DIFFERENCE && !differences.contains("\n| " + reason + " |")) {
            throw new IllegalArgumentException("KAFKA.md does not list the difference: " + reason);
        }
        return kind;
    }

    /** Returns the verdict of the variant, or else of its method, or else of its class. */
    Optional<Verdict> find(String test) {
        return Stream.of(test, test.split("\\[")[0], test.split("#")[0])
            .map(bySubject::get)
            .filter(Objects::nonNull)
            .findFirst();
    }

    List<Verdict> ofModule(String module) {
        return bySubject.values().stream().filter(verdict -> verdict.subject().startsWith(module + "/")).toList();
    }
}
