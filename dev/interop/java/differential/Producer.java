package differential;

import static differential.Values.ok;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.TopicPartition;

/** What a producer has learned from one cluster. */
final class Producer {
    final Map<TopicPartition, Integer> sequences = new HashMap<>();
    final List<Map<String, Object>> sent = new ArrayList<>();
    String transactionalId;
    long id;
    int epoch;
    boolean version2;

    void adopt(JsonNode response) {
        if (!ok(response) || response.path("producerId").asLong(-1) < 0) return;
        if (id != response.get("producerId").asLong()
                || epoch != response.get("producerEpoch").asInt()) sequences.clear();
        id = response.get("producerId").asLong();
        epoch = response.get("producerEpoch").asInt();
    }
}
