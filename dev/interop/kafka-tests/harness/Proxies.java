package harness;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import javassist.util.proxy.MethodHandler;
import javassist.util.proxy.ProxyFactory;
import javassist.util.proxy.ProxyObject;
import org.objenesis.ObjenesisHelper;

/** Creates an instance of a class or interface whose calls go to a handler. No constructor runs. */
final class Proxies {
    private static final Map<Class<?>, Class<?>> SUBCLASSES = new ConcurrentHashMap<>();

    private Proxies() {}

    static <T> T create(Class<T> type, MethodHandler handler) {
        if (type.isInterface()) {
            InvocationHandler adapter = (self, method, arguments) ->
                handler.invoke(self, method, null, arguments == null ? new Object[0] : arguments);
            return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, adapter));
        }
        Object instance = ObjenesisHelper.newInstance(SUBCLASSES.computeIfAbsent(type, Proxies::subclass));
        ((ProxyObject) instance).setHandler(handler);
        return type.cast(instance);
    }

    private static Class<?> subclass(Class<?> type) {
        ProxyFactory factory = new ProxyFactory();
        factory.setSuperclass(type);
        factory.setFilter(method -> method.getDeclaringClass() != Object.class);
        return factory.createClass();
    }
}
