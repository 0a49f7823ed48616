package milena.testing;

/** The cluster could not start, or could not execute a command. The message is the broker's. */
public final class MilenaException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    MilenaException(String message) {
        super(message);
    }

    MilenaException(String message, Throwable cause) {
        super(message, cause);
    }
}
