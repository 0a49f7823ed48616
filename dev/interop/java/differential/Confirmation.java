package differential;

import java.util.ArrayList;
import java.util.List;

/** Tells a difference from a race, by replaying its sequence. */
record Confirmation(Cluster kafka, Cluster milena, String signature) {
    private static final int REPLAYS_MAX = Integer.getInteger("replays", 40);

    /** Drops steps while the difference remains. Returns it if three slower replays show it too, or else null. */
    Difference confirm(List<Step> all, int lastStep) {
        List<Step> steps = List.of(all.get(0), all.get(lastStep));
        if (replay(steps, 1) == null) steps = all.subList(0, lastStep + 1);
        if (replay(steps, 3) == null) return null;
        steps = shorten(steps);
        return replay(steps, 4) == null ? null : replay(steps, 6);
    }

    private List<Step> shorten(List<Step> steps) {
        int replays = 0;
        for (int size = steps.size() / 2; size > 0; size = Math.min(size / 2, steps.size() / 2)) {
            for (int end = steps.size() - 1; end > 1 && replays++ < REPLAYS_MAX; end -= size) {
                var shorter = new ArrayList<>(steps);
                shorter.subList(Math.max(1, end - size), end).clear();
                if (replay(shorter, 1) != null) steps = shorter;
            }
        }
        return steps;
    }

    private Difference replay(List<Step> steps, int slowness) {
        try (var run = new Run(kafka, milena, slowness)) {
            run.play(steps);
            return run.differences.get(signature);
        }
    }
}
