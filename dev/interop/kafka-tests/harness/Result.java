package harness;

/** A line of the file {@code results}. */
record Result(Status status, String job, String test, long durationMs, String detail) {
    private static final int DETAIL_LENGTH_MAX = 700;

    Result {
        detail = detail.substring(0, Math.min(detail.length(), DETAIL_LENGTH_MAX)).replaceAll("[^!-~]+", " ");
    }

    static Result parse(String line) {
        String[] columns = line.split("\t", -1);
        return new Result(Status.valueOf(columns[0]), columns[1], columns[2], Long.parseLong(columns[3]), columns[4]);
    }

    String line() {
        return String.join("\t", status.name(), job, test, Long.toString(durationMs), detail) + "\n";
    }
}
