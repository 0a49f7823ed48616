package harness;

/** The first column of the file {@code results}. */
enum Status {
    PASSED,
    /** The test passed without starting a node, so it shows nothing about Milena and is not counted. */
    WITHOUT_NODE,
    FAILED,
    /** The code before or after all tests of a class or method failed. */
    SETUP_FAILED,
    SKIPPED,
    PANICKED,
    JOB_ENDED;

    boolean isFailure() {
        return this == FAILED || this == SETUP_FAILED;
    }
}
