import java.util.*;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;

/**
 * Fills the topics of an old broker: OldRecords BOOTSTRAP FORMAT[,FORMAT…]/CODEC/CLOCK=TOPIC…
 * A topic gets 300 records in each format (message.format.version), one after the other. Keys repeat, and every 17th value is null.
 */
public class OldRecords {
    public static void main(String[] args) throws Exception {
        Properties p = new Properties();
        p.put("bootstrap.servers", args[0]);
        p.put("linger.ms", "20");
        p.put("batch.size", "1500");
        try (Admin admin = Admin.create(p); Producer<String, String> producer = new KafkaProducer<>(p, new StringSerializer(), new StringSerializer())) {
            for (String word : Arrays.asList(args).subList(1, args.length)) fill(admin, producer, word.split("=")[0].split("/"), word.split("=")[1]);
        }
    }

    static void fill(Admin admin, Producer<String, String> producer, String[] kind, String topic) throws Exception {
        String[] formats = kind[0].split(",");
        Map<String, String> configs = new TreeMap<>();
        configs.put("message.format.version", formats[0]);
        configs.put("compression.type", kind[1]);
        configs.put("message.timestamp.type", kind[2]);
        configs.put("index.interval.bytes", "1024");
        admin.createTopics(List.of(new NewTopic(topic, 1, (short) 1).configs(configs))).all().get(30, TimeUnit.SECONDS);
        int at = 0;
        for (String format : formats) {
            configs.put("message.format.version", format);
            Collection<ConfigEntry> entries = new ArrayList<>();
            configs.forEach((k, v) -> entries.add(new ConfigEntry(k, v)));
            admin.alterConfigs(Map.of(new ConfigResource(ConfigResource.Type.TOPIC, topic), new Config(entries))).all().get(30, TimeUnit.SECONDS);
            Thread.sleep(300); // the broker hears of it from ZooKeeper
            for (int end = at + 300; at < end; at++)
                producer.send(new ProducerRecord<>(topic, 0, 1_600_000_000_000L + at * 1000L, "key" + at % 23, at % 17 == 0 ? null : "value " + at + " of " + topic));
            producer.flush();
        }
    }
}
