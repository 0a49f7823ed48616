package harness;

import java.io.Closeable;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.function.Supplier;
import org.apache.kafka.common.utils.Utils;

/** Accepts plaintext clients, and forwards their bytes over connections that have logged in to a node. */
final class Relay {
    private interface Transfer {
        void run() throws IOException;
    }

    private final ServerSocket listener;
    private final int nodePort;
    private final Supplier<String> user;

    Relay(int port, int nodePort, Supplier<String> user) throws IOException {
        this.listener = new ServerSocket(port, 0, InetAddress.getLoopbackAddress());
        this.nodePort = nodePort;
        this.user = user;
        spawn(listener, this::accept);
    }

    void close() {
        Utils.closeQuietly(listener, "relay");
    }

    private void accept() throws IOException {
        while (!listener.isClosed()) {
            Socket client = listener.accept();
            spawn(client, () -> forward(client));
        }
    }

    private void forward(Socket client) throws IOException {
        client.setTcpNoDelay(true);
        try (Socket node = Connections.logIn(nodePort, user.get())) {
            spawn(client, () -> node.getInputStream().transferTo(client.getOutputStream()));
            client.getInputStream().transferTo(node.getOutputStream());
        }
    }

    private static void spawn(Closeable socket, Transfer transfer) {
        new Thread(() -> {
            try (socket) {
                transfer.run();
            } catch (IOException closed) {
                // One side has disconnected. Closing the socket passes that on to the other.
            }
        }, "relay").start();
    }
}
