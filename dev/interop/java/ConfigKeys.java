import java.lang.reflect.Field;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.server.config.DynamicBrokerConfig;
import org.apache.kafka.server.metrics.ClientMetricsConfigs;
import org.apache.kafka.storage.internals.log.LogConfig;

import kafka.server.KafkaConfig;

/** Apache Kafka's configuration keys. */
final class ConfigKeys {
    private ConfigKeys() {}

    /** Returns the keys of each scope. */
    static Map<String, ConfigDef> tables() throws ReflectiveOperationException {
        Map<String, ConfigDef> tables = new HashMap<>();
        ConfigDef broker = new ConfigDef(KafkaConfig.configDef());
        org.apache.kafka.server.config.DynamicConfig.Broker.configKeys().forEach((name, key) -> {
            if (!broker.names().contains(name)) broker.define(key);
        });
        tables.put("broker", broker);
        tables.put("topic", LogConfig.configDefCopy());
        Field group = GroupConfig.class.getDeclaredField("CONFIG_DEF");
        group.setAccessible(true);
        tables.put("group", (ConfigDef) group.get(null));
        tables.put("client-metrics", ClientMetricsConfigs.configDef());
        return tables;
    }

    /** Returns a line each for the type, default, importance, internal flag, update mode and synonyms. */
    static String row(String scope, ConfigDef.ConfigKey key) {
        String name = key.name;
        String mode = "read-only";
        if (scope.equals("broker")) {
            mode = DynamicBrokerConfig.dynamicConfigUpdateModes().getOrDefault(name, mode);
            if (!KafkaConfig.configDef().names().contains(name)) mode += "-only";
        } else {
            mode = "resource";
        }
        String defaultValue = !key.hasDefault() ? "(required)"
            : key.defaultValue == null ? "(null)" : ConfigDef.convertToString(key.defaultValue, key.type);
        return String.join("\n", key.type.name(), defaultValue, key.importance.name().toLowerCase(),
            String.valueOf(key.internalConfig), mode, synonyms(scope, name));
    }

    private static String synonyms(String scope, String name) {
        if (scope.equals("broker")) {
            List<String> names = DynamicBrokerConfig.brokerConfigSynonyms(name, true);
            return names.equals(List.of(name)) ? "" : String.join(",", names);
        } else if (scope.equals("topic")) {
            StringBuilder out = new StringBuilder();
            var all = org.apache.kafka.server.config.ServerTopicConfigSynonyms.ALL_TOPIC_CONFIG_SYNONYMS;
            for (var synonym : all.getOrDefault(name, List.of())) {
                String factor = synonym.converter().apply("1");
                out.append(out.isEmpty() ? "" : ",").append(synonym.name());
                out.append(factor.equals("1") ? "" : "*" + factor);
            }
            return out.toString();
        }
        return scope.equals("group") ? GroupConfig.brokerSynonym(name).orElse("") : "";
    }
}
