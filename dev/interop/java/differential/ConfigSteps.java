package differential;

import static differential.Values.map;
import static differential.Values.of;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_CONFIGS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_CONFIGS;
import static org.apache.kafka.common.protocol.ApiKeys.INCREMENTAL_ALTER_CONFIGS;
import static org.apache.kafka.common.protocol.ApiKeys.LIST_CONFIG_RESOURCES;

import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.common.Uuid;

/** Changes and describes configurations. */
final class ConfigSteps extends Steps {
    /** For each type of resource, keys with valid and invalid values. */
    static final Map<Integer, String[]> CONFIGS = Map.of(
            TOPIC,
                    new String[] {
                        "cleanup.policy|compact|delete|compact,delete|delete, compact|delete,delete||Compact",
                        "retention.ms|-1|86400000| 9999999 |-2|1e9",
                        "min.insync.replicas|1|2|0",
                        "compression.type|gzip|producer|uncompressed|none",
                        // Below the size of a marker, Apache Kafka would never end a transaction.
                        "max.message.bytes|200|78|2147483648|+5000",
                        "min.compaction.lag.ms|0|5000",
                        "max.compaction.lag.ms|1000|9000|0",
                        "min.cleanable.dirty.ratio|0.50|1|.1|1.5|1e-4",
                        "leader.replication.throttled.replicas|*|0:1|0:1,1:1||x",
                        "unclean.leader.election.enable|TRUE|false|yes",
                        "segment.bytes|1048576|1000",
                        "local.retention.ms|-2|-1|999999999",
                        "remote.storage.enable|true|false",
                        "message.format.version|2.8",
                        "compression.gzip.level|-1|0|9"
                    },
            GROUP,
                    new String[] {
                        "consumer.session.timeout.ms|50000|1000",
                        "consumer.heartbeat.interval.ms|6000|60000",
                        "share.delivery.count.limit|2|11",
                        "share.auto.offset.reset|earliest|by_duration:PT1H|by_duration:x|none|LATEST",
                        "share.isolation.level|read_committed|x",
                        "no.such.key|1",
                        "streams.num.standby.replicas|1|3",
                        "errors.deadletterqueue.topic.name|dlq.a||__a"
                    },
            CLIENT_METRICS,
                    new String[] {
                        "interval.ms|1000|1",
                        "metrics|*|a,b||a,a",
                        "match|client_id=x.*|x=y|client_id=(",
                        "no.such.key|1"
                    });

    private final Set<Uuid> probedTopics = new HashSet<>();

    ConfigSteps(Session session) {
        super(session);
    }

    List<Map<String, Object>> configs(int type) {
        return map(some(() -> percent(25) ? CONFIGS.get(type)[0] : pick(CONFIGS.get(type))), line -> {
            String[] words = line.split("\\|", -1);
            return of(
                    "name",
                    words[0],
                    "value",
                    odd() ? null : words[percent(40) ? 1 : between(1, words.length - 1)],
                    "configOperation",
                    pick(0, 0, 0, 0, 0, 1, 2, 3));
        });
    }

    List<Map<String, Object>> resources() {
        int type = pick(TOPIC, TOPIC, TOPIC, GROUP, CLIENT_METRICS);
        return map(
                some(type == TOPIC ? this::topic : this::group),
                name -> of(
                        "resourceType",
                        type,
                        "resourceName",
                        name,
                        "configs",
                        configs(type),
                        "configurationKeys",
                        percent(50) ? null : map(configs(type), config -> config.get("name"))));
    }

    void alterConfigs() {
        change(INCREMENTAL_ALTER_CONFIGS, between(0, 1), "resources", resources(), "validateOnly", percent(15));
    }

    void replaceConfigs() {
        change(ALTER_CONFIGS, between(0, 2), "resources", resources(), "validateOnly", percent(15));
    }

    void describeConfigs() {
        callAny(DESCRIBE_CONFIGS, "resources", resources(), "includeSynonyms", percent(50));
    }

    /** After a restart, Apache Kafka can apply a deleted topic's configs. This shows the cause before any effect. */
    void probeRecreatedTopics() {
        for (String name : session.allTopics()) {
            if (session.topicIds.getOrDefault(name, List.of()).size() < 2 || !probedTopics.add(currentId(name))) continue;
            call(DESCRIBE_CONFIGS, 4, "resources", List.of(of("resourceType", TOPIC, "resourceName", name, "configurationKeys", null)));
        }
    }

    void listConfigResources() {
        callAny(
                LIST_CONFIG_RESOURCES,
                "resourceTypes",
                some(() -> usually(pick(TOPIC, 4, 8, CLIENT_METRICS, GROUP), 0)));
    }

    void configureLog() {
        set(
                TOPIC,
                topic(),
                pick(
                        "cleanup.policy=compact",
                        "cleanup.policy=compact,delete",
                        "compression.type=uncompressed",
                        "compression.type=zstd",
                        "message.timestamp.type=LogAppendTime",
                        "message.timestamp.before.max.ms=1000",
                        "max.message.bytes=300",
                        "min.insync.replicas=2",
                        "index.interval.bytes=1",
                        "segment.ms=30000",
                        "segment.ms=30000"));
    }
}
