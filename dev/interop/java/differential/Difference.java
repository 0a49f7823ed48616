package differential;

import java.util.List;

/**
 * Differences with the same signature count as one.
 *
 * @param step the index of the step that showed it
 * @param transcript the exchanges up to and including the one that differs
 */
record Difference(String signature, int step, List<String> transcript) {
    void print(String origin) {
        System.out.printf("== %s (%s)%n%s%n%n", signature, origin, String.join("\n", transcript));
    }
}
