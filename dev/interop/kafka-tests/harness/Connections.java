package harness;

import java.io.DataInputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.Collection;
import java.util.StringJoiner;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.SaslAuthenticateRequest;
import org.apache.kafka.common.requests.SaslHandshakeRequest;

/** The harness's own connections to the nodes. */
final class Connections {
    private static final String PASSWORD = "secret";

    private Connections() {}

    /** Returns the JAAS entry of a listener that accepts these users with PLAIN. */
    static String jaas(String self, Collection<String> users) {
        StringJoiner entry = new StringJoiner(" ", "", ";");
        entry.add("org.apache.kafka.common.security.plain.PlainLoginModule required");
        entry.add("username=\"%s\" password=\"%s\"".formatted(self, PASSWORD));
        users.forEach(user -> entry.add("user_%s=\"%s\"".formatted(user, PASSWORD)));
        return entry.toString();
    }

    static Socket open(int port) throws IOException {
        Socket socket = new Socket(InetAddress.getLoopbackAddress(), port);
        socket.setTcpNoDelay(true);
        return socket;
    }

    static boolean isListening(int port) {
        try (Socket socket = open(port)) {
            return socket.isConnected();
        } catch (IOException refused) {
            return false;
        }
    }

    static Socket logIn(int port, String user) throws IOException {
        Socket socket = open(port);
        byte[] token = ("\0" + user + "\0" + PASSWORD).getBytes();
        send(socket, new SaslHandshakeRequest(new SaslHandshakeRequestData().setMechanism("PLAIN"), (short) 1));
        send(socket, new SaslAuthenticateRequest(new SaslAuthenticateRequestData().setAuthBytes(token), (short) 1));
        return socket;
    }

    static AbstractResponse send(Socket socket, AbstractRequest request) throws IOException {
        RequestHeader header = new RequestHeader(request.apiKey(), request.version(), "harness", 1);
        ByteBuffer body = request.serializeWithHeader(header);
        ByteBuffer frame = ByteBuffer.allocate(Integer.BYTES + body.remaining()).putInt(body.remaining()).put(body);
        socket.getOutputStream().write(frame.array());
        DataInputStream input = new DataInputStream(socket.getInputStream());
        return AbstractResponse.parseResponse(ByteBuffer.wrap(input.readNBytes(input.readInt())), header);
    }
}
