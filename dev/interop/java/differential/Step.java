package differential;

/**
 * Calls a method of a subclass of {@link Steps} with seeded choices. With probability {@code oddRate}, each choice takes
 * a value that client libraries do not send. A guest has only the permissions of its ACLs.
 */
record Step(String method, long seed, double oddRate, boolean guest) {
    Step(String method, long seed) {
        this(method, seed, 0, false);
    }
}
