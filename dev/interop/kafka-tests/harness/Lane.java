package harness;

import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Predicate;

/** The state of a running job. Each thread that the job starts inherits it. */
public final class Lane {
    private static final InheritableThreadLocal<Lane> CURRENT = new InheritableThreadLocal<>();
    private static final Lane WITHOUT_JOB = new Lane("", uniqueId -> false);
    private static final int SOFT_FAILURES_MAX = 50;

    final String job;
    final Predicate<String> isSettled;
    final List<Node> nodes = new CopyOnWriteArrayList<>();
    final Map<String, Object> globals = new ConcurrentHashMap<>();
    final ByteArrayOutputStream printed = new ByteArrayOutputStream();
    final PrintStream output = new PrintStream(printed, true);
    final List<Throwable> failures = new CopyOnWriteArrayList<>();
    final AtomicInteger keyPairsUsed = new AtomicInteger();
    volatile boolean hasLaunchedNode;
    /** The first thing that the current test needed, and that only a broker in the test's JVM has. */
    volatile String missingFeature;

    private Lane(String job, Predicate<String> isSettled) {
        this.job = job;
        this.isSettled = isSettled;
    }

    static Lane begin(String job, Predicate<String> isSettled) {
        CURRENT.set(new Lane(job, isSettled));
        return current();
    }

    public static Lane current() {
        return Objects.requireNonNullElse(CURRENT.get(), WITHOUT_JOB);
    }

    /** Records a missing feature. Returns an Error, because the tests' retry loops catch exceptions. */
    Error needs(String feature) {
        if (missingFeature == null) {
            missingFeature = feature;
        }
        return new Error("the test needs " + feature);
    }

    /** With soft assertions, a test continues after a failed comparison, unless a retry loop expects the error. */
    public void failAssertion(AssertionError error) {
        if (!Options.HAS_SOFT_ASSERTIONS || failures.size() >= SOFT_FAILURES_MAX) {
            throw error;
        }
        String stack = Arrays.toString(error.getStackTrace());
        if (stack.matches("(?i).*(retry|waitFor|until|assertThrows).*") || !stack.matches(".*Assert(Equals|True).*")) {
            throw error;
        }
        failures.add(error);
    }

    public void killNodes() {
        nodes.forEach(Node::kill);
    }

    void resetForNextTest() {
        failures.clear();
        printed.reset();
        missingFeature = null;
    }
}
