package harness;

import java.io.PrintWriter;
import java.io.StringWriter;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherConfig;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/** Runs one job with JUnit on the current thread, and records the result of each test. */
final class JobRun implements TestExecutionListener {
    private static final Map<String, String> JUNIT_PARAMETERS = Map.of(
        "junit.jupiter.extensions.autodetection.enabled", "true",
        // The Scala tests read their parameters from this name.
        "junit.jupiter.params.displayname.default", "{displayName}.{argumentsWithNames}",
        "junit.jupiter.execution.timeout.mode", "disabled");
    /** Replaces the tests' own limits on their total time, which assume an idle machine. */
    private static final long TEST_TIMEOUT_SECONDS = 300;
    private static final ScheduledExecutorService TIMER = Executors.newScheduledThreadPool(1);

    private final Job job;
    private final Results results;
    private final Lane lane;
    private Instant started = Instant.now();
    private Future<?> timeout;

    JobRun(Job job, Results results) {
        this.job = job;
        this.results = results;
        lane = Lane.begin(job.name(), uniqueId -> results.isSettled(job.testName(uniqueId)));
    }

    void execute() {
        if (results.isLeftOut(job.name())) {
            record(Status.SKIPPED, job.name(), "left out");
        } else {
            launch();
            lane.killNodes();
            removeStoppedNodes();
        }
        record(Status.JOB_ENDED, job.name(), "");
    }

    private void launch() {
        var request = LauncherDiscoveryRequestBuilder.request()
            .selectors(job.methods().stream().map(test -> DiscoverySelectors.selectMethod(job.type(), test)).toList())
            .enableImplicitConfigurationParameters(false)
            .configurationParameters(JUNIT_PARAMETERS)
            .build();
        // Apache Kafka's filter would omit the tests that are marked as flaky.
        var config = LauncherConfig.builder().enablePostDiscoveryFilterAutoRegistration(false).build();
        LauncherFactory.create(config).execute(request, this);
    }

    @Override
    public void executionStarted(TestIdentifier id) {
        started = Instant.now();
        if (id.isTest()) {
            timeout = TIMER.schedule(Thread.currentThread()::interrupt, TEST_TIMEOUT_SECONDS, TimeUnit.SECONDS);
        }
    }

    @Override
    public void executionSkipped(TestIdentifier id, String reason) {
        if (!reason.equals(SkipSettled.REASON)) {
            record(Status.SKIPPED, job.testName(id.getUniqueId()), reason);
        }
    }

    @Override
    public void executionFinished(TestIdentifier id, TestExecutionResult result) {
        result.getThrowable().ifPresent(lane.failures::add);
        if (id.isTest()) {
            timeout.cancel(false);
        } else if (lane.failures.isEmpty()) {
            return;
        }

        String name = job.testName(id.getUniqueId());
        if (lane.failures.isEmpty()) {
            record(lane.hasLaunchedNode || Options.IS_CONTROL ? Status.PASSED : Status.WITHOUT_NODE, name, "");
        } else {
            record(id.isTest() ? Status.FAILED : Status.SETUP_FAILED, name, failureSummary());
            results.saveLog(name, failureLog(id));
        }
        removeStoppedNodes();
        lane.resetForNextTest();
    }

    private void record(Status status, String test, String detail) {
        results.add(new Result(status, job.name(), test, Duration.between(started, Instant.now()).toMillis(), detail));
    }

    private String failureSummary() {
        String causes = Stream.iterate(lane.failures.get(0), Objects::nonNull, Throwable::getCause)
            .limit(5)
            .map(Throwable::toString)
            .collect(Collectors.joining(" <- "));
        return lane.missingFeature == null ? causes : "needs " + lane.missingFeature + "; " + causes;
    }

    private String failureLog(TestIdentifier id) {
        StringWriter text = new StringWriter().append(id.getDisplayName()).append('\n');
        lane.failures.forEach(failure -> failure.printStackTrace(new PrintWriter(text)));
        text.append("==== output\n").append(lane.printed.toString());
        lane.nodes.forEach(node -> text.append("==== node " + node.id() + "\n").append(node.log()));
        return text.toString();
    }

    /** Also looks for panics, because a test can pass in spite of one. */
    private void removeStoppedNodes() {
        for (Node node : lane.nodes) {
            if (node.isStopped()) {
                if (node.log().contains("panicked")) {
                    record(Status.PANICKED, job.name(), "node " + node.id());
                    results.saveLog(job.name(), node.log());
                }
                node.remove();
            }
        }
    }
}
