import java.io.DataInputStream;
import java.io.EOFException;
import java.io.IOException;
import java.lang.reflect.Field;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.Type;
import java.net.InetAddress;
import java.net.Socket;
import java.net.SocketException;
import java.net.SocketTimeoutException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.Collection;
import java.util.Comparator;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.IntStream;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.DoubleNode;
import com.fasterxml.jackson.databind.node.NumericNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;

import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.message.ApiMessageType;
import org.apache.kafka.common.message.ProduceRequestData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.protocol.Message;
import org.apache.kafka.common.protocol.ObjectSerializationCache;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.SimpleRecord;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.ResponseHeader;

/**
 * Sends the same requests to two nodes and compares the answers, field by field. Arguments: two nodes, each as BROKER_PORT:CONTROLLER_PORT,
 * the first one the reference; then files. With TELL in the environment it prints every answer of the first.
 *
 * A line of a file is a request: `API VERSION JSON`, with the fields that have no default; `2-5` stands for each version from 2 to 5. `as ID` or `as ID@HOST` before it names the
 * client and where it comes from, `controller` asks at the controller's listener. Other lines:
 * `== TITLE` begins a case; `any order`: in this case lists may have another order; `differs: WHY`: the next answer differs, and is meant to;
 * `save WORD /path`: from here on WORD stands for that value of the last answer, in requests and answers;
 * `produce TOPIC PARTITION COUNT` appends records.
 */
public final class Answers {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final int PATIENCE_MS = 5_000;
    /** COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR: a client asks again. */
    private static final Set<Integer> NOT_READY = Set.of(14, 15, 16);
    /** So long after topics were made a node may not know them yet. */
    private static final int NEW_MS = 500;
    private static final int UNKNOWN_TOPIC_OR_PARTITION = 3;
    /** Clocks, disks and chance decide their values; whether there is one is compared. */
    private static final Set<String> VOLATILE = Set.of("throttleTimeMs", "transactionStartTimeMs", "lastTimestamp",
        "lastFetchTimestamp", "lastCaughtUpTimestamp", "totalBytes", "usableBytes", "partitionSize", "logDir",
        "issueTimestampMs", "expiryTimestampMs", "maxTimestampMs", "producerId", "highWatermark", "logEndOffset",
        "incarnationId", "directoryId", "replicaDirectoryId", "sessionId", "epoch", "finalizedFeaturesEpoch");

    /** What a coordinator puts behind an instance's or client's name, to make a member's. */
    private static final String RANDOM = "[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}";

    private final Node[] nodes;
    private final boolean tells;
    private int compared;
    private int different;

    private Answers(Node[] nodes, boolean tells) {
        this.nodes = nodes;
        this.tells = tells;
    }

    public static void main(String[] args) throws Exception {
        Node[] nodes = {new Node(args[0]), new Node(args[1])};
        Answers answers = new Answers(nodes, System.getenv("TELL") != null);
        for (int i = 2; i < args.length; i++) {
            answers.play(Path.of(args[i]));
        }
        System.out.println("  " + answers.compared + " answers compared, " + answers.different + " differ");
        System.exit(answers.different == 0 ? 0 : 1);
    }

    private void play(Path file) throws Exception {
        String title = "";
        String reason = null;
        boolean anyOrder = false;
        for (String line : Files.readAllLines(file)) {
            if (line.startsWith("== ")) {
                title = file.getFileName() + ": " + line.substring(3);
                reason = null;
                anyOrder = false;
            } else if (line.equals("any order")) {
                anyOrder = true;
            } else if (line.startsWith("differs: ")) {
                reason = line;
            } else if (line.startsWith("save ")) {
                String[] words = line.split(" ");
                for (Node node : nodes) {
                    node.save(words[1], words[2]);
                }
            } else if (line.startsWith("produce ")) {
                String[] words = line.split(" ");
                for (Node node : nodes) {
                    node.produce(words[1], Integer.parseInt(words[2]), Integer.parseInt(words[3]));
                }
            } else if (!line.isBlank() && !line.startsWith("#")) {
                for (String request : eachVersion(line)) {
                    ask(title, request, reason, anyOrder);
                }
                reason = null;
            }
        }
    }

