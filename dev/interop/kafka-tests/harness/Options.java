package harness;

import java.nio.file.Path;
import java.time.Duration;
import java.util.regex.Pattern;

/** The system properties that the script {@code run} sets. README.md describes those that a user can choose. */
final class Options {
    static final Path PROJECT = Path.of(get("project", ""));
    /** Has the jars and the compiled classes. */
    static final Path BUILD = Path.of(get("build", ""));
    static final Path OUTPUT = Path.of(get("output", ""));
    static final String RELEASE = get("release", "");
    static final String BINARY = get("binary", "");
    static final boolean IS_CONTROL = get("server", "milena").equals("apache");
    static final Pattern SELECTION = Pattern.compile(get("select", ""));
    static final int LANES = Integer.parseInt(get("lanes", "8"));
    static final int REPEATS = Integer.parseInt(get("repeats", "0"));
    static final int REPEAT_LANES = Integer.parseInt(get("repeat-lanes", "1"));
    static final int PASSES_MIN = Integer.parseInt(get("passes", "1"));
    static final Duration TIMEOUT = Duration.ofSeconds(Long.parseLong(get("seconds", "7200")));
    static final boolean HAS_SOFT_ASSERTIONS = Boolean.parseBoolean(get("soft", "false"));

    private Options() {}

    private static String get(String name, String fallback) {
        return System.getProperty("harness." + name, fallback);
    }
}
