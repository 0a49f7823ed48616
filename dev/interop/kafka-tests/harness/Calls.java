package harness;

import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.Callable;

/** Calls of code that throws checked exceptions. */
final class Calls {
    static final Duration TIMEOUT = Duration.ofSeconds(60);
    private static final long POLL_INTERVAL_MS = 50;

    private Calls() {}

    static <T> T unchecked(Callable<T> work) {
        try {
            return work.call();
        } catch (RuntimeException error) {
            throw error;
        } catch (Exception error) {
            throw new IllegalStateException(error);
        }
    }

    static void await(String description, Callable<Boolean> condition) throws InterruptedException {
        Instant deadline = Instant.now().plus(TIMEOUT);
        while (!unchecked(condition)) {
            if (Instant.now().isAfter(deadline)) {
                throw new IllegalStateException("timed out waiting for " + description);
            }
            Thread.sleep(POLL_INTERVAL_MS);
        }
    }
}
