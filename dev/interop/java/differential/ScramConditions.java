package differential;

import static differential.Values.stream;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_USER_SCRAM_CREDENTIALS;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/** The conditions of the {@link KnownDifferences} in SCRAM credentials. Each map holds their iterations. */
final class ScramConditions {
    private record Credential(String user, int mechanism) {
        Credential(JsonNode user, JsonNode fields) {
            this(user.asText(), fields.get("mechanism").asInt());
        }
    }

    private ScramConditions() {}

    /** Milena has all of Apache Kafka's credentials, and only valid ones. Another sequence can have caused the loss. */
    static boolean areLostInRestart(Finding finding) {
        var ours = described(finding.milena()).entrySet();
        return finding.exchange().followsRestart
                && ours.containsAll(described(finding.kafka()).entrySet())
                && acknowledged(finding).entrySet().containsAll(ours);
    }

    private static Map<Credential, Integer> described(JsonNode response) {
        var credentials = new HashMap<Credential, Integer>();
        for (JsonNode result : response.get("results"))
            for (JsonNode info : result.get("credentialInfos"))
                credentials.put(new Credential(result.get("user"), info), info.get("iterations").asInt());
        return credentials;
    }

    private static Map<Credential, Integer> acknowledged(Finding finding) {
        var credentials = new HashMap<Credential, Integer>();
        for (Exchange earlier : finding.earlier(ALTER_USER_SCRAM_CREDENTIALS).toList()) {
            accepted(earlier, "deletions").forEach(change -> credentials.remove(new Credential(change.get("name"), change)));
            accepted(earlier, "upsertions").forEach(change ->
                    credentials.put(new Credential(change.get("name"), change), change.get("iterations").asInt()));
        }
        return credentials;
    }

    private static Stream<JsonNode> accepted(Exchange exchange, String changes) {
        List<JsonNode> users = stream(exchange.shownResponse.path("results"))
                .filter(Values::ok)
                .map(result -> result.get("user"))
                .toList();
        return stream(exchange.shownRequest.get(changes)).filter(change -> users.contains(change.get("name")));
    }
}
