package harness;

import java.lang.reflect.Method;
import java.util.List;
import org.junit.platform.engine.UniqueId;

/**
 * The unit of scheduling: one test method with its variants, or a class whose tests share a cluster.
 *
 * @param name {@code MODULE/CLASS#METHOD} or {@code MODULE/CLASS}, without the package
 */
record Job(String name, Class<?> type, List<Method> methods) {
    boolean isWholeClass() {
        return !name.contains("#");
    }

    /** Converts JUnit's id of a test to a name such as {@code core/FetchRequestTest#testFetch[2]}. */
    String testName(String uniqueId) {
        StringBuilder test = new StringBuilder(name.split("#")[0]);
        StringBuilder variant = new StringBuilder();
        for (UniqueId.Segment segment : UniqueId.parse(uniqueId).getSegments()) {
            String value = segment.getValue();
            if (value.startsWith("#")) {
                variant.append('[').append(value.substring(1)).append(']');
            } else if (value.contains("(")) {
                test.append('#').append(value, 0, value.indexOf('('));
            }
        }
        return test.indexOf("#") < 0 ? name : test.append(variant).toString();
    }
}
