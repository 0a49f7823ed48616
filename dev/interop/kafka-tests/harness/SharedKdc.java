package harness;

import java.io.File;
import java.nio.file.Files;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** One Kerberos server for all tests. Its start takes seconds, and a JVM has only one Kerberos configuration. */
public final class SharedKdc {
    private static final Map<List<String>, byte[]> KEYTABS = new HashMap<>();
    /** A MiniKdc, whose package depends on the release. */
    private static Object running;

    private SharedKdc() {}

    public static synchronized void start(Object kdc) throws Exception {
        if (running == null) {
            kdc.getClass().getMethod("start").invoke(kdc);
            running = kdc;
        }
    }

    public static synchronized void createPrincipal(File keytab, List<String> principals) throws Exception {
        if (!KEYTABS.containsKey(principals)) {
            running.getClass().getMethod("createPrincipal", File.class, List.class).invoke(running, keytab, principals);
            KEYTABS.put(principals, Files.readAllBytes(keytab.toPath()));
        }
        Files.write(keytab.toPath(), KEYTABS.get(principals));
    }
}
