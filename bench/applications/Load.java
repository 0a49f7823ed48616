/** The numbers of clients, and the records that they exchange. Each consumer group has one member. */
enum Load {
    SMALL(4, 2, 10_000, 200),
    VOLUME(1, 1, 0, 1000);

    final int producers;
    final int groups;
    /** The number of different keys, or 0 for records without a key. */
    final int keys;
    final int valueBytes;

    Load(int producers, int groups, int keys, int valueBytes) {
        this.producers = producers;
        this.groups = groups;
        this.keys = keys;
        this.valueBytes = valueBytes;
    }
}
