package differential;

import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;

/** Counts what was compared. */
final class Tally {
    /** A few sequences can end early by chance. */
    private static final int SEQUENCES_JUDGED = 10;

    private final Set<String> apis = new TreeSet<>(), versions = new TreeSet<>(), errors = new TreeSet<>();
    private final Map<String, Integer> known = new TreeMap<>();
    private int sequences, steps, complete, accepted, equal;
    int requests;

    synchronized void add(Run run, int plannedSteps) {
        steps += Math.min(plannedSteps, Profile.STEPS);
        sequences++;
        if (!run.diverged) complete++;
        equal += run.equal;
        run.known.forEach(situation -> known.merge(situation, 1, Integer::sum));
        for (Exchange exchange : run.compared) {
            requests++;
            apis.add(exchange.api.name);
            versions.add(exchange.api.name + exchange.version);
            errors.addAll(exchange.errors());
            if (exchange.errors().isEmpty()) accepted++;
        }
    }

    /** A known or unconfirmed difference can end a sequence, so Milena could otherwise pass by ending them all at once. */
    boolean hasComparedEnough() {
        return requests > 0 && (sequences < SEQUENCES_JUDGED || requests >= steps / 2);
    }

    void print() {
        known.forEach((situation, count) -> System.out.printf("%-11s %4d  %s%n", "known", count, situation));
        System.out.printf(
                "%d sequences, %d to their end; %d APIs in %d versions; Kafka gave %d responses without error, and %d"
                        + " error codes%n",
                sequences, complete, apis.size(), versions.size(), accepted, errors.size());
        System.out.printf("%d of %d responses are equal%n", equal, requests);
    }
}
