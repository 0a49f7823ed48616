// Routine events of a cluster, beside a producer and a group member that are not involved in them.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	offsetsTopic = "__consumer_offsets"
	// With five partitions of the offsets topic, this group is in partition 0, and "e" to "h" are in the others.
	bystanderGroup    = "d"
	bystanderInterval = 5 * time.Millisecond
	offsetsPartitions = 5
	topicsPerRequest  = 500
	topicExists       = 36
)

var (
	eventName = flag.String("event", "idle", "a key of isolationEvents or routineEvents")
	factor    = flag.Float64("factor", 1, "isolation and routine: multiplies the size of the event")
)

// isolationEvents maps a name to a function that prepares the event, and returns the function that performs it.
var isolationEvents = map[string]func(*raw) func(){
	"idle":          func(*raw) func() { return func() { time.Sleep(time.Duration(*secs) * time.Second) } },
	"delete":        prepareDeletion,
	"load":          prepareLoad,
	"regex":         prepareRegex,
	"subscriptions": prepareSubscriptions,
	"rolls":         prepareRolls,
	"aborts":        prepareAborts,
	"list-offsets":  prepareListOffsets,
}

// isolation reports the CPU time and the duration of one event, and the longest waits of the bystanders during it.
func isolation(ctx context.Context) map[string]any {
	prepare, isKnown := isolationEvents[*eventName]
	if !isKnown {
		die(fmt.Errorf("unknown event %s", *eventName))
	}
	admin := dial()
	createOnFirstBroker(admin, []string{offsetsTopic}, offsetsPartitions, *rf, "cleanup.policy", "compact",
		"segment.bytes", "1073741824")
	createOnFirstBroker(admin, []string{"bystander"}, 1, *rf)
	perform := prepare(admin)
	waitQuiet()
	producer, err := client(kgo.DefaultProduceTopic("bystander"), kgo.ProducerLinger(0))
	die(err)
	defer producer.Close()
	produceOne := func() { die(producer.ProduceSync(ctx, &kgo.Record{Value: []byte("v")}).FirstErr()) }
	produceOne()
	member := newSubscriber(dial(), bystanderGroup, *topic, []string{"bystander"})
	member.heartbeat()
	stopProducer, stopMember := longestWait(produceOne), longestWait(func() { member.heartbeat() })
	before := serverCPU()
	time.Sleep(time.Second)
	start, cpu := time.Now(), serverCPU()
	backgroundCPU = cpu - before
	perform()
	elapsed := time.Since(start).Seconds()
	result := map[string]any{"secs": elapsed, "producer_wait": stopProducer(), "group_wait": stopMember()}
	result["window_cpu"] = serverCPU() - cpu
	return result
}

// longestWait repeats a call until the returned function is called, which returns the longest call in milliseconds.
func longestWait(call func()) func() float64 {
	var isOver atomic.Bool
	result := make(chan float64)
	go func() {
		var longest time.Duration
		for !isOver.Load() {
			start := time.Now()
			call()
			longest = max(longest, time.Since(start))
			time.Sleep(bystanderInterval)
		}
		result <- longest.Seconds() * 1000
	}()
	return func() float64 { isOver.Store(true); return <-result }
}

func sized(standard int) int {
	return max(1, int(float64(standard)**factor))
}

func numbered(prefix string, count int) []string {
	names := make([]string, count)
	for i := range names {
		names[i] = fmt.Sprintf("%s-%s-%d", *topic, prefix, i)
	}
	return names
}

func check(operation string, code int16) {
	if code != 0 {
		die(fmt.Errorf("%s: code %d", operation, code))
	}
}

func waitUntil(description string, condition func() bool) {
	for deadline := time.Now().Add(settleWithin); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			die(errors.New("timed out waiting until " + description))
		}
	}
}

// createOnFirstBroker creates topics whose leader is broker 1, unless they exist. The configs alternate keys and values.
func createOnFirstBroker(c *raw, names []string, partitions, replicas int, configs ...string) {
	createAssigned(c, names, partitions, []int32{1, 2, 3}[:replicas], configs...)
}

