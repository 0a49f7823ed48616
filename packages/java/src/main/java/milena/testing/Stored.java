package milena.testing;

import org.junit.jupiter.api.extension.ExtensionContext;

/**
 * A value that JUnit closes with its store. A project can turn that off for an {@link AutoCloseable}, but not for the
 * deprecated interface.
 */
@SuppressWarnings("deprecation")
interface Stored extends AutoCloseable, ExtensionContext.Store.CloseableResource {
    @Override
    void close();
}
