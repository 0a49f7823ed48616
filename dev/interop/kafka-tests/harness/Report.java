package harness;

import java.io.PrintStream;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;

/** Prints the counts of each module, and everything that fails the run. */
final class Report {
    private final Results results;
    private final Verdicts verdicts;
    private final PrintStream console;
    private final List<String> problems = new ArrayList<>();
    private final Set<String> passed = new HashSet<>();
    private final Set<Verdicts.Verdict> usedVerdicts = new HashSet<>();

    Report(Results results, Verdicts verdicts, PrintStream console) {
        this.results = results;
        this.verdicts = verdicts;
        this.console = console;
    }

    /** Returns true if the run has passed. */
    boolean print(List<String> modules, List<Job> jobs) {
        for (String module : modules) {
            printModule(module, jobs.stream().filter(job -> job.name().startsWith(module + "/")).toList());
        }
        for (Result result : results.history()) {
            if (result.status() == Status.PANICKED) {
                problems.add("a node panicked: " + result.test());
            } else if (result.status().isFailure() && passed.contains(result.test())) {
                console.println("  passed only when repeated: " + result.test() + ": " + result.detail());
            }
        }
        if (passed.size() < Options.PASSES_MIN) {
            problems.add("only " + passed.size() + " tests passed, instead of " + Options.PASSES_MIN);
        }
        problems.forEach(console::println);
        return problems.isEmpty();
    }

    private void printModule(String module, List<Job> jobs) {
        Map<String, Integer> counts = new TreeMap<>();
        for (Job job : jobs) {
            List<Result> latest = results.latest(job.name());
            if (!results.hasEnded(job) || latest.isEmpty()) {
                problems.add("did not run to its end: " + job.name());
            }
            latest.forEach(result -> counts.merge(judge(result), 1, Integer::sum));
        }
        console.println("  " + module + ": " + counts);

        for (Verdicts.Verdict verdict : verdicts.ofModule(module)) {
            if (Options.SELECTION.matcher(verdict.subject()).find() && !usedVerdicts.contains(verdict)) {
                problems.add("no test has this verdict: " + verdict.subject());
            }
        }
    }

    /** Returns the label under which the result is counted. */
    private String judge(Result result) {
        if (result.status() == Status.WITHOUT_NODE) {
            return "without a node";
        }
        Optional<Verdicts.Verdict> verdict = verdicts.find(result.test());
        verdict.ifPresent(usedVerdicts::add);
        if (result.status() == Status.PASSED && verdict.filter(Verdicts.Verdict::isIntermittent).isEmpty()) {
            if (verdict.isPresent()) {
                problems.add("passed, but is expected to fail: " + result.test());
            }
            passed.add(result.test());
            return "passed";
        }
        if (verdict.isEmpty()) {
            problems.add(result.status() + " without a verdict: " + result.test() + ": " + result.detail());
            return "unexplained";
        }
        return verdict.get().kind().name().toLowerCase(Locale.ROOT).replace('_', ' ');
    }
}
