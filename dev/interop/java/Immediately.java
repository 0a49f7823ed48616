import java.lang.reflect.Proxy;
import java.util.concurrent.ScheduledFuture;

import org.apache.kafka.server.util.Scheduler;

/** Runs a one-time task in the calling thread, and never runs a periodic one. */
final class Immediately implements Scheduler {
    @Override public void startup() { }
    @Override public void shutdown() { }
    @Override public void resizeThreadPool(int size) { }
    @Override public ScheduledFuture<?> schedule(String name, Runnable task, long delay, long period) {
        if (period <= 0)
            task.run();
        return (ScheduledFuture<?>) Proxy.newProxyInstance(Immediately.class.getClassLoader(),
            new Class<?>[] {ScheduledFuture.class}, (proxy, method, args) -> method.getName().equals("cancel") ? true : null);
    }
}