// createAssigned is like createOnFirstBroker, but with these replicas for every partition.
func createAssigned(c *raw, names []string, partitions int, replicas []int32, configs ...string) {
	template := kmsg.NewCreateTopicsRequestTopic()
	template.NumPartitions, template.ReplicationFactor = -1, -1
	for partition := range int32(partitions) {
		assignment := kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: partition, Replicas: replicas}
		template.ReplicaAssignment = append(template.ReplicaAssignment, assignment)
	}
	for i := 0; i < len(configs); i += 2 {
		template.Configs = append(template.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: configs[i], Value: &configs[i+1]})
	}
	for ; len(names) > 0; names = names[min(len(names), topicsPerRequest):] {
		req := kmsg.NewPtrCreateTopicsRequest()
		for _, name := range names[:min(len(names), topicsPerRequest)] {
			template.Topic = name
			req.Topics = append(req.Topics, template)
		}
		for _, result := range c.call(req, 5).(*kmsg.CreateTopicsResponse).Topics {
			if result.ErrorCode != topicExists {
				check("create topic", result.ErrorCode)
			}
		}
	}
}

// commitAll commits the first partitions of the run's topic, as soon as the coordinator and the topic are available.
func commitAll(c *raw, group string, partitions int) {
	req, offsets := kmsg.NewPtrOffsetCommitRequest(), kmsg.NewOffsetCommitRequestTopic()
	offsets.Topic = *topic
	for partition := range int32(partitions) {
		offset := kmsg.NewOffsetCommitRequestTopicPartition()
		offset.Partition = partition
		offsets.Partitions = append(offsets.Partitions, offset)
	}
	req.Group, req.Generation, req.Topics = group, -1, []kmsg.OffsetCommitRequestTopic{offsets}
	waitUntil("offsets are committed", func() bool {
		code := c.call(req, 8).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
		if !again(code) && code != unknownPartition {
			check("commit", code)
		}
		return code == 0
	})
}

// prepareDeletion: 400 topics are deleted while the coordinator holds 200,000 offsets of another one.
func prepareDeletion(c *raw) func() {
	names := numbered("deleted", sized(400))
	createOnFirstBroker(c, []string{*topic}, 100, 1)
	createOnFirstBroker(c, names, 1, 1)
	for _, group := range numbered("group", sized(2000)) {
		commitAll(c, group, 100)
	}
	return func() {
		req := kmsg.NewPtrDeleteTopicsRequest()
		req.TopicNames, req.TimeoutMillis = names, 60_000
		for _, result := range c.call(req, 4).(*kmsg.DeleteTopicsResponse).Topics {
			check("delete topic", result.ErrorCode)
		}
		waitQuiet()
	}
}

// prepareLoad: broker 1 becomes the coordinator of four partitions with 240 MB of offsets.
func prepareLoad(c *raw) func() {
	groups := []string{"e", "f", "g", "h"}
	createOnFirstBroker(c, []string{*topic}, 1000, 1)
	for range sized(1000) {
		for _, group := range groups {
			commitAll(c, group, 1000)
		}
	}
	electOffsetsLeader(c, 2, 1)
	return func() {
		electOffsetsLeader(c, 1, 2)
		for _, group := range groups {
			commitAll(c, group, 1)
		}
	}
}

// electOffsetsLeader makes the first of these replicas the leader of all offsets partitions except the bystander's.
func electOffsetsLeader(c *raw, replicas ...int32) {
	partitions := indexes(offsetsPartitions)[1:]
	reassign(c, offsetsTopic, partitions, replicas...)
	electPreferred(c, offsetsTopic, partitions)
}

func reassign(c *raw, name string, partitions []int32, replicas ...int32) {
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: name}}
	for _, partition := range partitions {
		order := kmsg.AlterPartitionAssignmentsRequestTopicPartition{Partition: partition, Replicas: replicas}
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, order)
	}
	resp := c.call(req, 0).(*kmsg.AlterPartitionAssignmentsResponse)
	check("reassign", resp.ErrorCode)
	for _, result := range resp.Topics[0].Partitions {
		check("reassign", result.ErrorCode)
	}
}

