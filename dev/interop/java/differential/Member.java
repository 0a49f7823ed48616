package differential;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** What a member of a group has learned from one cluster. */
final class Member {
    final List<long[]> acquired = new ArrayList<>();
    List<Map<String, Object>> owned = List.of();
    Map<String, Object> tasks = Map.of();
    List<String> peers = List.of(), topics;
    String group, name, instance, id = "", protocol;
    int epoch, sessionEpoch, endpointEpoch, incarnation;
    Exchange waiting;

    boolean isWaiting() {
        return waiting != null && waiting.response == null;
    }
}
