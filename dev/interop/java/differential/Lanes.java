package differential;

import static differential.Values.map;

import java.util.Collection;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Collectors;

/** A sequence mostly waits for background work, so several are played at once. */
final class Lanes {
    private Lanes() {}

    /** Each lane has a thread, which takes the lane's items in order. */
    static <T> void forEach(Collection<T> items, Function<T, String> lane, Consumer<T> action) {
        List<List<T>> lanes = List.copyOf(items.stream().collect(Collectors.groupingBy(lane)).values());
        map(lanes, own -> CompletableFuture.runAsync(() -> own.forEach(action), Lanes::start))
                .forEach(CompletableFuture::join);
    }

    private static void start(Runnable task) {
        var thread = new Thread(task);
        thread.setDaemon(true);
        thread.start();
    }
}
