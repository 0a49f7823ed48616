package differential;

import static differential.Values.map;
import static differential.Values.of;
import static differential.Values.unchecked;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.apache.kafka.common.protocol.ApiKeys.SASL_AUTHENTICATE;
import static org.apache.kafka.common.protocol.ApiKeys.SASL_HANDSHAKE;

import java.net.Socket;
import java.util.List;
import java.util.stream.IntStream;

/** The listeners of the nodes of one implementation, in the order of their ids, which begin at 1. */
record Cluster(String name, List<Integer> plainPorts, List<Integer> saslPorts) {
    /** Parses PLAIN_PORT:SASL_PORT for each node, separated by commas. */
    static Cluster parse(String name, String text) {
        List<String[]> nodes = map(List.of(text.split(",")), node -> node.split(":"));
        return new Cluster(
                name,
                map(nodes, ports -> Integer.valueOf(ports[0])),
                map(nodes, ports -> Integer.valueOf(ports[1])));
    }

    List<Integer> nodes() {
        return IntStream.rangeClosed(1, plainPorts.size()).boxed().toList();
    }

    Socket connect(int node, boolean guest) {
        return unchecked(() -> {
            var socket = new Socket("127.0.0.1", (guest ? saslPorts : plainPorts).get(node - 1));
            socket.setTcpNoDelay(true);
            if (guest) {
                new Exchange(socket, "guest", SASL_HANDSHAKE, 1, of("mechanism", "PLAIN")).await(Exchange.TIMEOUT_MS);
                new Exchange(socket, "guest", SASL_AUTHENTICATE, 2, of("authBytes", "\0guest\0guest".getBytes(UTF_8)))
                        .await(Exchange.TIMEOUT_MS);
            }
            return socket;
        });
    }
}
