package harness;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;

/** The results so far. Each is appended to a file at once, so that an interrupted run can be resumed. */
final class Results {
    private final Path file = Options.OUTPUT.resolve("results");
    private final Verdicts verdicts;
    private final List<Result> history = new ArrayList<>();
    private final Map<String, Result> latestByTest = new TreeMap<>();
    private final Set<String> endedJobs = new HashSet<>();
    /** The failed setups of each job's last complete run. The end of its next run makes them obsolete. */
    private final Map<String, List<Result>> failedSetups = new HashMap<>();

    Results(Verdicts verdicts) throws IOException {
        this.verdicts = verdicts;
        Files.createDirectories(Options.OUTPUT.resolve("logs"));
        if (Files.exists(file)) {
            Files.readAllLines(file).stream().map(Result::parse).forEach(this::apply);
        }
    }

    synchronized void add(Result result) {
        append(file, result.line());
        apply(result);
    }

    private void apply(Result result) {
        history.add(result);
        if (result.status() == Status.JOB_ENDED) {
            endJob(result.job());
        } else if (result.status() != Status.PANICKED) {
            latestByTest.put(result.test(), result);
        }
    }

    private void endJob(String job) {
        endedJobs.add(job);
        for (Result obsolete : failedSetups.getOrDefault(job, List.of())) {
            latestByTest.values().removeIf(result -> result == obsolete);
        }
        failedSetups.put(job, latest(job).stream().filter(result -> result.status() == Status.SETUP_FAILED).toList());
    }

    void saveLog(String test, String text) {
        append(Options.OUTPUT.resolve("logs").resolve(test.replace('/', '-')), text);
    }

    private static void append(Path path, String text) {
        byte[] bytes = text.getBytes(StandardCharsets.UTF_8);
        Calls.unchecked(() -> Files.write(path, bytes, StandardOpenOption.CREATE, StandardOpenOption.APPEND));
    }

    synchronized List<Result> history() {
        return List.copyOf(history);
    }

    synchronized List<Result> latest(String job) {
        return latestByTest.values().stream().filter(result -> result.job().equals(job)).toList();
    }

    synchronized boolean hasEnded(Job job) {
        return endedJobs.contains(job.name());
    }

    boolean isLeftOut(String job) {
        return verdicts.find(job).filter(verdict -> verdict.kind() == Verdicts.Kind.LEFT_OUT).isPresent();
    }

    synchronized boolean isSettled(String test) {
        return latestByTest.containsKey(test) && !isUnexplainedFailure(latestByTest.get(test));
    }

    boolean hasUnexplainedFailure(Job job) {
        return latest(job.name()).stream().anyMatch(this::isUnexplainedFailure);
    }

    private boolean isUnexplainedFailure(Result result) {
        return result.status().isFailure() && verdicts.find(result.test()).isEmpty();
    }
}
