package harness;

import java.io.PrintStream;
import java.util.List;

/** Runs the selected tests of one release, and compares their results with the verdicts. */
public final class Main {
    private Main() {}

    public static void main(String[] modules) {
        PrintStream console = System.out;
        boolean passed = false;
        try {
            passed = run(List.of(modules), console);
        } catch (Exception | LinkageError error) {
            error.printStackTrace(console);
        }
        // The tests leave threads and shutdown hooks behind. The nodes end with the PID namespace.
        Runtime.getRuntime().halt(passed ? 0 : 1);
    }

    private static boolean run(List<String> modules, PrintStream console) throws Exception {
        Globals.install();
        Verdicts verdicts = new Verdicts();
        Results results = new Results(verdicts);
        List<Job> jobs = JobFinder.find(modules);
        Scheduler scheduler = new Scheduler(results);

        scheduler.run(jobs.stream().filter(job -> !results.hasEnded(job)).toList(), Options.LANES);
        for (int round = 0; round < Options.REPEATS; round++) {
            scheduler.run(jobs.stream().filter(results::hasUnexplainedFailure).toList(), Options.REPEAT_LANES);
        }
        return new Report(results, verdicts, console).print(modules, jobs);
    }
}
