package harness;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import javassist.CannotCompileException;
import javassist.CtField;
import javassist.CtMethod;
import javassist.CtNewMethod;
import javassist.expr.ExprEditor;
import javassist.expr.FieldAccess;

/** The patches that let tests run concurrently and cheaply. They also apply to the control run on Apache Kafka. */
record CommonPatches(Patcher patcher) {
    private static final Map<String, String> GLOBAL_SETTERS = Map.of(
        "System.setOut", "harness.Globals.set(\"out\", $1);",
        "System.setErr", "harness.Globals.set(\"err\", $1);",
        "System.setProperty", "$_ = harness.Globals.setProperty($1, $2);",
        "System.clearProperty", "$_ = harness.Globals.setProperty($1, null);",
        "Configuration.setConfiguration", "{}");

    void apply() throws Exception {
        disableThreadLeakChecks();
        moveGlobalsToLanes();
        reduceSetupCost();
        selectClusters();
        patcher.replaceBody("org.junit.jupiter.api.AssertionFailureBuilder", "buildAndThrow",
            "harness.Lane.current().failAssertion(build());");
    }

    /** These checks would find the threads of other jobs. */
    private void disableThreadLeakChecks() throws Exception {
        patcher.disable(Patcher.TEST_KIT + "junit.ClusterTestExtensions", "beforeEach", "afterEach");
        patcher.disable(Patcher.TEST_KIT + "KafkaClusterTestKit", "waitForAllThreads");
        patcher.disable("kafka.server.QuorumTestHarness$", "verifyNoUnexpectedThreads");
    }

    private void moveGlobalsToLanes() throws Exception {
        List<String> classes = new ArrayList<>(List.of(
            "org.apache.kafka.common.security.authenticator.LoginManager",
            Patcher.TEST_KIT + "JaasUtils",
            "kafka.api.SaslSetup",
            "kafka.server.QuorumTestHarness"));
        if (patcher.hasModule("tools")) {
            classes.add("org.apache.kafka.tools.ToolsTestUtils");
            classes.add("org.apache.kafka.common.utils.internals.Exit");
        }
        if (patcher.hasModule("streams")) {
            classes.add("org.apache.kafka.streams.integration.KStreamAggregationIntegrationTest");
            classes.add("org.apache.kafka.common.utils.Exit");
        }
        for (String name : classes) {
            patcher.replaceCalls(name, GLOBAL_SETTERS);
            patcher.change(name, type -> type.instrument(new StaticFieldEditor()));
        }
    }

    private void reduceSetupCost() throws Exception {
        patcher.disable("org.apache.kafka.common.metrics.JmxReporter", "init", "metricChange", "metricRemoval");
        patcher.replaceBody("org.apache.kafka.test.TestSslUtils", "generateKeyPair",
            "return harness.KeyPairs.next($1);");
        patcher.replaceCalls(Patcher.TEST_KIT + "KafkaClusterTestKit$Builder", Map.of("SslManager.createSslConfig", """
            if ((this.brokerSecurityProtocol + this.controllerSecurityProtocol).contains("SSL")) $_ = $proceed();
            else $_ = new java.util.HashMap();"""));
        patcher.replaceCalls("kafka.api.SaslSetup", Map.of(
            "MiniKdc.start", "harness.SharedKdc.start($0);",
            "MiniKdc.createPrincipal", "harness.SharedKdc.createPrincipal($$);",
            "MiniKdc.stop", "{}"));
        if (patcher.hasModule("core")) {
            // The Kerberos server would otherwise spin on each connection that its client has closed.
            patcher.replaceBody("org.apache.directory.server.kerberos.protocol.KerberosProtocolHandler", "inputClosed",
                "$1.closeNow();");
            // The quota tests poll a metric in a tight loop, which starves the nodes.
            patcher.change("kafka.api.QuotaTestClients",
                type -> type.getDeclaredMethod("metricValue").insertBefore("Thread.sleep(1L);"));
        }
        // JUnit searches a large class again for each job, which takes longer than the test.
        memoize("org.junit.platform.commons.util.ReflectionUtils", "findAllMethodsInHierarchy");
        memoize("org.junit.platform.commons.util.AnnotationUtils", "findAnnotatedMethods");
    }

    private void memoize(String className, String methodName) throws Exception {
        patcher.change(className, type -> {
            String field = "static java.util.Map CACHE = new java.util.concurrent.ConcurrentHashMap();";
            type.addField(CtField.make(field, type));
            CtMethod method = type.getDeclaredMethod(methodName);
            type.addMethod(CtNewMethod.copy(method, "uncached", type, null));
            method.setBody("""
                {
                    Object key = java.util.Arrays.asList($args);
                    if (!CACHE.containsKey(key)) CACHE.put(key, uncached($$));
                    return new java.util.ArrayList((java.util.Collection) CACHE.get(key));
                }""");
        });
    }

    /**
     * The tests default to the next release's metadata version, which Milena does not open. A test for both separate
     * and combined nodes runs only with separate ones, because a process cannot stop just one of its roles.
     */
    private void selectClusters() throws Exception {
        String version = "org.apache.kafka.server.common.MetadataVersion";
        patcher.replaceBody(version, "latestTesting", "return LATEST_PRODUCTION;");
        patcher.change(Patcher.TEST_KIT + "api.ClusterConfig", type -> {
            type.getDeclaredMethod("metadataVersion")
                .insertAfter("if (!$_.isProduction()) $_ = " + version + ".LATEST_PRODUCTION;");
            type.getDeclaredMethod("clusterTypes").insertAfter(
                "if ($_.size() > 1) $_ = java.util.Collections.singleton(" + Patcher.TEST_KIT + "api.Type.KRAFT);");
        });
        String types = "$_ = $proceed(); if ($_.length > 1) $_ = new %1$sapi.Type[] {%1$sapi.Type.KRAFT};"
            .formatted(Patcher.TEST_KIT);
        patcher.replaceCalls(Patcher.TEST_KIT + "junit.ClusterTestExtensions",
            Map.of("ClusterTest.types", types, "ClusterTestDefaults.types", types));
    }

    private static final class StaticFieldEditor extends ExprEditor {
        @Override
        public void edit(FieldAccess field) throws CannotCompileException {
            if (!field.isStatic() || field.where().getMethodInfo().isStaticInitializer()) {
                return;
            }
            String code = switch (field.getFieldName()) {
                case "out", "err" -> "$_ = harness.Globals.stream(\"%s\");";
                case "STATIC_INSTANCES", "DYNAMIC_INSTANCES" -> "$_ = ($r) harness.Globals.map(\"%s\");";
                case "exitProcedure", "haltProcedure" -> field.isReader()
                    ? "$_ = ($r) harness.Globals.get(\"%s\", NOOP_EXIT_PROCEDURE);"
                    : "harness.Globals.set(\"%s\", $1);";
                default -> null;
            };
            if (code != null) {
                field.replace(code.formatted(field.getFieldName()));
            }
        }
    }
}
