package differential;

import static differential.Values.JSON;
import static differential.Values.brief;
import static differential.Values.unchecked;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.Message;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;
import org.apache.kafka.common.requests.ResponseHeader;
import org.apache.kafka.common.utils.Utils;

/** A request that has been sent, and its response. A closed connection and a timeout look like error codes. */
final class Exchange {
    /** A timeout ends the sequence, so a busy machine must not cause one. */
    static final int TIMEOUT_MS = 60_000;
    /** Apache Kafka never responds to some requests with odd values. */
    static final int ODD_TIMEOUT_MS = 4_000;

    final Socket socket;
    final ApiKeys api;
    final short version;
    final JsonNode request;
    Consumer<JsonNode> onResponse = response -> {};
    JsonNode response;
    /** The request and the response as {@link View} shows them, once they are compared. */
    JsonNode shownRequest, shownResponse;
    String sender;
    boolean odd;
    boolean followsRestart;
    /** Whether both brokers held the request beyond its step. */
    boolean wasHeld;
    /** For a request that was held, the last request that was sent before its response arrived. */
    Exchange releasedBy;

    Exchange(Socket socket, String clientId, ApiKeys api, int version, Map<String, Object> fields) {
        this.socket = socket;
        this.api = api;
        this.version = (short) version;
        try {
            var message = (Message) Messages.build(api.messageType.newRequest().getClass(), fields, version);
            request = Messages.json(message, version);
            var header = new RequestHeader(api, this.version, clientId, 1);
            ByteBuffer bytes = RequestUtils.serialize(header.data(), header.headerVersion(), message, this.version);
            socket.getOutputStream()
                    .write(ByteBuffer.allocate(4 + bytes.remaining())
                            .putInt(bytes.remaining())
                            .put(bytes)
                            .array());
        } catch (Exception error) {
            throw new IllegalStateException(api.name + " v" + version + " " + fields, error);
        }
    }

    boolean isFromGuest() {
        return sender.contains(" as guest");
    }

    boolean ready() {
        return response != null || unchecked(() -> socket.getInputStream().available()) > 0;
    }

    JsonNode await(int timeoutMs) {
        if (response != null) return response;
        try {
            socket.setSoTimeout(timeoutMs);
            var input = new DataInputStream(socket.getInputStream());
            ByteBuffer bytes = ByteBuffer.wrap(input.readNBytes(input.readInt()));
            ResponseHeader.parse(bytes, api.responseHeaderVersion(version));
            ApiMessage message = api.messageType.newResponse();
            message.read(new ByteBufferAccessor(bytes), version);
            response = Messages.json(message, -1);
        } catch (Exception error) {
            String code = error instanceof SocketTimeoutException
                    ? "NO_RESPONSE"
                    : error instanceof IOException ? "CLOSED" : "UNREADABLE";
            response = JSON.createObjectNode().put("errorCode", code);
            Utils.closeQuietly(socket, "socket");
        }
        onResponse.accept(response);
        return response;
    }

    List<String> errors() {
        return Stream.of("errorCode", "partitionErrorCode", "acknowledgeErrorCode")
                .flatMap(name -> response.findValuesAsText(name).stream())
                .filter(error -> !error.equals("NONE"))
                .toList();
    }

    /** Uses a copy of the aliases, because only responses may add to them. */
    void showRequest(Session session) {
        var view = new View(session.prefix);
        view.aliases.putAll(session.view.aliases);
        view.counts.putAll(session.view.counts);
        shownRequest = view.of("", request);
    }

    String describe() {
        return "  " + sender + (odd ? " (odd): " : ": ") + api.name + " v" + version + " " + brief(shownRequest, 700)
                + (shownResponse == null ? "" : "\n      -> " + brief(shownResponse, 300));
    }
}
