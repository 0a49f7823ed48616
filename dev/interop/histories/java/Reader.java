import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;

/** Reads a topic with assign, or as a member of a group that commits after each poll and sometimes restarts. */
final class Reader extends Worker implements ConsumerRebalanceListener {
    private final String protocol;
    private final String topic;
    private Consumer<String, String> consumer;

    Reader(String name, String protocol, String topic) {
        super(name, 200);
        this.protocol = protocol;
        this.topic = topic;
        Events.log(name, "reader", "group", group(), "topic", topic);
    }

    private boolean isMember() {
        return !protocol.equals("assign");
    }

    @Override
    boolean hasRecovered() {
        boolean hasRead = hasGroupRead(topic.equals("copies") ? "plain" : topic);
        return hasRead && (!isMember() || hasCommittedSinceHealing(group()));
    }

    @Override
    void close() {
        var closing = consumer;
        consumer = null;
        if (closing != null) {
            closing.close(CloseOptions.timeout(Configs.POLL_TIMEOUT));
        }
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        Events.log(who, "revoked", "partitions", partitions.stream().map(Object::toString).toList());
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        Events.log(who, "assigned", "partitions", partitions.stream().map(Object::toString).toList());
    }

    @Override
    void step() {
        if (!isMember()) {
            assignNewPartitions();
        } else if (consumer == null) {
            consumer = Configs.member(rename(), group(), protocol);
            consumer.subscribe(List.of(topic), this);
        }
        var records = consumer.poll(Configs.POLL_TIMEOUT);
        Events.logPoll(who, records);
        for (var record : records) {
            readByGroup().add(topic.equals("copies") ? Long.parseLong(record.key()) : Events.numberOf(record));
        }
        if (isMember()) {
            commitPositions(records);
        } else if (!group().equals("follower") && !isHealed() && chance(0.05)) {
            records.nextOffsets().forEach((partition, next) -> rewind(partition, random.nextLong(next.offset() + 1)));
        }
    }

    /** Reads records again, from a position that can be inside a batch or a transaction. */
    private void rewind(TopicPartition partition, long offset) {
        consumer.seek(partition, offset);
        Events.log(who, "seek", "partition", partition.toString(), "offset", offset);
    }

    /** After the healing, it also commits without new records, to show that commits work. */
    private void commitPositions(ConsumerRecords<String, String> records) {
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        if (!records.isEmpty()) {
            offsets.putAll(records.nextOffsets());
        } else if (isHealed()) {
            consumer.assignment().forEach(it -> offsets.put(it, new OffsetAndMetadata(consumer.position(it))));
        }
        if (offsets.isEmpty()) {
            return;
        }
        commit(group(), offsets, () -> {
            consumer.commitSync(offsets);
            return null;
        });
        if (!isHealed() && chance(0.01)) {
            close();
        }
    }

    private void assignNewPartitions() {
        if (consumer == null) {
            String rack = group().equals("follower") ? "rack" + (1 + random.nextInt(3)) : "";
            consumer = Configs.consumer(rename(), "client.rack", rack);
        }
        Set<TopicPartition> before = consumer.assignment();
        Set<TopicPartition> all = new HashSet<>(before);
        consumer.partitionsFor(topic).forEach(it -> all.add(new TopicPartition(topic, it.partition())));
        if (!all.equals(before)) {
            consumer.assign(all);
            all.stream().filter(it -> !before.contains(it)).forEach(it -> consumer.seek(it, 0));
        }
    }
}