    /** `API 2-5 JSON` is a request in each of these versions. */
    private static List<String> eachVersion(String line) {
        Matcher range = Pattern.compile("^([^{]*\\D)(\\d+)-(\\d+)( .*)?$").matcher(line);
        if (!range.matches()) {
            return List.of(line);
        }
        String rest = range.group(4) == null ? "" : range.group(4);
        return IntStream.rangeClosed(Integer.parseInt(range.group(2)), Integer.parseInt(range.group(3)))
            .mapToObj(version -> range.group(1) + version + rest).toList();
    }

    private void ask(String title, String line, String reason, boolean anyOrder) throws Exception {
        JsonNode wanted = anyOrder ? sorted(nodes[0].ask(line)) : nodes[0].ask(line);
        JsonNode seen = anyOrder ? sorted(nodes[1].ask(line)) : nodes[1].ask(line);
        compared++;
        List<String> differences = new ArrayList<>();
        compare("", wanted, seen, differences);
        if (tells) {
            System.out.println(title + "\n  " + line + "\n    " + wanted);
        }
        // A text stands for a closed connection, a timeout or surplus bytes, which no declared difference excuses.
        boolean isExcused = reason != null && !seen.isTextual();
        if (differences.isEmpty() ? reason != null : !isExcused) {
            different++;
            System.out.println(title + "\n  " + line);
            differences.forEach(difference -> System.out.println("    " + difference));
            if (differences.isEmpty()) {
                System.out.println("    no longer differs");
            }
        }
    }

    /** Sentences are for people: ours may say more, or the same in other words. Where there is none, a client shows that of the code. */
    private static boolean isCovered(JsonNode wanted, JsonNode seen) {
        String sentence = wanted.isNull() ? "" : wanted.asText();
        boolean ofTheCode = Arrays.stream(Errors.values()).anyMatch(error -> sentence.equals(error.message()));
        return sentence.isEmpty() || ofTheCode || !seen.isNull() && !seen.asText().isEmpty();
    }

    private static JsonNode sorted(JsonNode value) {
        if (value instanceof ObjectNode) {
            ObjectNode object = JSON.createObjectNode();
            value.fields().forEachRemaining(field -> object.set(field.getKey(), sorted(field.getValue())));
            return object;
        }
        if (value instanceof ArrayNode) {
            List<JsonNode> items = new ArrayList<>();
            value.forEach(item -> items.add(sorted(item)));
            items.sort(Comparator.comparing(item -> item instanceof ObjectNode
                ? ((ObjectNode) item.deepCopy()).without("errorMessage").toString()
                : item.toString()));
            return JSON.createArrayNode().addAll(items);
        }
        return value;
    }

    private static void compare(String path, JsonNode wanted, JsonNode seen, List<String> differences) {
        if (wanted instanceof ObjectNode && seen instanceof ObjectNode) {
            Set<String> names = new TreeSet<>();
            wanted.fieldNames().forEachRemaining(names::add);
            seen.fieldNames().forEachRemaining(names::add);
            for (String name : names) {
                compare(path + "." + name, wanted.path(name), seen.path(name), differences);
            }
        } else if (wanted instanceof ArrayNode && seen instanceof ArrayNode && wanted.size() == seen.size()) {
            for (int i = 0; i < wanted.size(); i++) {
                compare(path + "[" + i + "]", wanted.get(i), seen.get(i), differences);
            }
        } else if (!wanted.equals(seen) && !(wanted.isNull() && seen.isArray() && seen.isEmpty()) && !(path.endsWith("essage") && isCovered(wanted, seen))) {
            differences.add(path + ": Kafka " + wanted + ", Milena " + seen);
        }
    }

    /** A node, and what this client knows of it. */
    private static final class Node {
        private final int[] ports;
        private final Map<String, Socket> sockets = new LinkedHashMap<>();
        /** Words of the files, and what they stand for here. */
        private final Map<String, String> saved = new LinkedHashMap<>();
        private JsonNode last;
        private int correlation;
        private long topicsMade;

        Node(String ports) {
            String[] both = ports.split(":");
            this.ports = new int[] {Integer.parseInt(both[0]), Integer.parseInt(both[1])};
        }