func electPreferred(c *raw, name string, partitions []int32) {
	req := kmsg.NewPtrElectLeadersRequest()
	req.Topics = []kmsg.ElectLeadersRequestTopic{{Topic: name, Partitions: partitions}}
	for _, result := range c.call(req, 2).(*kmsg.ElectLeadersResponse).Topics[0].Partitions {
		check("elect", result.ErrorCode)
	}
}

// subscriber is a member of a group of the consumer protocol. Many can share a connection.
type subscriber struct {
	*raw
	request *kmsg.ConsumerGroupHeartbeatRequest
	// The number of topics in its assignment.
	topics int
}

func newSubscriber(c *raw, group, id string, names []string) *subscriber {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.MemberID, req.SubscribedTopicNames = group, id, names
	req.RebalanceTimeoutMillis, req.Topics = rebalanceTimeoutMillis, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	return &subscriber{raw: c, request: req}
}

// heartbeat acknowledges the last assignment, and returns the member's epoch.
func (s *subscriber) heartbeat() int32 {
	var resp *kmsg.ConsumerGroupHeartbeatResponse
	waitUntil("the coordinator is available", func() bool {
		resp = s.call(s.request, 1).(*kmsg.ConsumerGroupHeartbeatResponse)
		return !again(resp.ErrorCode)
	})
	check("heartbeat", resp.ErrorCode)
	next := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	next.Group, next.MemberID, next.MemberEpoch = s.request.Group, s.request.MemberID, resp.MemberEpoch
	if resp.Assignment != nil {
		s.topics, next.Topics = len(resp.Assignment.Topics), []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for _, assigned := range resp.Assignment.Topics {
			owned := kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: assigned.TopicID, Partitions: assigned.Partitions}
			next.Topics = append(next.Topics, owned)
		}
	}
	s.request = next
	return resp.MemberEpoch
}

// awaitTopics sends heartbeats until the members together have this many topics, all in one epoch for each group.
func awaitTopics(members []*subscriber, expected int) {
	waitUntil("the members have their assignments", func() bool {
		topics, epochs, isStable := 0, map[string]int32{}, true
		for _, member := range members {
			epoch := member.heartbeat()
			if other, isKnown := epochs[member.request.Group]; isKnown && other != epoch {
				isStable = false
			}
			topics, epochs[member.request.Group] = topics+member.topics, epoch
		}
		time.Sleep(500 * time.Millisecond)
		return isStable && topics == expected
	})
}

// manyTopics creates topics of which there are never more than the standard number, because they take the most memory.
func manyTopics(c *raw, standard int) []string {
	names := numbered("topic", min(standard, sized(standard)))
	createOnFirstBroker(c, names, 1, 1)
	return names
}

// prepareRegex: one topic is added to 10,000, while 100 groups subscribe by regular expression.
func prepareRegex(c *raw) func() {
	manyTopics(c, 10_000)
	var members []*subscriber
	for i, group := range numbered("group", sized(100)) {
		member := newSubscriber(c, group, "member", nil)
		member.request.SubscribedTopicRegex = new(fmt.Sprintf("%s-(topic-0|new|.*-other-%d)", *topic, i))
		members = append(members, member)
	}
	awaitTopics(members, len(members))
	return func() {
		createOnFirstBroker(c, []string{*topic + "-new"}, 1, 1)
		awaitTopics(members, 2*len(members))
	}
}

// prepareSubscriptions: 200 members with two different subscriptions to 2,000 topics form a group.
func prepareSubscriptions(c *raw) func() {
	names := manyTopics(c, 2000)
	var members []*subscriber
	for i, id := range numbered("member", sized(200)) {
		members = append(members, newSubscriber(c, *topic, id, names[i%2:]))
	}
	return func() { awaitTopics(members, len(names)) }
}

