package differential;

import static differential.Values.map;
import static differential.Values.of;
import static differential.Values.pairs;
import static org.apache.kafka.common.protocol.ApiKeys.CONSUMER_GROUP_DESCRIBE;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_ACLS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_CLIENT_QUOTAS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_CONFIGS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_GROUPS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_PRODUCERS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_SHARE_GROUP_OFFSETS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_TRANSACTIONS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_USER_SCRAM_CREDENTIALS;
import static org.apache.kafka.common.protocol.ApiKeys.FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.LIST_GROUPS;
import static org.apache.kafka.common.protocol.ApiKeys.LIST_OFFSETS;
import static org.apache.kafka.common.protocol.ApiKeys.METADATA;
import static org.apache.kafka.common.protocol.ApiKeys.OFFSET_FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.SHARE_GROUP_DESCRIBE;
import static org.apache.kafka.common.protocol.ApiKeys.STREAMS_GROUP_DESCRIBE;

import java.util.List;

/** Reads the whole state at the end of a sequence. */
final class FinalSteps extends Steps {

    FinalSteps(Session session) {
        super(session);
    }

    void finalLogs() {
        for (String name : session.allTopics())
            for (int index = 0; index < 3 && session.topicIds.containsKey(name); index++) readLog(name, index);
        call(DESCRIBE_PRODUCERS, 0, "topics", map(session.allTopics(), name -> topic(name, null, List.of(0, 1, 2))));
        call(DESCRIBE_TRANSACTIONS, 0, "transactionalIds", names("x", "y"));
    }

    /** One batch at a time, so that the ends of segments do not matter. */
    void readLog(String name, int index) {
        long offset = call(
                        LIST_OFFSETS,
                        9,
                        "replicaId",
                        -1,
                        "topics",
                        List.of(topic(name, null, List.of(partition(index, "timestamp", -2)))))
                .findPath("offset")
                .asLong(-1);
        for (int i = 0; i < 2 * Profile.STEPS && offset >= 0; i++) {
            Object position = partition(index, "fetchOffset", offset, "partitionMaxBytes", 1);
            offset = call(FETCH, 12, "topics", List.of(topic(name, null, List.of(position))))
                            .findPath("last")
                            .asLong(-2)
                    + 1;
        }
    }

    void finalGroups() {
        var groups = map(names("g", "h"), id -> of("groupId", id, "topics", null));
        call(LIST_GROUPS, 5);
        call(DESCRIBE_GROUPS, 6, "groups", names("g", "h"));
        call(CONSUMER_GROUP_DESCRIBE, 1, "groupIds", names("g", "h"));
        call(SHARE_GROUP_DESCRIBE, 1, "groupIds", names("g", "h"));
        call(STREAMS_GROUP_DESCRIBE, 0, "groupIds", names("g", "h"));
        call(OFFSET_FETCH, 9, "groups", groups);
        call(DESCRIBE_SHARE_GROUP_OFFSETS, 1, "groups", groups);
    }

    void finalMetadata() {
        call(METADATA, 13, "topics", null);
        for (int type : List.of(TOPIC, GROUP, CLIENT_METRICS)) {
            call(
                    DESCRIBE_CONFIGS,
                    4,
                    "resources",
                    map(
                            type == TOPIC ? session.allTopics() : names("g", "h"),
                            name -> of(
                                    "resourceType",
                                    type,
                                    "resourceName",
                                    name,
                                    "configurationKeys",
                                    map(List.of(ConfigSteps.CONFIGS.get(type)), line -> line.split("\\|")[0]))));
        }
        if (session.usedAcls) call(DESCRIBE_ACLS, 3, pairs(SecuritySteps.ANY_ACL));
        call(DESCRIBE_CLIENT_QUOTAS, 1);
        call(DESCRIBE_USER_SCRAM_CREDENTIALS, 0, "users", null);
    }
}
