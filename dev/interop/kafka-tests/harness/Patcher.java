package harness;

import java.util.List;
import java.util.Map;
import javassist.CannotCompileException;
import javassist.ClassPool;
import javassist.CtClass;
import javassist.expr.ExprEditor;
import javassist.expr.MethodCall;

/** Writes changed copies of Apache Kafka's classes to a directory that precedes the jars on the class path. */
public final class Patcher {
    static final String TEST_KIT = "org.apache.kafka.common.test.";

    interface Change {
        void apply(CtClass type) throws Exception;
    }

    private final String directory;
    private final List<String> modules;

    private Patcher(String directory, List<String> modules) {
        this.directory = Options.BUILD.resolve(directory).toString();
        this.modules = modules;
    }

    public static void main(String[] modules) throws Exception {
        new CommonPatches(new Patcher("common", List.of(modules))).apply();
        new MilenaPatches(new Patcher("milena", List.of(modules))).apply();
    }

    boolean hasModule(String module) {
        return modules.contains(module);
    }

    void change(String className, Change change) throws Exception {
        CtClass type = ClassPool.getDefault().get(className);
        type.defrost();
        change.apply(type);
        type.writeFile(directory);
    }

    void replaceBody(String className, String method, String code) throws Exception {
        change(className, type -> type.getDeclaredMethod(method).setBody(code));
    }

    void disable(String className, String... methods) throws Exception {
        for (String method : methods) {
            replaceBody(className, method, "{}");
        }
    }

    /** Replaces the calls that a class makes. A key is {@code CLASS.METHOD}, without the package. */
    void replaceCalls(String className, Map<String, String> replacements) throws Exception {
        change(className, type -> type.instrument(new ExprEditor() {
            @Override
            public void edit(MethodCall call) throws CannotCompileException {
                String owner = call.getClassName().replaceAll(".*\\.", "");
                String code = replacements.get(owner + "." + call.getMethodName());
                if (code != null) {
                    call.replace(code);
                }
            }
        }));
    }
}