// produceBatch sends one record. A producer id of -1 means none.
func produceBatch(c *raw, name string, partition int32, producerID int64) {
	record := kmsg.Record{Value: []byte("v")}
	record.Length = int32(len(record.AppendTo(nil)) - 1)
	now := time.Now().UnixMilli()
	batch := kmsg.RecordBatch{Magic: 2, FirstTimestamp: now, MaxTimestamp: now, ProducerID: producerID, NumRecords: 1}
	if producerID < 0 {
		batch.ProducerEpoch, batch.FirstSequence = -1, -1
	}
	batch.Records = record.AppendTo(nil)
	const lengthEnd, crcEnd = 12, 21
	encoded := batch.AppendTo(nil)
	batch.Length = int32(len(encoded) - lengthEnd)
	batch.CRC = int32(crc32.Checksum(encoded[crcEnd:], crc32.MakeTable(crc32.Castagnoli)))
	req := kmsg.NewPtrProduceRequest()
	data := []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch.AppendTo(nil)}}
	req.Acks, req.Topics = 1, []kmsg.ProduceRequestTopic{{Topic: name, Partitions: data}}
	check("produce", c.call(req, 9).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode)
}

// earliestOffsets returns the log start offset of the first of these topics.
func earliestOffsets(c *raw, names []string) int64 {
	req, partition := kmsg.NewPtrListOffsetsRequest(), kmsg.NewListOffsetsRequestTopicPartition()
	partition.Timestamp = -2
	for _, name := range names {
		partitions := []kmsg.ListOffsetsRequestTopicPartition{partition}
		req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: name, Partitions: partitions})
	}
	result := c.call(req, 6).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
	check("list offsets", result.ErrorCode)
	return result.Offset
}

// prepareRolls: 40 segments are closed in each second. The event ends when retention has deleted a record of another
// topic, which expires after -secs seconds.
func prepareRolls(c *raw) func() {
	busy, partitions := *topic+"-busy", sized(40)
	createOnFirstBroker(c, []string{busy}, partitions, 1, "segment.ms", "500")
	createOnFirstBroker(c, []string{*topic}, 1, 1, "retention.ms", fmt.Sprint(*secs*1000))
	return func() {
		produceBatch(c, *topic, 0, -1)
		waitUntil("retention has run", func() bool {
			for partition := range int32(partitions) {
				produceBatch(c, busy, partition, -1)
				time.Sleep(time.Second / time.Duration(partitions))
			}
			return earliestOffsets(c, []string{*topic}) > 0
		})
	}
}

// prepareAborts: 1,000 transactions are aborted in a partition that knows 50,000 producers.
func prepareAborts(c *raw) func() {
	const firstProducerID = 1 << 40
	createOnFirstBroker(c, []string{*topic}, 1, 1)
	waitQuiet()
	for id := range int64(sized(50_000)) {
		produceBatch(c, *topic, 0, firstProducerID+id)
	}
	producer, err := client(kgo.TransactionalID(*topic), kgo.DefaultProduceTopic(*topic), kgo.ProducerLinger(0))
	die(err)
	abort := func() {
		die(producer.BeginTransaction())
		die(producer.ProduceSync(context.Background(), &kgo.Record{Value: []byte("v")}).FirstErr())
		die(producer.EndTransaction(context.Background(), kgo.TryAbort))
	}
	abort()
	return func() {
		defer producer.Close()
		for range min(1000, sized(1000)) {
			abort()
		}
	}
}

// prepareListOffsets: ten ListOffsets requests for 2,000 topics, while 20 clients request the metadata of all topics.
func prepareListOffsets(c *raw) func() {
	names := manyTopics(c, 2000)
	waitQuiet()
	return func() {
		var isOver atomic.Bool
		var running sync.WaitGroup
		repeat := func(work func()) {
			running.Go(func() {
				for !isOver.Load() {
					work()
				}
			})
		}
		for range sized(20) {
			connection := dial()
			repeat(func() { connection.call(kmsg.NewPtrMetadataRequest(), 9) })
		}
		for range 10 {
			earliestOffsets(c, names)
		}
		isOver.Store(true)
		running.Wait()
	}
}
