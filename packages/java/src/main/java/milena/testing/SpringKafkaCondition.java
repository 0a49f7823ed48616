package milena.testing;

import org.junit.platform.commons.support.ReflectionSupport;

/** Serves {@code EmbeddedKafkaCondition.getBroker()}. It returns a private thread-local field, which has no setter. */
final class SpringKafkaCondition {
    private static final String CONDITION = "org.springframework.kafka.test.condition.EmbeddedKafkaCondition";

    private SpringKafkaCondition() {}

    /** Sets this thread's broker until the result is closed. It does nothing without spring-kafka-test. */
    @SuppressWarnings("unchecked")
    static Stored publish(Object broker) {
        var brokers = ReflectionSupport.tryToLoadClass(CONDITION)
                .andThenTry(type -> type.getDeclaredField("BROKERS"))
                .andThen(field -> ReflectionSupport.tryToReadFieldValue(field, null))
                .andThenTry(value -> (ThreadLocal<Object>) value)
                .toOptional()
                .orElseGet(ThreadLocal::new);
        Object previous = brokers.get();
        brokers.set(broker);
        Thread owner = Thread.currentThread();
        return () -> {
            if (Thread.currentThread() == owner) {
                brokers.set(previous);
            }
        };
    }
}
