import java.util.TreeMap;
import java.util.TreeSet;

import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.server.common.Feature;
import org.apache.kafka.server.common.FeatureVersion;
import org.apache.kafka.server.common.MetadataVersion;

/** Prints the tables of a Kafka release for `cargo xtask kafka-diff`. Each line has a table's name, a tab and a row. */
public final class ReleaseFacts {
    private ReleaseFacts() {}

    public static void main(String[] args) throws Exception {
        ReleaseMessages.files().forEach((path, lines) -> lines.forEach(line -> print("messages/" + path, line)));
        ConfigKeys.tables().forEach((scope, table) -> {
            for (String name : new TreeSet<>(table.names())) {
                String row = ConfigKeys.row(scope, table.configKeys().get(name));
                print(scope + " keys", name + ": " + row.strip().replace("\n", " | "));
            }
        });
        for (Errors error : Errors.values()) {
            String retry = error.exception() instanceof RetriableException ? "retriable" : "final";
            print("error codes", error.code() + " " + error.name() + " " + retry);
        }
        for (MetadataVersion version : MetadataVersion.VERSIONS) {
            print("feature metadata.version", version.featureLevel() + ": " + version.version()
                + (version.didMetadataChange() ? " | changes records" : "")
                + (version.isProduction() ? "" : " | unstable"));
        }
        Feature.PRODUCTION_FEATURES.forEach(ReleaseFacts::printLevels);
    }

    private static void printLevels(Feature feature) {
        for (FeatureVersion level : feature.featureVersions()) {
            if (level.featureLevel() > feature.latestProduction()) continue;
            StringBuilder row = new StringBuilder();
            row.append(level.featureLevel() + ": bootstrap " + level.bootstrapMetadataVersion().version());
            new TreeMap<>(level.dependencies()).forEach((name, min) -> row.append(" | needs " + name + " " + min));
            print("feature " + feature.featureName(), row.toString());
        }
    }

    private static void print(String table, String row) {
        System.out.println(table + "\t" + row);
    }
}
