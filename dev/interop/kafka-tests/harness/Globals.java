package harness;

import com.sun.security.auth.login.ConfigFile;
import java.io.OutputStream;
import java.io.PrintStream;
import java.nio.file.Path;
import java.util.HashMap;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.login.Configuration;

/** Gives each lane its own copy of what Apache Kafka's tests keep in static variables. Patched classes call it. */
public final class Globals {
    static final String JAAS_FILE = "java.security.auth.login.config";
    private static final int OUTPUT_BYTES_MAX = 1 << 20;

    private Globals() {}

    public static Object get(String name, Object fallback) {
        return Lane.current().globals.getOrDefault(name, fallback);
    }

    public static void set(String name, Object value) {
        Lane.current().globals.compute(name, (key, previous) -> value);
    }

    public static Object map(String name) {
        return Lane.current().globals.computeIfAbsent(name, key -> new HashMap<>());
    }

    public static PrintStream stream(String name) {
        return (PrintStream) get(name, Lane.current().output);
    }

    public static String setProperty(String key, String value) {
        if (key.equals(JAAS_FILE)) {
            set(key, value);
            return null;
        }
        return value == null ? System.clearProperty(key) : System.setProperty(key, value);
    }

    static void install() {
        System.setOut(new LanePrintStream("out"));
        System.setErr(new LanePrintStream("err"));
        Configuration.setConfiguration(new Configuration() {
            @Override
            public AppConfigurationEntry[] getAppConfigurationEntry(String name) {
                String file = (String) get(JAAS_FILE, null);
                return file == null ? null : new ConfigFile(Path.of(file).toUri()).getAppConfigurationEntry(name);
            }
        });
    }

    private static final class LanePrintStream extends PrintStream {
        LanePrintStream(String name) {
            super(new LaneOutputStream(name), true);
        }

        @Override
        public void close() {
            // A tool closes its standard output, which the other lanes still need.
        }
    }

    private static final class LaneOutputStream extends OutputStream {
        private final String name;

        LaneOutputStream(String name) {
            this.name = name;
        }

        @Override
        public void write(int value) {
            write(new byte[] {(byte) value}, 0, 1);
        }

        @Override
        public void write(byte[] bytes, int offset, int length) {
            Lane lane = Lane.current();
            // log4j2.properties marks the log lines, which a test must not take for the output of a tool.
            boolean isLogLine = length > 1 && bytes[offset] == '~' && bytes[offset + 1] == '[';
            PrintStream target = isLogLine ? lane.output : stream(name);
            if (target != lane.output || lane.printed.size() < OUTPUT_BYTES_MAX) {
                target.write(bytes, offset, length);
            }
        }
    }
}
