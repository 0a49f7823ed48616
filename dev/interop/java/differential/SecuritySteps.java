package differential;

import static differential.Values.map;
import static differential.Values.of;
import static differential.Values.pairs;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_CLIENT_QUOTAS;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_USER_SCRAM_CREDENTIALS;
import static org.apache.kafka.common.protocol.ApiKeys.CREATE_ACLS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_ACLS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_ACLS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_CLIENT_QUOTAS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_USER_SCRAM_CREDENTIALS;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import java.util.stream.Stream;

/** ACLs, quotas and SCRAM users. */
final class SecuritySteps extends Steps {
    static final Map<String, Object> ANY_ACL = of(
            "resourceTypeFilter",
            1,
            "resourceNameFilter",
            null,
            "patternTypeFilter",
            1,
            "principalFilter",
            null,
            "hostFilter",
            null,
            "operation",
            1,
            "permissionType",
            1);

    SecuritySteps(Session session) {
        super(session);
    }

    Map<String, Object> acl(String principal) {
        session.usedAcls = true;
        int type = usually(pick(2, 2, 2, 3, 3, 4, 5), 0, 1, 6, 7);
        String name = type == 4
                ? "kafka-cluster"
                : pick("*", prefix, prefix + (type == 2 ? pick("a", "b") : type == 3 ? "g" : "x"));
        return of(
                "resourceType",
                type,
                "resourceName",
                usually(name, "", prefix),
                "resourcePatternType",
                usually(name.equals(prefix) ? 4 : 3, 0, 1, 2, 4),
                "principal",
                usually(principal, "guest", "", "Group:a"),
                "host",
                usually(pick("*", "*", "*", "127.0.0.1", "127.0.0.9"), "", "127.0.0.0/8"),
                "operation",
                usually(percent(70) ? pick(2, 3, 4, 8) : between(2, 12), 0, 1, 13, 15),
                "permissionType",
                usually(percent(85) ? 3 : 2, 0, 1));
    }

    Map<String, Object> aclFilter() {
        Map<String, Object> acl = acl(pick("User:guest", "User:*")), filter = new LinkedHashMap<>(ANY_ACL);
        filter.replaceAll(
                (field, any) -> percent(35) ? acl.getOrDefault(field.replace("Filter", ""), pick(2, 2, 3, 4)) : any);
        return filter;
    }

    void grant() {
        change(
                CREATE_ACLS,
                3,
                "creations",
                Stream.generate(() -> acl("User:guest")).limit(3).toList());
    }

    void createAcls() {
        change(CREATE_ACLS, version(CREATE_ACLS), "creations", some(() -> acl(pick("User:guest", "User:*"))));
    }

    void describeAcls() {
        callAny(DESCRIBE_ACLS, pairs(aclFilter()));
    }

    void deleteAcls() {
        change(DELETE_ACLS, version(DELETE_ACLS), "filters", some(this::aclFilter));
    }

    /** Every entity has a name of this run, so that no quota outlives it or applies to it. */
    List<Map<String, Object>> entity() {
        List<String> types = usually(
                pick(List.of("user"), List.of("client-id"), List.of("user", "client-id"), List.of("client-id", "user")),
                List.of(),
                List.of("user", "user"),
                List.of("other"));
        return map(types, type -> {
            String name = percent(40) && types.indexOf(type) > 0 ? null : prefix + pick("u", "u", "v /%*");
            int matchType = usually(percent(30) ? 2 : name == null ? 1 : 0, 0, 1, 3);
            return of(
                    "entityType",
                    type,
                    "entityName",
                    name,
                    "matchType",
                    matchType,
                    "match",
                    matchType == 2 ? null : name);
        });
    }

    void alterQuotas() {
        Supplier<String> key = () -> usually(
                pick("producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"),
                "connection_creation_rate",
                "other");
        change(
                ALTER_CLIENT_QUOTAS,
                between(0, 1),
                "validateOnly",
                percent(15),
                "entries",
                map(
                        some(this::entity),
                        entity -> of(
                                "entity",
                                entity,
                                "ops",
                                map(
                                        some(key),
                                        name -> of(
                                                "key",
                                                name,
                                                "remove",
                                                percent(25),
                                                "value",
                                                percent(85) ? between(1, 9) * 1e3 : pick(0.0, -1.0, 1.5, 1e19))))));
    }

    void describeQuotas() {
        callAny(DESCRIBE_CLIENT_QUOTAS, "components", entity(), "strict", percent(50));
    }

    Map<String, Object> credential() {
        return of(
                "name",
                usually(prefix + pick("u", "v", "w"), ""),
                "mechanism",
                usually(between(1, 2), 0, 3),
                "iterations",
                pick(4096, 4096, 8192, 16384, 4095, 16385),
                "salt",
                new byte[usually(8, 0)],
                "saltedPassword",
                new byte[32]);
    }

    void alterScram() {
        change(
                ALTER_USER_SCRAM_CREDENTIALS,
                0,
                "deletions",
                percent(40) ? some(this::credential) : List.of(),
                "upsertions",
                percent(70) ? some(this::credential) : List.of());
    }

    void describeScram() {
        callAny(
                DESCRIBE_USER_SCRAM_CREDENTIALS,
                "users",
                percent(30) ? null : some(() -> of("name", credential().get("name"))));
    }
}
