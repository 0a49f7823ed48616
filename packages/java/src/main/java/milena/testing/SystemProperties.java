package milena.testing;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.Map;

/** Sets system properties for clusters that can end in any order, as those of Spring's cached contexts do. */
final class SystemProperties {
    private record Value(Object owner, String text) {}

    /** The current value of each property is on top. The original one is at the bottom, and has no owner. */
    private static final Map<String, Deque<Value>> STACKS = new HashMap<>();

    private SystemProperties() {}

    static synchronized void set(String name, Object owner, String text) {
        Deque<Value> stack = STACKS.computeIfAbsent(name, key -> new ArrayDeque<>());
        if (stack.isEmpty()) {
            stack.push(new Value(null, System.getProperty(name)));
        }
        stack.removeIf(value -> value.owner == owner);
        stack.push(new Value(owner, text));
        System.setProperty(name, text);
    }

    static synchronized void restore(String name, Object owner) {
        Deque<Value> stack = STACKS.get(name);
        if (stack == null || !stack.removeIf(value -> value.owner == owner)) {
            return;
        }
        String text = (stack.size() == 1 ? stack.pop() : stack.peek()).text;
        if (text == null) {
            System.clearProperty(name);
        } else {
            System.setProperty(name, text);
        }
    }
}
