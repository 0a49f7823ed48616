package harness;

import java.lang.reflect.Modifier;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import javassist.CannotCompileException;
import javassist.CtClass;
import javassist.CtField;
import javassist.CtMethod;

/** The patches that replace Apache Kafka's servers with Milena processes. */
record MilenaPatches(Patcher patcher) {
    private static final Set<String> SERVER_METHODS = Set.of("startup", "shutdown", "awaitShutdown", "isShutdown",
        "brokerState", "boundPort", "replicaManager", "raftManager", "metrics");

    void apply() throws Exception {
        replaceServers();
        if (patcher.hasModule("core")) {
            replaceQuotaMetrics();
            patcher.disable("kafka.api.EndToEndAuthorizationTest", "confirmReauthenticationMetrics");
        }
        if (patcher.hasModule("server")) {
            patcher.replaceBody("org.apache.kafka.server.UncleanLeaderElectionTest", "getLeaderElectionCount",
                "return harness.BrokerMetrics.uncleanElections();");
        }
        if (patcher.hasModule("storage")) {
            replaceRemoteStorage();
        }
        if (patcher.hasModule("clients")) {
            storeBootstrapMetadata();
            patcher.replaceBody("org.apache.kafka.clients.consumer.ShareConsumerTest", "verifyYammerMetricCount",
                "harness.BrokerMetrics.assertAcknowledgements($1, $2);");
        }
    }

    private void replaceServers() throws Exception {
        patcher.change("kafka.server.SharedServer", type -> redirect(type, "$0"));
        for (String name : List.of("kafka.server.BrokerServer", "kafka.server.ControllerServer")) {
            patcher.change(name, type -> {
                redirect(type, "$0.sharedServer()");
                // Reading the metadata also updates the dynamic configuration.
                type.getDeclaredMethod("config").insertBefore("harness.Node.of($0.sharedServer()).image();");
            });
        }
        patcher.replaceCalls(Patcher.TEST_KIT + "PreboundSocketFactoryManager", Map.of(
            "ServerSocketFactory.openServerSocket",
            "$_ = $proceed($1, new java.net.InetSocketAddress(harness.Node.nextPort()), $3, $4);"));
        patcher.change("org.apache.kafka.raft.KafkaRaftClient",
            type -> type.setModifiers(type.getModifiers() & ~Modifier.FINAL));
        patcher.change(Patcher.TEST_KIT + "KafkaClusterTestKit",
            type -> type.getDeclaredMethod("close").insertBefore("harness.Server.killAll(brokers, controllers);"));
        patcher.change("kafka.integration.KafkaServerTestHarness",
            type -> type.getDeclaredMethod("tearDown").insertBefore("harness.Lane.current().killNodes();"));
    }

    /** The test kit of 4.3.1 formats with the default feature levels, and passes those of the test only in memory. */
    private void storeBootstrapMetadata() throws Exception {
        patcher.change("kafka.server.ControllerServer", type -> type.getDeclaredMethod("startup").insertBefore("""
            new org.apache.kafka.metadata.bootstrap.BootstrapDirectory(config().metadataLogDir())
                .writeBinaryFile(bootstrapMetadata());"""));
    }

    /** Redirects a server's life cycle, and the getters of the components that its start would create, to Server. */
    private static void redirect(CtClass type, String sharedServer) throws CannotCompileException {
        Set<String> names = new HashSet<>(SERVER_METHODS);
        for (CtField field : type.getDeclaredFields()) {
            boolean isComponent = field.getSignature().matches("L(kafka|org|scala/Option).*");
            if (isComponent && !Modifier.isFinal(field.getModifiers())) {
                names.add(field.getName());
            }
        }
        names.removeIf(name -> name.contains("$") || name.equals("config") || name.equals("sharedServer"));
        String code = "return ($r) harness.Server.dispatch($0, %s, \"%s\", $args, $type);";
        for (CtMethod method : type.getDeclaredMethods()) {
            if (Modifier.isPublic(method.getModifiers()) && names.contains(method.getName())) {
                method.setBody(code.formatted(sharedServer, method.getName()));
            }
        }
    }

    /** The tests still check that the clients are throttled, but not the broker's metrics of that. */
    private void replaceQuotaMetrics() throws Exception {
        String clients = "kafka.api.QuotaTestClients";
        patcher.disable(clients, "verifyThrottleTimeMetric", "verifyThrottleTimeRequestChannelMetric");
        patcher.replaceBody(clients, "waitForQuotaUpdate", "Thread.sleep(1000L);");
        patcher.replaceBody("kafka.server.ControllerMutationQuotaTest", "waitUserQuota", "Thread.sleep(500L);");
        patcher.replaceBody(clients, "throttleMetric", """
            return harness.BrokerMetrics.throttleTime(
                $1.toString().equals("Produce") ? producer().metrics() : consumer().metrics());""");
    }

    /** The tests still check the records in the store, but not the calls of the plugin. */
    private void replaceRemoteStorage() throws Exception {
        String tiered = "org.apache.kafka.tiered.storage.";
        patcher.change(tiered + "TieredStorageTestContext", type -> {
            for (CtMethod method : type.getDeclaredMethods("remoteStorageManagers")) {
                method.setBody("return new java.util.ArrayList();");
            }
        });
        patcher.replaceBody("org.apache.kafka.server.log.remote.storage.LocalTieredStorageCondition", "waitUntilTrue",
            "Thread.sleep(5000L);");
        patcher.replaceBody(tiered + "utils.TieredStorageTestUtils", "tieredStorageRecords",
            "return harness.RemoteStore.records($2);");
        patcher.replaceBody(tiered + "actions.ExpectEmptyRemoteStorageAction", "doExecute",
            "harness.RemoteStore.awaitEmpty(topicPartition);");
        patcher.disable(tiered + "actions.ExpectTopicIdToMatchInRemoteStorageAction", "doExecute");
        patcher.disable(tiered + "actions.ExpectLeaderEpochCheckpointAction", "doExecute");
        patcher.replaceCalls(tiered + "actions.ConsumeAction", Map.of(
            "TieredStorageTestContext.tieredStorageHistory", "$_ = null;",
            "LocalTieredStorageHistory.latestEvent", "$_ = java.util.Optional.empty();",
            "LocalTieredStorageHistory.getEvents", "$_ = new java.util.ArrayList();",
            "FetchCountAndOp.count", "$_ = -1;"));
    }
}
