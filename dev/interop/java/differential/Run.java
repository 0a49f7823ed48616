package differential;

import static differential.Values.brief;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/** Plays steps on both clusters, under new names. It ignores further steps once their states have probably diverged. */
final class Run implements AutoCloseable {
    private static final Pattern READS =
            Pattern.compile("Describe|List|Metadata|Find|OffsetFetch|OffsetForLeader|^Fetch");
    private static final Pattern STATE = Pattern.compile("transactionStates|activeProducers|highWatermark|Epoch$");
    private static final AtomicInteger RUNS = new AtomicInteger();

    /** The differences that are not known, by signature. */
    final Map<String, Difference> differences = new LinkedHashMap<>();
    /** The situations of the known differences. */
    final List<String> known = new ArrayList<>();

    final List<Exchange> compared = new ArrayList<>();
    /** Formatting costs more than a request, so it waits until a difference is found. */
    private final List<Supplier<String>> transcript = new ArrayList<>();
    private final List<Pair> open = new ArrayList<>();
    private final Player kafka, milena;
    private int played;
    boolean diverged;
    int equal;

    private record Pair(Exchange kafka, Exchange milena) {}

    Run(Cluster kafka, Cluster milena, int slowness) {
        String prefix = "r%04d%06d-".formatted(ProcessHandle.current().pid() % 10_000, RUNS.getAndIncrement());
        this.kafka = new Player(new Session(kafka, prefix, slowness));
        this.milena = new Player(new Session(milena, prefix, slowness));
    }

    void play(List<Step> steps) {
        for (Step step : steps) {
            if (diverged) return;
            List<Exchange> ours = play(milena, step), theirs = play(kafka, step);
            diverged = kafka.session.isUnpredictable && milena.session.isUnpredictable;
            for (int i = 0; i < Math.min(ours.size(), theirs.size()); i++)
                open.add(new Pair(theirs.get(i), ours.get(i)));
            if (open.stream().anyMatch(pair -> !pair.kafka.ready())) kafka.session.pause();
            collect();
            diverged |= ours.size() != theirs.size();
            played++;
            if (diverged) deleteAcls();
        }
    }

    private List<Exchange> play(Player player, Step step) {
        try {
            return player.play(step);
        } catch (IllegalStateException error) {
            String earlier = String.join("\n", transcript());
            throw new IllegalStateException(step.method() + " failed after these requests:\n" + earlier, error);
        }
    }

    /** During a restart, other sequences continue before this one is closed, and would see that its ACLs differ. */
    private void deleteAcls() {
        kafka.session.deleteAcls();
        milena.session.deleteAcls();
    }

    /** Abandons the requests that are held, before the brokers restart. */
    void disconnect() {
        open.clear();
        kafka.session.disconnect();
        milena.session.disconnect();
        transcript.add(() -> "  both brokers restart");
    }

    /** JoinGroup and SyncGroup may wait for later steps. Once one broker has responded, the other must too. */
    private void collect() {
        for (Pair pair : List.copyOf(open)) {
            if (diverged) return;
            if (pair.kafka.shownRequest == null) {
                pair.kafka.showRequest(kafka.session);
                transcript.add(pair.kafka::describe);
            }
            if (!pair.kafka.ready() && !pair.milena.ready()) {
                pair.kafka.wasHeld = true;
                continue;
            }
            if (pair.kafka.wasHeld) pair.kafka.releasedBy = open.get(open.size() - 1).kafka;
            open.remove(pair);
            compare(
                    pair.kafka,
                    kafka.session.view.ofResponse(pair.kafka.await(500)),
                    milena.session.view.ofResponse(pair.milena.await(500)));
        }
    }

    private void compare(Exchange exchange, JsonNode theirs, JsonNode ours) {
        exchange.shownResponse = theirs;
        compared.add(exchange);
        String repeats = theirs.equals(ours) ? null : Repeats.situation(exchange, theirs, ours);
        if (repeats != null) {
            known.add(repeats);
            theirs = Repeats.merge(theirs);
            ours = Repeats.merge(ours);
        }

        var mismatches = new ArrayList<Mismatch>();
        Mismatch.find("", theirs, ours, null, mismatches);
        if (mismatches.isEmpty()) equal++;
        boolean reads = READS.matcher(exchange.api.name).find()
                && exchange.request.path("sessionEpoch").asInt(-1) == -1;
        boolean isReported = false;
        for (Mismatch mismatch : mismatches) {
            var finding = new Finding(exchange, mismatch, theirs, ours, compared);
            KnownDifferences.Rule rule = KnownDifferences.find(finding);
            if (rule != null) known.add(rule.situation());
            // The further mismatches of a response usually have the same cause.
            else if (!isReported) report(finding);
            isReported |= rule == null;
            diverged = (rule == null || rule.changesState())
                    && (reads ? STATE.matcher(mismatch.path()).find() : mismatch.changesState());
            // Different configs can change any later response.
            diverged |= rule != null && rule.changesState() && mismatch.path().contains("/configs/");
            if (diverged) return;
        }
    }

    /** The requests so far, with Apache Kafka's responses. */
    private List<String> transcript() {
        return Values.map(transcript, Supplier::get);
    }

    private void report(Finding finding) {
        var lines = new ArrayList<>(transcript());
        lines.add("  Kafka:  " + brief(finding.mismatch().kafka(), 300) + " in " + brief(finding.kafka(), 900));
        lines.add("  Milena: " + brief(finding.mismatch().milena(), 300) + " in " + brief(finding.milena(), 900));
        differences.putIfAbsent(finding.signature(), new Difference(finding.signature(), played, lines));
    }

    @Override
    public void close() {
        kafka.session.close();
        milena.session.close();
    }
}
