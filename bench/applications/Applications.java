import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.Reader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;

/**
 * The load of ordinary applications: Java's clients with their default settings. The argument names a {@link Load}.
 *
 * <p>The JVM keeps running between rounds, so that its code is compiled only once. It reads one command from each line
 * of its input, with tabs between the words, and prints one JSON object when the command is complete. On any failure,
 * it prints the error instead and exits with status 1.
 *
 * <pre>
 * open PROPERTIES_FILE TOPIC [OUTPUT_TOPIC]   starts the clients; with an output topic, also Kafka Streams
 * run RECORDS_PER_SECOND RECORDS              waits until each group has the records, and prints the latencies
 * close                                       closes the clients
 * </pre>
 */
public final class Applications {
    private Applications() {}

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        var commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        Load load = Load.valueOf(arguments[0]);
        Clients clients = null;
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            String[] words = line.split("\t");
            String response = "{}";
            switch (words[0]) {
                case "open" -> clients = new Clients(load, read(words[1]), words[2], words[words.length - 1]);
                case "run" -> response = clients.run(Integer.parseInt(words[1]), Integer.parseInt(words[2]));
                case "close" -> clients.close();
                default -> throw new IllegalArgumentException("unknown command: " + line);
            }
            System.out.println(response);
        }
        Runtime.getRuntime().halt(0);
    }

    private static Properties read(String path) throws Exception {
        var properties = new Properties();
        try (Reader reader = Files.newBufferedReader(Path.of(path))) {
            properties.load(reader);
        }
        return properties;
    }

    /** Exits at once, because the clients' threads would keep the JVM alive. */
    static void fail(Throwable error) {
        error.printStackTrace();
        System.out.println(error);
        Runtime.getRuntime().halt(1);
    }
}
