package differential;

import static differential.Values.one;
import static org.apache.kafka.common.protocol.ApiKeys.ADD_OFFSETS_TO_TXN;
import static org.apache.kafka.common.protocol.ApiKeys.ADD_PARTITIONS_TO_TXN;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_TRANSACTIONS;
import static org.apache.kafka.common.protocol.ApiKeys.END_TXN;
import static org.apache.kafka.common.protocol.ApiKeys.INIT_PRODUCER_ID;
import static org.apache.kafka.common.protocol.ApiKeys.LIST_TRANSACTIONS;
import static org.apache.kafka.common.protocol.ApiKeys.TXN_OFFSET_COMMIT;
import static org.apache.kafka.common.protocol.ApiKeys.WRITE_TXN_MARKERS;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import org.apache.kafka.common.TopicPartition;

/** Begins, fills, ends and describes transactions. */
final class TransactionSteps extends GroupSteps {
    private final ProduceSteps produce = new ProduceSteps(session);

    TransactionSteps(Session session) {
        super(session);
    }

    Producer producer() {
        return produce.producer(percent(92) ? pick(0, 0, 1) : 2);
    }

    boolean version2(Producer producer) {
        return producer.version2 != odd();
    }

    void initProducers() {
        for (int index : List.of(0, 1)) init(produce.producer(index), false);
    }

    /** The second request for an id gets the epoch that follows the abort. */
    void abortAll() {
        // A request with an odd value can fail, and would leave its transaction open.
        session.allowsOdd = false;
        initProducers();
        initProducers();
        session.allowsOdd = true;
    }

    void initProducer() {
        init(producer(), percent(40));
    }

    void init(Producer producer, boolean resumes) {
        if (!resumes) producer.version2 = percent(50);
        int version = version(INIT_PRODUCER_ID, resumes ? 3 : 0);
        Object[] fields = {
            "transactionalId",
            usually(producer.transactionalId, "", null),
            "producerId",
            resumes ? producer.id : -1,
            "producerEpoch",
            resumes ? stale(producer.epoch) : -1,
            "transactionTimeoutMs",
            usually(pick(800_000, 890_000), 0, 900_001)
        };
        JsonNode response = call(INIT_PRODUCER_ID, version, fields);
        session.settleTransactions();
        if (percent(80) && response.path("errorCode").asText().equals("CONCURRENT_TRANSACTIONS"))
            response = call(INIT_PRODUCER_ID, version, fields);
        producer.adopt(response);
    }

    void add(Producer producer, int version, int epoch, Object topics) {
        call(
                ADD_PARTITIONS_TO_TXN,
                version,
                "v3AndBelowTransactionalId",
                producer.transactionalId,
                "v3AndBelowProducerId",
                producer.id,
                "v3AndBelowProducerEpoch",
                epoch,
                "v3AndBelowTopics",
                topics,
                "transactions",
                one(
                        "transactionalId",
                        producer.transactionalId,
                        "producerId",
                        producer.id,
                        "producerEpoch",
                        epoch,
                        "verifyOnly",
                        percent(50),
                        "topics",
                        topics));
    }

    void addPartitions() {
        Producer producer = producer();
        if (!version2(producer)) add(producer, usually(between(0, 3), 4, 5), stale(producer.epoch), partitionIndexes());
    }

    void produceInTransaction() {
        Producer producer = producer();
        var target = new TopicPartition(topic(), partition());
        boolean version2 = version2(producer);
        if (percent(80) && !version2)
            add(producer, 3, producer.epoch, List.of(topic(target.topic(), null, List.of(target.partition()))));
        produce.appendAs(producer, version2 ? between(12, 13) : between(3, 11), target);
    }

    void addGroup(Producer producer, int epoch, String group) {
        callAny(
                ADD_OFFSETS_TO_TXN,
                "transactionalId",
                producer.transactionalId,
                "producerId",
                producer.id,
                "producerEpoch",
                epoch,
                "groupId",
                group);
    }

    void addOffsets() {
        Producer producer = producer();
        if (!version2(producer)) addGroup(producer, stale(producer.epoch), group());
    }

    void commitInTransaction() {
        Member member = committer();
        Producer producer = producer();
        boolean version2 = version2(producer);
        if (percent(80) && !version2) addGroup(producer, producer.epoch, member.group);
        call(
                TXN_OFFSET_COMMIT,
                version2 ? between(5, 6) : between(0, 4),
                "transactionalId",
                producer.transactionalId,
                "producerId",
                producer.id,
                "producerEpoch",
                stale(producer.epoch),
                "groupId",
                member.group,
                "memberId",
                member.id,
                "groupInstanceId",
                committerInstance(member),
                "generationIdOrMemberEpoch",
                committerEpoch(member),
                "topics",
                commits(member.group));
    }

    /** Sometimes the response is lost, and the request is repeated. */
    void endTransaction() {
        Producer producer = producer();
        int version = version2(producer) ? 5 : between(0, 4), epoch = stale(producer.epoch);
        boolean commits = percent(60);
        for (int attempts = pick(1, 1, 1, 2); attempts > 0; attempts--) {
            producer.adopt(call(
                    END_TXN,
                    version,
                    "transactionalId",
                    producer.transactionalId,
                    "producerId",
                    producer.id,
                    "producerEpoch",
                    epoch,
                    "committed",
                    commits));
            session.settleTransactions();
        }
    }

    void abortByOperator() {
        Producer producer = producer();
        callAny(
                WRITE_TXN_MARKERS,
                "markers",
                one(
                        "producerId",
                        producer.id,
                        "producerEpoch",
                        Math.max(0, producer.epoch - pick(0, 0, 1)),
                        "coordinatorEpoch",
                        pick(0, 0, -1),
                        "topics",
                        List.of(topic(topic(), null, List.of(partition())))));
    }

    void describeTransactions() {
        callAny(DESCRIBE_TRANSACTIONS, "transactionalIds", some(() -> usually(prefix + pick("x", "y", "z"), "", " ")));
    }

    void listTransactions() {
        callAny(
                LIST_TRANSACTIONS,
                "stateFilters",
                percent(50) ? List.of() : some(() -> pick("Ongoing", "Empty", "CompleteAbort", "Dead", "ongoing")),
                "producerIdFilters",
                percent(70) ? List.of() : List.of(producer().id),
                "durationFilter",
                pick(-1, -1, 3_600_000),
                "transactionalIdPattern",
                pick(null, "", prefix + ".", ".*x", "x", "("));
    }
}
