import java.time.Duration;
import java.util.Iterator;
import java.util.List;
import java.util.function.LongConsumer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.common.errors.TimeoutException;

/** Commits, aborts, crashes within a transaction, or is replaced and then tries to write or commit as a zombie. */
class Transactor extends Worker {
    Producer<String, String> producer;
    private volatile boolean hasRecovered;
    /** Even the shortest run has an aborted transaction and the write of a zombie. */
    private final Iterator<String> firstPlans = List.of("abort", "zombie").iterator();

    Transactor(String name) {
        super(name, 150);
    }

    @Override
    boolean hasRecovered() {
        return hasRecovered;
    }

    @Override
    void close() {
        var closing = producer;
        producer = null;
        if (closing != null) {
            closing.close(Duration.ZERO);
        }
    }

    @Override
    void step() {
        if (producer == null) {
            producer = initializedProducer();
        }
        transact(txn -> {
            for (int remaining = 1 + random.nextInt(4); remaining > 0; remaining--) {
                send(producer, "txn", null, txn);
            }
            if (chance(0.5)) {
                send(producer, "compact", randomKey(), txn);
            }
        });
    }

    final Producer<String, String> initializedProducer() {
        int timeoutMs = Configs.number("transaction_timeout_ms");
        var next = Configs.producer(rename(), "transactional.id", getName(), "transaction.timeout.ms", timeoutMs);
        try {
            next.initTransactions();
            return next;
        } catch (RuntimeException e) {
            next.close(Duration.ZERO);
            throw e;
        }
    }

    private String choosePlan() {
        double dice = random.nextDouble();
        if (isHealed() || dice >= 0.2) {
            return "commit";
        }
        return dice < 0.01 ? "crash" : dice < 0.02 ? "zombie" : "abort";
    }

    /** Runs a transaction, whose number the body receives. Returns whether it is known to be committed. */
    final boolean transact(LongConsumer body) {
        long txn = NUMBERS.incrementAndGet();
        double began = Events.now();
        boolean isScripted = firstPlans.hasNext();
        String plan = isScripted ? firstPlans.next() : choosePlan();
        String owner = who;
        String outcome = "fail";
        String error = null;
        var current = producer;
        try {
            current.beginTransaction();
            body.accept(txn);
            if (!plan.equals("commit") && (isScripted || chance(0.8))) {
                current.flush();
            }
            if (plan.equals("crash")) {
                producer = null;
            } else if (plan.equals("abort")) {
                current.abortTransaction();
            } else {
                if (plan.equals("zombie")) {
                    producer = initializedProducer();
                    Events.log(owner, "fenced", "txn", txn, "last_value", NUMBERS.get());
                    // After a refused write, the client would not send its commit.
                    if (isScripted || chance(0.5)) {
                        send(current, "txn", null, txn);
                    }
                }
                Events.log(owner, "txn", "type", "invoke", "txn", txn);
                outcome = "info";
                commitWithOneRetry(current);
                outcome = "ok";
                hasRecovered |= began > healedAt;
            }
        } catch (RuntimeException e) {
            error = Events.describe(e);
            if (abort(current)) {
                outcome = "fail";
            } else if (producer == current) {
                producer = null;
            }
        }
        Events.log(owner, "txn", "type", outcome, "txn", txn, "plan", plan, "began", began, "error", error);
        if (producer != current) {
            current.close(Duration.ZERO);
        }
        return outcome.equals("ok");
    }

    private static void commitWithOneRetry(Producer<String, String> producer) {
        try {
            producer.commitTransaction();
        } catch (TimeoutException e) {
            producer.commitTransaction();
        }
    }

    private static boolean abort(Producer<String, String> producer) {
        try {
            producer.abortTransaction();
            return true;
        } catch (RuntimeException e) {
            return false;
        }
    }
}
