package milena.testing;

import java.util.HashSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.UnaryOperator;

/**
 * The run of an annotated class or method. A test can use its cluster before Spring loads a context, which then adopts
 * it. JUnit closes a scope when its class or method ends.
 */
final class ClusterScope implements Stored {
    /** Spring passes only the test's class to a customizer. */
    private static final Map<Class<?>, ClusterScope> OF_CLASSES = new ConcurrentHashMap<>();

    /** Whether a cluster can start only with a context, which resolves its placeholders. */
    final boolean needsContext;

    private final EmbeddedMilena settings;
    /** Whether the cluster survives a context that is closed before this scope. */
    private final boolean keepsCluster;

    private final Set<Class<?>> springTests = ConcurrentHashMap.newKeySet();
    private final Set<AnnotatedCluster> used = new HashSet<>();
    private AnnotatedCluster latest;

    ClusterScope(EmbeddedMilena settings, boolean needsContext, boolean keepsCluster) {
        this.settings = settings;
        this.needsContext = needsContext;
        this.keepsCluster = keepsCluster;
    }

    static Optional<ClusterScope> of(Class<?> test) {
        return Optional.ofNullable(OF_CLASSES.get(test));
    }

    void addSpringTest(Class<?> test) {
        springTests.add(test);
        OF_CLASSES.put(test, this);
    }

    synchronized Optional<AnnotatedCluster> latest() {
        return Optional.ofNullable(latest);
    }

    /** Starts a cluster if none runs. */
    synchronized AnnotatedCluster cluster() {
        boolean isRunning = latest != null && latest.isRunning();
        return use(isRunning ? latest : new AnnotatedCluster(settings, UnaryOperator.identity(), this));
    }

    /** Returns the cluster for a new context of Spring, which has to release it. */
    synchronized AnnotatedCluster clusterFor(Object context, UnaryOperator<String> resolver) {
        if (needsContext) {
            return use(new AnnotatedCluster(settings, resolver, context));
        }
        AnnotatedCluster running = cluster();
        running.hold(context);
        if (!keepsCluster) {
            running.release(this);
        }
        return running;
    }

    synchronized AnnotatedCluster use(AnnotatedCluster running) {
        if (keepsCluster) {
            running.hold(this);
        }
        running.publish();
        used.add(running);
        latest = running;
        return running;
    }

    @Override
    public void close() {
        try {
            for (Class<?> test : springTests) {
                OF_CLASSES.remove(test, this);
                if (settings.port() != 0) {
                    // The next class may need the port for another cluster.
                    SpringContexts.close(test);
                }
            }
        } finally {
            releaseAll();
        }
    }

    private synchronized void releaseAll() {
        for (AnnotatedCluster running : used) {
            // A cached context keeps its cluster, but other classes must not see its system properties.
            running.withdraw();
            running.release(this);
        }
    }
}
