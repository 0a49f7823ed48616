package harness;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;
import scala.jdk.javaapi.CollectionConverters;

/**
 * Takes the place of an object inside a server. A call of that object goes to the public method with the same name and
 * number of parameters. If there is none, the test fails with the name of the method that it needs.
 */
abstract class StandIn {
    final Node node;

    StandIn(Node node) {
        this.node = node;
    }

    Object call(Class<?> owner, String name, Object[] arguments, Class<?> returnType) throws Throwable {
        // Scala compiles a default argument to such a method.
        if (name.contains("$default$") && returnType == boolean.class) {
            return false;
        }
        Method method = Stream.of(getClass().getMethods())
            .filter(candidate -> candidate.getName().equals(name) && candidate.getParameterCount() == arguments.length)
            .findFirst()
            .orElseThrow(() -> node.lane.needs("the object " + owner.getSimpleName() + "." + name));
        try {
            Object result = method.invoke(this, arguments);
            if (result instanceof Optional<?> optional && returnType == scala.Option.class) {
                return scala.Option.apply(optional.orElse(null));
            }
            if (result instanceof List<?> list && returnType == scala.collection.Seq.class) {
                return CollectionConverters.asScala(list);
            }
            return result instanceof StandIn standIn ? standIn.as(returnType) : result;
        } catch (InvocationTargetException error) {
            throw error.getCause();
        }
    }

    <T> T as(Class<T> type) {
        if (Modifier.isFinal(type.getModifiers())) {
            throw node.lane.needs("the object " + type.getSimpleName());
        }
        return Proxies.create(type, (self, method, original, arguments) ->
            call(type, method.getName(), arguments, method.getReturnType()));
    }
}
