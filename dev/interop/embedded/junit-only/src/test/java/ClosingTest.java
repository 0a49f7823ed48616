import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.platform.engine.discovery.DiscoverySelectors.selectClass;
import static org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder.request;

import java.nio.file.Files;
import java.nio.file.Path;
import milena.testing.EmbeddedMilena;
import milena.testing.MilenaCluster;
import org.junit.jupiter.api.Test;
import org.junit.platform.launcher.core.LauncherFactory;
import org.junit.platform.launcher.listeners.SummaryGeneratingListener;

class ClosingTest {
    private static Path directory;

    /** Maven does not run static nested classes. */
    @EmbeddedMilena
    static class Suite {
        @Test
        void runs(MilenaCluster kafka) {
            directory = kafka.directory();
        }
    }

    @Test
    void aClusterEndsWithItsClassWithoutSupportForAutoCloseable() {
        var listener = new SummaryGeneratingListener();
        var request = request()
                .selectors(selectClass(Suite.class))
                .configurationParameter("junit.jupiter.extensions.store.close.autocloseable.enabled", "false");
        LauncherFactory.create().execute(request.build(), listener);
        assertEquals(1, listener.getSummary().getTestsSucceededCount());
        assertFalse(Files.exists(directory));
    }
}
