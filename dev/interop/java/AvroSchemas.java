import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.stream.Collectors;
import org.apache.avro.NameValidator;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.Encoder;
import org.apache.avro.io.EncoderFactory;
import org.apache.avro.util.RandomData;

/**
 * Reads lines with a reader's and a writer's schema from the first file. For each, writes a line to the second file:
 * both schemas as Avro prints them, the kinds of incompatibility, and a random value of the writer's schema in the
 * binary encoding. Columns are separated by tabs, and a column is "!" if Avro throws.
 */
public class AvroSchemas {
    interface Step<T> {
        T run() throws IOException;
    }

    static <T> T attempt(Step<T> step) {
        try {
            return step.run();
        } catch (IOException | RuntimeException | StackOverflowError e) {
            return null;
        }
    }

    static Schema parse(String text) {
        return attempt(() -> new Schema.Parser(NameValidator.STRICT_VALIDATOR).setValidateDefaults(true).parse(text));
    }

    static String kinds(Schema reader, Schema writer) {
        return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult().getIncompatibilities()
            .stream().map(it -> it.getType().name()).collect(Collectors.joining(","));
    }

    static String value(Schema schema, long seed) throws IOException {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        Encoder encoder = EncoderFactory.get().binaryEncoder(bytes, null);
        new GenericDatumWriter<>(schema).write(new RandomData(schema, 1, seed).iterator().next(), encoder);
        encoder.flush();
        return HexFormat.of().formatHex(bytes.toByteArray());
    }

    public static void main(String[] arguments) throws IOException {
        List<String> results = new ArrayList<>();
        for (String line : Files.readAllLines(Path.of(arguments[0]), StandardCharsets.UTF_8)) {
            Schema reader = parse(line.split("\t")[0]);
            Schema writer = parse(line.split("\t")[1]);
            List<Step<String>> columns = List.of(
                () -> reader.toString(), () -> writer.toString(), () -> kinds(reader, writer),
                () -> value(writer, results.size()));
            results.add(columns.stream().map(AvroSchemas::attempt).map(it -> it == null ? "!" : it)
                .collect(Collectors.joining("\t")));
        }
        Files.write(Path.of(arguments[1]), results, StandardCharsets.UTF_8);
    }
}
