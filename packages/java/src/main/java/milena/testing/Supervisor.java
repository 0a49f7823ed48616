package milena.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** Runs {@code milena --json}, which owns the nodes and responds with one line to its start and to each command. */
final class Supervisor {
    private static final List<String> FLAGS =
            List.of("--temporary", "--port=0", "--json", "--exit-on-stdin-close", "--schema-registry");
    // This is longer than the time after which the process kills its nodes.
    private static final long STOP_TIMEOUT_SECONDS = 60;

    final Duration timeout;

    private final Process process;
    private final BlockingQueue<Json> responses = new LinkedBlockingQueue<>();
    private volatile boolean isStopped;
    /** The number of responses that are still due for interrupted calls. */
    private int abandoned;

    Supervisor(List<String> arguments, Duration timeout) {
        List<String> command = new ArrayList<>(List.of(Binary.path().toString()));
        command.addAll(FLAGS);
        command.addAll(arguments);
        try {
            process = new ProcessBuilder(command).redirectErrorStream(true).start();
        } catch (IOException error) {
            throw new MilenaException(error.getMessage() + ". If its directory does not allow programs, set the system"
                    + " property " + Binary.DIRECTORY_PROPERTY + " to another one.", error);
        }
        this.timeout = timeout;
        Thread reader = new Thread(this::readResponses, "milena-output");
        reader.setDaemon(true);
        reader.start();
    }

    private void readResponses() {
        StringBuilder diagnostics = new StringBuilder();
        try (BufferedReader output = process.inputReader(UTF_8)) {
            for (String line = output.readLine(); line != null; line = output.readLine()) {
                if (line.startsWith("{")) {
                    responses.add(Json.parse(line));
                } else {
                    diagnostics.append(line).append('\n');
                }
            }
        } catch (IOException error) {
            diagnostics.append(error);
        }
        isStopped = true;
        String message = "milena exited with status " + process.onExit().join().exitValue() + ". " + diagnostics;
        responses.add(new Json(Map.of("event", new Json("error"), "message", new Json(message.strip()))));
    }

    /** Returns the response to a command. */
    Json request(String command) {
        return request(command, timeout);
    }

    /** Sends a command that the process ends after {@code limit}, so that the cluster survives its timeout. */
    void await(String command, Map<String, ?> fields, Duration limit) {
        long millis = TimeUnit.MILLISECONDS.convert(limit);
        Map<String, Object> all = new HashMap<>(fields);
        all.put("command", command);
        all.put("timeout_ms", millis);
        request(Json.write(all), Duration.ofMillis(Math.max(millis, 0)).plusSeconds(STOP_TIMEOUT_SECONDS));
    }

    private synchronized Json request(String command, Duration limit) {
        if (isStopped) {
            throw new MilenaException("the cluster is stopped");
        }
        try {
            // The process could otherwise continue the wait of an interrupted call for a long time.
            String lines = (abandoned > 0 ? "cancel\n" : "") + command + "\n";
            process.getOutputStream().write(lines.getBytes(UTF_8));
            process.getOutputStream().flush();
        } catch (IOException error) {
            throw new MilenaException("the cluster is stopped", error);
        }
        return response(limit);
    }

    /** A timeout stops the cluster. An interrupt, as by JUnit's {@code @Timeout}, leaves it to the other tests. */
    synchronized Json response(Duration limit) {
        try {
            Json response = responses.poll(TimeUnit.MILLISECONDS.convert(limit), TimeUnit.MILLISECONDS);
            if (response != null && abandoned > 0 && !isStopped) {
                abandoned--;
                return response(limit);
            }
            if (response == null) {
                stop();
                Json last = responses.poll(STOP_TIMEOUT_SECONDS, TimeUnit.SECONDS);
                String reason = last == null || last.text("message") == null ? "it is stopped" : last.text("message");
                throw new MilenaException("timed out after " + limit.toMillis() + " ms: " + reason);
            }
            if (response.text("event").equals("error")) {
                throw new MilenaException(response.text("message"));
            }
            return response;
        } catch (InterruptedException error) {
            abandoned++;
            Thread.currentThread().interrupt();
            throw new MilenaException("interrupted while waiting for the cluster", error);
        }
    }

    /** Returns whether the process has cleaned up. */
    boolean stop() {
        isStopped = true;
        // Process.destroy() would also close the pipe that has the last response.
        process.toHandle().destroy();
        if (process.onExit().completeOnTimeout(null, STOP_TIMEOUT_SECONDS, TimeUnit.SECONDS).join() == null) {
            process.destroyForcibly().onExit().join();
        }
        return process.exitValue() == 0;
    }
}
