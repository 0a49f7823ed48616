package differential;

import static differential.Values.unchecked;

import java.lang.reflect.Method;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * Plays steps on one cluster. It takes ids, epochs and sequences from that cluster's responses, so any subset of a
 * sequence can be replayed.
 */
final class Player {
    final Session session;
    private final ConfigSteps configs;
    private final Map<String, Runnable> methods = new HashMap<>();

    Player(Session session) {
        this.session = session;
        configs = new ConfigSteps(session);
        for (Steps steps : List.of(
                new StartupSteps(session),
                new TopicSteps(session),
                configs,
                new ProduceSteps(session),
                new ReadSteps(session),
                new CompactionSteps(session),
                new ReplicaSteps(session),
                new TransactionSteps(session),
                new ClassicGroupSteps(session),
                new ConsumerGroupSteps(session),
                new StreamsSteps(session),
                new ShareSteps(session),
                new OffsetSteps(session),
                new SecuritySteps(session),
                new SceneSteps(session),
                new FinalSteps(session))) {
            for (Method method : steps.getClass().getDeclaredMethods()) {
                if (method.getParameterCount() == 0 && method.getReturnType() == void.class)
                    methods.put(method.getName(), () -> unchecked(() -> method.invoke(steps)));
            }
        }
    }

    List<Exchange> play(Step step) {
        session.begin(step);
        methods.get(step.method()).run();
        if (session.hasRestarted) configs.probeRecreatedTopics();
        if (session.slowness > 1) session.pause();
        return session.exchanges;
    }
}