        /** [controller] [as CLIENT_ID[@HOST]] API VERSION JSON. */
        JsonNode ask(String line) throws Exception {
            String[] words = line.split(" ", 2);
            boolean controller = words[0].equals("controller");
            if (controller) {
                words = words[1].split(" ", 2);
            }
            String client = "raw";
            if (words[0].equals("as")) {
                words = words[1].split(" ", 3);
                client = words[0];
                words = new String[] {words[1], words[2]};
            }
            String[] rest = words[1].split(" ", 2);
            short version = Short.parseShort(rest[0]);
            String json = rest.length == 1 ? "{}" : rest[1];
            for (Map.Entry<String, String> word : saved.entrySet()) {
                boolean number = isNumber(word.getValue());
                json = json.replace(number ? "\"" + word.getKey() + "\"" : word.getKey(), word.getValue());
            }
            json = json.replace("RECORDS", Base64.getEncoder().encodeToString(records(3).buffer().array()));
            ApiMessageType type = ApiMessageType.valueOf(constant(words[0]));
            long end = System.currentTimeMillis() + PATIENCE_MS;
            ApiMessage request = (ApiMessage) read(type.newRequest(), filled(type.newRequest().getClass(), JSON.readTree(json), version), version);
            if (type == ApiMessageType.CREATE_TOPICS) {
                topicsMade = System.currentTimeMillis();
            }
            do {
                last = call(controller, client, type, version, request);
            } while (isNotReady(last) && System.currentTimeMillis() < end && pause());
            return masked("", last);
        }

        private static boolean isNumber(String text) {
            return text.chars().allMatch(Character::isDigit);
        }

        private static boolean pause() throws InterruptedException {
            Thread.sleep(50);
            return true;
        }

        private boolean isNotReady(JsonNode answer) {
            boolean isNew = System.currentTimeMillis() - topicsMade < NEW_MS;
            return answer.findValues("errorCode").stream().mapToInt(JsonNode::asInt)
                .anyMatch(code -> NOT_READY.contains(code) || isNew && code == UNKNOWN_TOPIC_OR_PARTITION);
        }

        private JsonNode call(boolean controller, String client, ApiMessageType type, short version, ApiMessage request) throws Exception {
            String which = client + controller;
            try {
                Socket socket = sockets.get(which);
                if (socket == null) {
                    String host = client.contains("@") ? client.substring(client.indexOf('@') + 1) : "127.0.0.1";
                    socket = new Socket("127.0.0.1", ports[controller ? 1 : 0], InetAddress.getByName(host), 0);
                    socket.setSoTimeout(PATIENCE_MS);
                    socket.setTcpNoDelay(true);
                    sockets.put(which, socket);
                }
                RequestHeader header = new RequestHeader(ApiKeys.forId(type.apiKey()), version, client.split("@")[0], ++correlation);
                ObjectSerializationCache cache = new ObjectSerializationCache();
                int size = header.data().size(cache, header.headerVersion()) + request.size(cache, version);
                ByteBuffer buffer = ByteBuffer.allocate(4 + size);
                ByteBufferAccessor out = new ByteBufferAccessor(buffer);
                out.writeInt(size);
                header.data().write(out, cache, header.headerVersion());
                request.write(out, cache, version);
                socket.getOutputStream().write(buffer.array());
                DataInputStream in = new DataInputStream(socket.getInputStream());
                byte[] bytes = new byte[in.readInt()];
                in.readFully(bytes);
                ByteBuffer answer = ByteBuffer.wrap(bytes);
                ResponseHeader.parse(answer, type.responseHeaderVersion(version));
                ApiMessage response = type.newResponse();
                response.read(new ByteBufferAccessor(answer), version);
                return answer.hasRemaining() ? new TextNode("an answer with more bytes than it should have") : write(response, version);
            } catch (EOFException | SocketException e) {
                sockets.remove(which);
                return new TextNode("the connection is closed");
            } catch (SocketTimeoutException e) {
                sockets.remove(which).close();
                return new TextNode("no answer");
            }
        }

        void save(String word, String path) {
            JsonNode found = last.at(path);
            String text = found.asText();
            if (!text.isEmpty()) {
                saved.put(word, text);
            }
        }

        private static MemoryRecords records(int count) {
            SimpleRecord[] records = new SimpleRecord[count];
            for (int i = 0; i < count; i++) {
                records[i] = new SimpleRecord(1_700_000_000_000L + i, "key".getBytes(), ("value " + i).getBytes());
            }
            return MemoryRecords.withRecords(Compression.NONE, records);
        }

