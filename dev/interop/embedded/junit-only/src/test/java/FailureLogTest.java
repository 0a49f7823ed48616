import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.fail;
import static org.junit.jupiter.api.Assumptions.assumeTrue;
import static org.junit.platform.engine.discovery.DiscoverySelectors.selectClass;
import static org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder.request;

import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.util.List;
import milena.testing.EmbeddedMilena;
import milena.testing.MilenaCluster;
import org.junit.jupiter.api.Test;
import org.junit.platform.launcher.core.LauncherFactory;
import org.junit.platform.launcher.listeners.SummaryGeneratingListener;

class FailureLogTest {
    /** Maven does not run static nested classes. */
    @EmbeddedMilena
    static class Suite {
        @Test
        void passes(MilenaCluster kafka) {
            assertEquals(1, kafka.nodes().size());
        }

        @Test
        void isSkipped() {
            assumeTrue(false);
        }

        @Test
        void fails() {
            fail("on purpose");
        }
    }

    @Test
    void onlyAFailedTestPrintsTheLog() {
        var output = new ByteArrayOutputStream();
        var listener = new SummaryGeneratingListener();
        PrintStream original = System.err;
        System.setErr(new PrintStream(output));
        try {
            LauncherFactory.create().execute(request().selectors(selectClass(Suite.class)).build(), listener);
        } finally {
            System.setErr(original);
        }
        var failures = listener.getSummary().getFailures().stream().map(it -> it.getException().getMessage());
        assertEquals(List.of("on purpose"), failures.toList());
        assertEquals(1, output.toString().lines().filter(line -> line.contains("node 1 ends with")).count());
    }
}
