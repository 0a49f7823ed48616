package differential;

import static differential.Values.map;
import static differential.Values.of;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_GROUPS;
import static org.apache.kafka.common.protocol.ApiKeys.LIST_GROUPS;
import static org.apache.kafka.common.protocol.ApiKeys.OFFSET_COMMIT;
import static org.apache.kafka.common.protocol.ApiKeys.OFFSET_DELETE;
import static org.apache.kafka.common.protocol.ApiKeys.OFFSET_FETCH;

import java.util.List;

/** Commits, fetches and deletes offsets, and lists and deletes groups of every type. */
final class OffsetSteps extends GroupSteps {

    OffsetSteps(Session session) {
        super(session);
    }

    void commit() {
        Member member = committer();
        call(
                OFFSET_COMMIT,
                version(OFFSET_COMMIT, member.name.startsWith("m") && !odd() ? 9 : 2),
                "groupId",
                member.group,
                "memberId",
                member.id,
                "groupInstanceId",
                committerInstance(member),
                "generationIdOrMemberEpoch",
                committerEpoch(member),
                "retentionTimeMs",
                pick(-1, 86_400_000),
                "topics",
                commits(member.group));
    }

    void fetchOffsets() {
        int version = version(OFFSET_FETCH);
        Member member = committer();
        boolean identifies = member.name.startsWith("m") != odd();
        Object topics = percent(35) && version > 1 ? null : partitionIndexes();
        call(
                OFFSET_FETCH,
                version,
                "groupId",
                member.group,
                "topics",
                topics,
                "requireStable",
                percent(50),
                "groups",
                map(
                        some(() -> pick(member.group, group())),
                        group -> of(
                                "groupId",
                                group,
                                "topics",
                                topics,
                                "memberId",
                                identifies ? member.id : null,
                                "memberEpoch",
                                identifies ? stale(member.epoch) : -1)));
    }

    void deleteOffsets() {
        callAny(OFFSET_DELETE, "groupId", group(), "topics", partitions((topic, index) -> partition(index)));
    }

    void deleteGroups() {
        callAny(DELETE_GROUPS, "groupsNames", some(this::group));
    }

    void listGroups() {
        callAny(
                LIST_GROUPS,
                "statesFilter",
                percent(50) ? List.of() : some(() -> usually(pick("Stable", "empty", "Reconciling"), " Empty", "x")),
                "typesFilter",
                percent(50) ? List.of() : some(() -> usually(pick("Classic", "consumer", "share"), "x", "")));
    }
}