        void produce(String topic, int partition, int count) throws Exception {
            ProduceRequestData request = new ProduceRequestData().setAcks((short) -1).setTimeoutMs(PATIENCE_MS);
            request.topicData().add(new ProduceRequestData.TopicProduceData().setName(topic).setPartitionData(List.of(
                new ProduceRequestData.PartitionProduceData().setIndex(partition).setRecords(records(count)))));
            JsonNode answer = call(false, "raw", ApiMessageType.PRODUCE, (short) 9, request);
            if (!answer.at("/responses/0/partitionResponses/0/errorCode").asText().equals("0")) {
                throw new IOException("produce: " + answer);
            }
        }

        /** What differs between two nodes that do the same is written as what it stands for. */
        private JsonNode masked(String name, JsonNode value) {
            if (value instanceof ObjectNode) {
                ObjectNode object = JSON.createObjectNode();
                value.fields().forEachRemaining(field -> object.set(field.getKey(), masked(field.getKey(), field.getValue())));
                return object;
            }
            if (value instanceof ArrayNode) {
                ArrayNode array = JSON.createArrayNode();
                value.forEach(item -> array.add(masked(name, item)));
                return array;
            }
            if (VOLATILE.contains(name)) {
                return new TextNode(value instanceof NumericNode && value.asLong() <= 0 ? value.asText() : "some");
            }
            String text = value.asText();
            for (Map.Entry<String, String> word : saved.entrySet()) {
                text = isNumber(word.getValue()) ? text : text.replace(word.getValue(), word.getKey());
            }
            text = text.replaceAll(RANDOM, "some").replace(ports[0] + "", "BROKER").replace(ports[1] + "", "CONTROLLER");
            if (name.equals("topicId") && text.equals(value.asText()) && !text.equals(Uuid.ZERO_UUID.toString())) {
                return new TextNode("some");
            }
            return text.equals(value.asText()) ? value : new TextNode(text);
        }
    }

    /** OffsetForLeaderEpoch → OFFSET_FOR_LEADER_EPOCH. */
    private static String constant(String api) {
        return api.replaceAll("([a-z])([A-Z])", "$1_$2").toUpperCase();
    }

    private static Class<?> converter(Class<?> message) throws ClassNotFoundException {
        Class<?> outer = message.getDeclaringClass();
        return outer == null
            ? Class.forName(message.getName() + "JsonConverter")
            : Class.forName(outer.getName() + "JsonConverter$" + message.getSimpleName() + "JsonConverter");
    }

    private static JsonNode write(Object message, short version) throws Exception {
        return (JsonNode) converter(message.getClass()).getMethod("write", message.getClass(), short.class).invoke(null, message, version);
    }

    private static Message read(Message message, JsonNode json, short version) throws Exception {
        return (Message) converter(message.getClass()).getMethod("read", JsonNode.class, short.class).invoke(null, json, version);
    }

    /** Fields that a file leaves out have their defaults. */
    private static JsonNode filled(Class<?> type, JsonNode given, short version) throws Exception {
        ObjectNode whole = (ObjectNode) write(type.getConstructor().newInstance(), version);
        for (Iterator<Map.Entry<String, JsonNode>> fields = given.fields(); fields.hasNext();) {
            Map.Entry<String, JsonNode> entry = fields.next();
            Field field = type.getDeclaredField(entry.getKey());
            if (!whole.has(entry.getKey())) {
                continue; // this version does not have it
            }
            JsonNode value = entry.getValue();
            if (value instanceof ObjectNode) {
                value = filled(field.getType(), value, version);
            } else if (value instanceof ArrayNode && value.size() > 0 && value.get(0) instanceof ObjectNode) {
                ArrayNode items = JSON.createArrayNode();
                for (JsonNode item : value) {
                    items.add(filled(itemType(field), item, version));
                }
                value = items;
            }
            boolean fraction = whole.path(entry.getKey()).isDouble() && value.isInt();
            whole.set(entry.getKey(), fraction ? DoubleNode.valueOf(value.asDouble()) : value);
        }
        return whole;
    }

    private static Class<?> itemType(Field field) {
        Type list = Collection.class.isAssignableFrom(field.getType()) && field.getGenericType() instanceof ParameterizedType
            ? field.getGenericType()
            : field.getType().getGenericSuperclass();
        return (Class<?>) ((ParameterizedType) list).getActualTypeArguments()[0];
    }
}
