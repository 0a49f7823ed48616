package differential;

import static differential.Values.JSON;
import static differential.Values.of;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.IntNode;
import com.fasterxml.jackson.databind.node.LongNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.lang.reflect.Field;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.Type;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.protocol.Message;
import org.apache.kafka.common.protocol.types.Schema;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.common.utils.Utils;

/** Converts between plain values and Kafka's message classes. Kafka's JSON converters leave out the records. */
final class Messages {
    static final String FRAGMENT = "a fragment of a batch";
    static final Map<Class<?>, List<Field>> FIELDS = new ConcurrentHashMap<>();
    static final Map<Schema, Set<String>> NAMES = new ConcurrentHashMap<>();

    private Messages() {}

    static List<Field> fields(Class<?> type) {
        return FIELDS.computeIfAbsent(type, unused -> Stream.of(type.getDeclaredFields())
                .filter(field -> field.getModifiers() == 0 && field.trySetAccessible())
                .toList());
    }

    static boolean exists(Field field, int version) throws Exception {
        Schema schema =
                ((Schema[]) field.getDeclaringClass().getField("SCHEMAS").get(null))[version];
        return NAMES.computeIfAbsent(schema, unused -> Stream.of(schema.fields())
                        .map(bound -> bound.def.name.replace("_", ""))
                        .collect(Collectors.toSet()))
                .contains(field.getName().toLowerCase(Locale.ROOT));
    }

    /** Leaves out the fields that the version does not have. */
    @SuppressWarnings("unchecked")
    static Object build(Type type, Object value, int version) throws Exception {
        if (value instanceof Map<?, ?> map) {
            Object message = ((Class<?>) type).getConstructor().newInstance();
            for (Field field : fields(message.getClass())) {
                if (!map.containsKey(field.getName()) || !exists(field, version)) continue;
                field.set(message, build(field.getGenericType(), map.get(field.getName()), version));
            }
            return message;
        }
        if (value instanceof Collection<?> items) {
            var result = type instanceof Class<?> keyed
                    ? (Collection<Object>) keyed.getConstructor().newInstance()
                    : new ArrayList<>();
            var generic = (ParameterizedType) (type instanceof Class<?> keyed ? keyed.getGenericSuperclass() : type);
            for (Object item : items) result.add(build(generic.getActualTypeArguments()[0], item, version));
            return result;
        }
        return value instanceof Number ? JSON.convertValue(value, (Class<?>) type) : value;
    }

    /** With a negative version, all fields are included, also the tagged ones. */
    static JsonNode json(Object value, int version) throws Exception {
        if (value instanceof Message) {
            ObjectNode object = JSON.createObjectNode();
            for (Field field : fields(value.getClass())) {
                if (field.getName().endsWith("rrorCode"))
                    object.put(
                            field.getName(),
                            Errors.forCode(field.getShort(value)).name());
                else if (version < 0 || exists(field, version))
                    object.set(field.getName(), json(field.get(value), version));
            }
            return object;
        }
        if (value instanceof Iterable<?> items) {
            ArrayNode array = JSON.createArrayNode();
            for (Object item : items) array.add(item instanceof RecordBatch batch ? batch(batch) : json(item, version));
            return array;
        }
        if (value instanceof MemoryRecords records) {
            return records.sizeInBytes() > 0 && records.validBytes() == 0
                    ? TextNode.valueOf(FRAGMENT)
                    : json(records.batches(), version);
        }
        if (value instanceof Integer || value instanceof Short || value instanceof Byte)
            return IntNode.valueOf(((Number) value).intValue());
        if (value instanceof Long number) return LongNode.valueOf(number);
        if (value instanceof String || value instanceof Uuid) return TextNode.valueOf(value.toString());
        return JSON.valueToTree(value);
    }

    static JsonNode batch(RecordBatch batch) {
        var contents = new ArrayList<Object>();
        batch.forEach(record -> contents.addAll(
                List.of(record.offset() + "=" + hex(record.key()) + ":" + hex(record.value()), record.timestamp())));
        return JSON.valueToTree(of(
                "base",
                batch.baseOffset(),
                "last",
                batch.lastOffset(),
                "producerId",
                batch.producerId(),
                "epoch",
                batch.producerEpoch(),
                "sequence",
                batch.baseSequence(),
                "transactional",
                batch.isTransactional(),
                "control",
                batch.isControlBatch(),
                "codec",
                batch.compressionType().name,
                "leaderEpoch",
                batch.partitionLeaderEpoch(),
                "maxTimestamp",
                batch.maxTimestamp(),
                "corrupt",
                !batch.isValid(),
                "contents",
                contents));
    }

    static String hex(ByteBuffer bytes) {
        return bytes == null
                ? "null"
                : bytes.remaining() > 8
                        ? bytes.remaining() + "B"
                        : HexFormat.of().formatHex(Utils.toArray(bytes));
    }
}
