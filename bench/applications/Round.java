import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/** The schedule of one round's records, and their arrivals. Latency counts from the time at which a record was due. */
final class Round {
    final int records;
    final Arrivals acknowledged;
    /** The arrivals in each group. */
    final List<Arrivals> consumed;
    private final long firstSequence;
    private final int rate;
    private final long begunNanos;

    Round(long firstSequence, int rate, int records, int groups) {
        this.firstSequence = firstSequence;
        this.rate = rate;
        this.records = records;
        acknowledged = new Arrivals("acknowledged");
        consumed = Stream.generate(() -> new Arrivals("consumed")).limit(groups).toList();
        begunNanos = System.nanoTime();
    }

    long dueNanos(long sequence) {
        return begunNanos + (sequence - firstSequence) * 1_000_000_000L / rate;
    }

    /** The time from the round's start until the last group had its last record. */
    double seconds() {
        return consumed.stream().mapToLong(arrivals -> arrivals.lastNanos - begunNanos).max().orElseThrow() / 1e9;
    }

    /** Returns the sorted latencies, and fails if a record is lost. */
    static double[] awaitMillis(List<Arrivals> all) throws InterruptedException {
        for (Arrivals arrivals : all) {
            if (!arrivals.missing.await(Clients.TIMEOUT_S, TimeUnit.SECONDS)) {
                throw new IllegalStateException(arrivals.missing.getCount() + " records were not " + arrivals.event);
            }
        }
        return all.stream().flatMapToDouble(arrivals -> Arrays.stream(arrivals.millis)).sorted().toArray();
    }

    /** Each record must arrive exactly once. */
    final class Arrivals {
        private final String event;
        private final double[] millis = new double[records];
        private final CountDownLatch missing = new CountDownLatch(records);
        private long lastNanos;

        private Arrivals(String event) {
            this.event = event;
        }

        void arrive(long sequence) {
            long index = sequence - firstSequence;
            if (index < 0 || index >= records || millis[(int) index] != 0) {
                Applications.fail(new IllegalStateException("record " + sequence + " was " + event + " twice"));
            }
            lastNanos = System.nanoTime();
            millis[(int) index] = Math.max(1, lastNanos - dueNanos(sequence)) / 1e6;
            missing.countDown();
        }
    }
}
