package differential;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.SplittableRandom;

/** A mix of steps. {@code weights} lists their methods, each with an optional factor. */
record Profile(String name, String setup, String weights) {
    static final int STEPS = 120;
    private static final int LANES = 8;

    private static final String TOPICS = " createTopics deleteTopics recreateTopic createPartitions";
    private static final String CLASSIC = " join*14 sync*8 rebalance*6 heartbeat*8 leave*4 describeGroups*5";
    private static final String OFFSETS = " commit*12 fetchOffsets*8 deleteOffsets*3 deleteGroups*2 listGroups*2";
    private static final String TRANSACTIONS =
            " initProducer*5 addPartitions*5 produceInTransaction*16 addOffsets*2 commitInTransaction*8"
                    + " endTransaction*12";
    private static final String LOG =
            " produce*20 produceIdempotent*25 fetch*15 listOffsets*15 deleteRecords*5 epochOffsets*3"
                    + " describeProducers*4";
    private static final String LEADERS = " moveLeader*8 moveReplicas*6 describeReplicas*4";

    static final List<Profile> ONE_NODE = List.of(
            new Profile("log", "", "fetchInSession*15 configureLog*3" + LOG + TOPICS),
            new Profile(
                    "compaction",
                    "initProducers rollByTime",
                    "compact*8 produce*20 produceIdempotent*15 fetch*15 listOffsets*8 describeProducers*3"
                            + " deleteRecords produceInTransaction*20 endTransaction*8"),
            new Profile(
                    "transactions",
                    "initProducers",
                    "produce*2 fetch*8 listOffsets*4 deleteRecords*2 describeProducers*4 describeTransactions*5"
                            + " listTransactions*2 fetchOffsets*6 commit*2 deleteOffsets deleteGroups recreateTopic"
                            + " abortByOperator"
                            + TRANSACTIONS),
            new Profile("classic", "", "recreateTopic" + CLASSIC + OFFSETS),
            new Profile(
                    "consumer",
                    "initProducers",
                    "consumerHeartbeat*55 describeConsumers*8 describeGroups leave commitInTransaction*4"
                            + " endTransaction*2" + OFFSETS + TOPICS),
            new Profile(
                    "migration",
                    "oneDynamicMember",
                    "consumerHeartbeat*25 describeConsumers*5 createPartitions" + CLASSIC + OFFSETS),
            new Profile("regex", "", "regexHeartbeat*50 describeConsumers*10" + OFFSETS),
            new Profile(
                    "streams",
                    "",
                    "streamsHeartbeat*50 describeStreams*10 describeGroups describeConsumers createPartitions"
                            + OFFSETS),
            new Profile(
                    "share-groups",
                    "",
                    "shareHeartbeat*30 describeShares*8 describeShareOffsets*8 alterShareOffsets*5"
                            + " deleteShareOffsets*3 deleteGroups*3 listGroups*2 produce*3 commit fetchOffsets"
                            + " consumerHeartbeat describeGroups deleteOffsets"
                            + TOPICS),
            new Profile(
                    "share-records",
                    "openQueue",
                    "produce*20 shareFetch*30 shareAcknowledge*20 describeShareOffsets*8 deleteRecords"),
            new Profile(
                    "topics",
                    "",
                    "createTopics*8 deleteTopics*4 createPartitions*4 metadata*6 describePartitions*5 alterConfigs*16"
                            + " replaceConfigs*4 describeConfigs*10 listConfigResources*2 electLeaders reassign"
                            + " findCoordinator*2 produce*3"),
            new Profile(
                    "security",
                    "",
                    "createAcls*8 describeAcls*8 deleteAcls*3 alterQuotas*8 describeQuotas*8 alterScram*3"
                            + " describeScram*3"),
            new Profile(
                    "guest",
                    "initProducers grant grant grant",
                    "grant*6 produce*4 fetch*4 fetchInSession*3 listOffsets*3 deleteRecords*2 metadata*5"
                            + " describePartitions*3 describeConfigs*2 alterConfigs*2 consumerHeartbeat*6"
                            + " describeConsumers*3 describeGroups*2 findCoordinator*2 describeTransactions*3"
                            + " listTransactions describeProducers epochOffsets describeShareOffsets"
                            + TOPICS + OFFSETS + TRANSACTIONS));

    static final List<Profile> THREE_NODES = List.of(
            new Profile("leaders", "", "recreateTopic" + LOG + LEADERS),
            new Profile(
                    "coordinators",
                    "initProducers",
                    "moveCoordinators*5 consumerHeartbeat*20 describeConsumers*3 fetch*8 listOffsets*4"
                            + " describeProducers*4 describeTransactions*5"
                            + OFFSETS + TRANSACTIONS + LEADERS));

    /** Every third seed adds odd values. With three nodes, some of them would make the responses depend on timing. */
    boolean isOdd(long seed) {
        return seed % 3 == 0 && ONE_NODE.contains(this);
    }

    /** Sequences share a lane if they change the same state of the cluster: its ACLs or its coordinators. */
    String lane(int sequence) {
        if (THREE_NODES.contains(this)) return "coordinators";
        return name.equals("guest") || name.equals("security") ? "ACLs" : "lane " + sequence % LANES;
    }

    List<Step> steps(long seed) {
        var random = new SplittableRandom(seed * 1_000_003 + name.hashCode());
        var methods = new ArrayList<String>();
        for (String weight : weights.split(" ")) {
            String[] parts = (weight + "*1").split("\\*");
            methods.addAll(Collections.nCopies(Integer.parseInt(parts[1]), parts[0]));
        }
        var steps = new ArrayList<Step>();
        for (String method : ("twoTopics " + setup).split(" ")) steps.add(new Step(method, random.nextLong()));
        for (int i = 0; i < STEPS; i++) {
            String method = methods.get(random.nextInt(methods.size()));
            boolean guest = name.equals("guest") && !method.equals("grant") && random.nextInt(3) > 0;
            steps.add(new Step(method, random.nextLong(), isOdd(seed) ? 0.03 : 0, guest));
        }
        for (String method : List.of("finalLogs", "finalGroups", "finalMetadata")) steps.add(new Step(method, 0));
        return steps;
    }
}
