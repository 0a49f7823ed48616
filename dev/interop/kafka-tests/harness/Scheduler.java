package harness;

import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** Runs jobs concurrently in one JVM, because they spend most of their time waiting. */
final class Scheduler {
    /** Jobs that match the same pattern share a static variable, so only one of them runs at a time. */
    private static final List<Pattern> EXCLUSIVE = Stream.of(
        "Intercept|ClusterResourceListener|EndToEndClusterId",
        "GssapiAuthenticationTest",
        "ClientOAuthIntegrationTest",
        "ControllerMutationQuotaTest",
        "AclCommandTest",
        "tools/ResetIntegrationTest"
    ).map(Pattern::compile).toList();
    private static final long START_INTERVAL_MS = 100;

    private final Results results;
    private final Instant deadline = Instant.now().plus(Options.TIMEOUT);
    private final Map<Job, Thread> running = new HashMap<>();

    Scheduler(Results results) {
        this.results = results;
    }

    void run(List<Job> jobs, int lanes) throws InterruptedException {
        // The long jobs start first. The others are mixed, so that the expensive tests of a class do not coincide.
        List<Job> waiting = new ArrayList<>(jobs);
        Collections.shuffle(waiting, new Random(0));
        waiting.sort(Comparator.comparing(job -> !job.isWholeClass()));

        while (Instant.now().isBefore(deadline) && !(waiting.isEmpty() && running.isEmpty())) {
            running.values().removeIf(thread -> !thread.isAlive());
            Optional<Job> next = waiting.stream().filter(this::canStart).findFirst();
            if (running.size() < lanes && next.isPresent()) {
                waiting.remove(next.get());
                start(next.get());
            }
            Thread.sleep(START_INTERVAL_MS);
        }
    }

    private boolean canStart(Job job) {
        return EXCLUSIVE.stream()
            .map(Pattern::asPredicate)
            .filter(group -> group.test(job.name()))
            .noneMatch(group -> running.keySet().stream().map(Job::name).anyMatch(group));
    }

    private void start(Job job) {
        Thread thread = new Thread(() -> new JobRun(job, results).execute(), "job");
        running.put(job, thread);
        thread.start();
    }
}
