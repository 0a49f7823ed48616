package differential;

import static differential.Values.map;
import static differential.Values.unchecked;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListMap;

/**
 * Sends the same random requests to Apache Kafka and to Milena, and compares the responses. See README.md.
 *
 * <p>Arguments: KAFKA MILENA FIRST_SEED LAST_SEED [PROFILE...], with each cluster as {@link Cluster#parse} reads it. The
 * profile "restart" plays the others with a restart in the middle: the program prints the line "restart", and continues
 * when it reads a line.
 */
public final class Main {
    private static final String CONFIRMED = "CONFIRMED", UNSTABLE = "unstable", RESTART = "restart";

    private final Cluster kafka, milena;
    private final Map<String, String> verdicts = new ConcurrentSkipListMap<>();
    private final Map<String, Integer> counts = new ConcurrentHashMap<>();
    private final Tally tally = new Tally();
    private final BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));

    private record Sequence(String origin, String lane, boolean isOdd, List<Step> steps) {
        int stepsBeforeRestart() {
            return Math.min(Profile.STEPS / 2, steps.size() - 1);
        }
    }

    private Main(Cluster kafka, Cluster milena) {
        this.kafka = kafka;
        this.milena = milena;
    }

    public static void main(String[] args) {
        var main = new Main(Cluster.parse("Apache Kafka", args[0]), Cluster.parse("Milena", args[1]));
        var names = new ArrayList<>(List.of(args).subList(4, args.length));
        boolean restarts = names.remove(RESTART);
        boolean hasScenes = names.remove("scenes");
        List<Profile> profiles = hasScenes && names.isEmpty() ? List.of() : main.profiles(names);
        var sequences = new ArrayList<Sequence>();
        long first = Long.parseLong(args[2]);
        long last = Long.parseLong(args[3]);
        for (long seed = first; seed <= last; seed++) {
            if (hasScenes) sequences.addAll(main.scenes(seed));
            for (Profile profile : profiles) {
                // The ACLs of a guest would also apply to the other sequences that are open during a restart.
                if (restarts && profile.name().equals("guest")) continue;
                // A single seed and the scenes are played in a fixed order, so that they can be repeated exactly.
                String lane = first == last || hasScenes ? "" : profile.lane(sequences.size());
                sequences.add(new Sequence(
                        "seed " + seed + " of " + profile.name(), lane, profile.isOdd(seed), profile.steps(seed)));
            }
        }
        main.warmUp();
        if (restarts) main.compareAcrossRestart(sequences);
        else Lanes.forEach(sequences, Sequence::lane, main::compare);
        System.exit(main.printSummary() ? 0 : 1);
    }

    private List<Profile> profiles(List<String> names) {
        List<Profile> all = kafka.nodes().size() == 1 ? Profile.ONE_NODE : Profile.THREE_NODES;
        List<String> known = map(all, Profile::name);
        if (!known.containsAll(names)) throw new IllegalArgumentException("the profiles are " + known);
        return all.stream()
                .filter(profile -> names.isEmpty() || names.contains(profile.name()))
                .toList();
    }

    private List<Sequence> scenes(long seed) {
        List<String> scenes = kafka.nodes().size() == 1 ? SceneSteps.ONE_NODE : SceneSteps.THREE_NODES;
        return map(scenes, scene -> new Sequence("seed " + seed + " of " + scene, "", false, SceneSteps.steps(scene, seed)));
    }

    private void warmUp() {
        try (var run = new Run(kafka, milena, 1)) {
            run.play(List.of(new Step("warmUp", 0)));
        }
    }

    /** If a race ends the sequence, it is played again more slowly, so that its later steps are compared too. */
    private void compare(Sequence sequence) {
        Run run = play(sequence, 1);
        if (!confirmDifferences(sequence, run) && run.diverged && !run.differences.isEmpty()) {
            run = play(sequence, 4);
            confirmDifferences(sequence, run);
        }
        tally.add(run, sequence.steps.size());
    }

    private Run play(Sequence sequence, int slowness) {
        try (var run = new Run(kafka, milena, slowness)) {
            run.play(sequence.steps);
            return run;
        } catch (IllegalStateException error) {
            throw new IllegalStateException(sequence.origin + " could not be played", error);
        }
    }

    /** Returns whether one of the run's differences is confirmed. */
    private boolean confirmDifferences(Sequence sequence, Run run) {
        boolean isConfirmed = false;
        for (Difference difference : run.differences.values()) {
            String signature = difference.signature();
            if (sequence.isOdd && !verdicts.containsKey(signature)) signature += " [odd]";
            counts.merge(signature, 1, Integer::sum);
            if (!CONFIRMED.equals(verdicts.get(signature))) {
                var confirmation = new Confirmation(kafka, milena, difference.signature());
                record(signature, confirmation.confirm(sequence.steps, difference.step()), sequence);
            }
            isConfirmed |= CONFIRMED.equals(verdicts.get(signature));
        }
        return isConfirmed;
    }

    /** A restart is slow, so all sequences share one. Those that differ are replayed once, more slowly and unshortened. */
    private void compareAcrossRestart(List<Sequence> sequences) {
        Map<Sequence, Run> runs = playAcrossRestart(sequences, 1);
        runs.forEach((sequence, run) -> tally.add(run, sequence.steps.size()));
        runs.values().removeIf(run -> run.differences.isEmpty());
        if (runs.isEmpty()) return;
        runs.forEach((sequence, run) -> System.out.printf("Replaying %s: %s%n", sequence.origin, run.differences.keySet()));
        playAcrossRestart(List.copyOf(runs.keySet()), 4).forEach((sequence, replay) -> {
            for (String signature : runs.get(sequence).differences.keySet()) {
                counts.merge(signature, 1, Integer::sum);
                if (!CONFIRMED.equals(verdicts.get(signature)))
                    record(signature, replay.differences.get(signature), sequence);
            }
        });
    }

    private Map<Sequence, Run> playAcrossRestart(List<Sequence> sequences, int slowness) {
        var runs = new LinkedHashMap<Sequence, Run>();
        sequences.forEach(sequence -> runs.put(sequence, new Run(kafka, milena, slowness)));
        Lanes.forEach(sequences, Sequence::lane, sequence -> {
            Run run = runs.get(sequence);
            run.play(sequence.steps.subList(0, sequence.stepsBeforeRestart()));
            run.disconnect();
        });
        System.out.println(RESTART);
        if (unchecked(input::readLine) == null) throw new IllegalStateException("the brokers were not restarted");
        warmUp();
        Lanes.forEach(sequences, Sequence::lane, sequence -> {
            Run run = runs.get(sequence);
            run.play(List.of(new Step("reconnect", 0)));
            run.play(sequence.steps.subList(sequence.stepsBeforeRestart(), sequence.steps.size()));
        });
        runs.values().forEach(Run::close);
        return runs;
    }

    private void record(String signature, Difference confirmed, Sequence sequence) {
        if (confirmed != null) verdicts.put(signature, CONFIRMED);
        else verdicts.putIfAbsent(signature, UNSTABLE);
        if (confirmed != null) confirmed.print(sequence.origin);
        else System.out.printf("Not confirmed: %s (%s)%n", signature, sequence.origin);
    }

    /** Returns whether the run has passed. */
    private boolean printSummary() {
        tally.print();
        verdicts.entrySet().stream()
                .sorted(Map.Entry.comparingByValue())
                .forEach(entry -> System.out.printf(
                        "%-11s %4d  %s%n", entry.getValue(), counts.get(entry.getKey()), entry.getKey()));
        int confirmed = Collections.frequency(verdicts.values(), CONFIRMED);
        System.out.printf("%d distinct differences in %d requests%n", confirmed, tally.requests);
        if (!tally.hasComparedEnough()) System.out.println("too many sequences ended early");
        return confirmed == 0 && tally.hasComparedEnough();
    }
}
