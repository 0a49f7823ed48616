package harness;

import java.io.IOException;
import java.io.InputStream;
import java.lang.annotation.Annotation;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeAll;
import org.junit.platform.commons.annotation.Testable;
import org.junit.platform.commons.support.AnnotationSupport;
import org.junit.platform.commons.support.HierarchyTraversalMode;

/** Finds the tests that use one of Apache Kafka's four harnesses for clusters. The others are unit tests. */
final class JobFinder {
    private static final List<String> CLASS_HARNESSES =
        List.of("EmbeddedKafkaCluster", "KafkaClusterTestKit$Builder", "kafka/server/QuorumTestHarness");
    /** The prefix of the annotations ClusterTest, ClusterTests and ClusterTemplate. */
    private static final String METHOD_HARNESS = "ClusterTe";

    private JobFinder() {}

    static List<Job> find(List<String> modules) throws IOException, ClassNotFoundException {
        List<Job> jobs = new ArrayList<>();
        for (String module : modules) {
            try (JarFile jar = new JarFile(jarOf(module).toFile())) {
                for (JarEntry entry : Collections.list(jar.entries())) {
                    if (entry.getName().matches(".*Tests?\\.class")) {
                        String name = entry.getName().replace(".class", "").replace('/', '.');
                        jobs.addAll(jobsOf(module, Class.forName(name, false, JobFinder.class.getClassLoader())));
                    }
                }
            }
        }
        return jobs.stream().filter(job -> Options.SELECTION.matcher(job.name()).find()).toList();
    }

    private static Path jarOf(String module) {
        String artifact = switch (module) {
            case "core" -> "kafka_2.13";
            case "clients", "streams" -> "kafka-" + module + "-integration-tests";
            default -> "kafka-" + module;
        };
        return Options.BUILD.resolve("libs/" + artifact + "-" + Options.RELEASE + "-test.jar");
    }

    private static List<Job> jobsOf(String module, Class<?> type) throws IOException {
        String code = classFiles(type);
        boolean hasClassHarness = CLASS_HARNESSES.stream().anyMatch(code::contains);
        if (Modifier.isAbstract(type.getModifiers()) || !hasClassHarness && !code.contains(METHOD_HARNESS)) {
            return List.of();
        }
        String name = module + "/" + type.getName().substring(type.getPackageName().length() + 1);
        List<Method> tests = methods(type, Testable.class);
        if (code.contains("EmbeddedKafkaCluster") && !methods(type, BeforeAll.class).isEmpty()) {
            return List.of(new Job(name, type, tests));
        }
        return tests.stream()
            .filter(method -> hasClassHarness || hasMethodHarness(method))
            .map(method -> new Job(name + "#" + method.getName(), type, List.of(method)))
            .toList();
    }

    /** Returns the class files of a class and its superclasses, which contain the name of each class that they use. */
    private static String classFiles(Class<?> type) throws IOException {
        if (type == null || type == Object.class) {
            return "";
        }
        try (InputStream file = ClassLoader.getSystemResourceAsStream(type.getName().replace('.', '/') + ".class")) {
            return new String(file.readAllBytes(), StandardCharsets.ISO_8859_1) + classFiles(type.getSuperclass());
        }
    }

    private static boolean hasMethodHarness(Method method) {
        return Stream.of(method.getAnnotations())
            .anyMatch(annotation -> annotation.annotationType().getSimpleName().startsWith(METHOD_HARNESS));
    }

    private static List<Method> methods(Class<?> type, Class<? extends Annotation> annotation) {
        return AnnotationSupport.findAnnotatedMethods(type, annotation, HierarchyTraversalMode.TOP_DOWN);
    }
}
