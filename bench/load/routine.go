// Routine events of two brokers, beside producers that are not involved in them.
//
// An event is prepared in one run of this program and performed in another, so that the disk can be slow only for the
// second. Performing ends when the event's effect is visible, and fails if it never is.

package main

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	brokerCount       = 2
	historyPartitions = 8
	// Each partition of a history has this many closed segments with one record, and an active one.
	closedSegments = 32
	segmentTime    = time.Hour
	routineTopics  = 50
	// A copy syncs each segment, so more replicas would take minutes.
	swappedReplicas = 2
	// After a leader change, this many partitions get a record.
	rewrittenPartitions = 20
	involvedInterval    = 50 * time.Millisecond
	// The measurement continues this long, because brokers finish an event in the background.
	aftermath = 2 * time.Second
)

var dataRoot = flag.String("root", "", "routine: the directory with the log directories dataID and dataID-second")

type routineEvent struct {
	prepare, perform func(*routineCluster)
}

var routineEvents = map[string]routineEvent{
	"retention":       {(*routineCluster).createHistory, whileWriting((*routineCluster).expireHistory)},
	"rolling":         {(*routineCluster).createEmptyHistory, (*routineCluster).fillHistory},
	"compaction":      {(*routineCluster).createHistory, whileWriting((*routineCluster).compactHistory)},
	"delete-records":  {(*routineCluster).createHistory, whileWriting((*routineCluster).deleteHistory)},
	"create-topics":   {func(*routineCluster) {}, (*routineCluster).createTopics},
	"delete-topics":   {(*routineCluster).createTopics, (*routineCluster).deleteTopics},
	"broker-moves":    {(*routineCluster).createUnreplicatedHistory, whileWriting((*routineCluster).moveToSecondBroker)},
	"directory-moves": {(*routineCluster).createHistory, whileWriting((*routineCluster).swapDirectories)},
	"leader-change":   {(*routineCluster).preferSecondBroker, (*routineCluster).electSecondBroker},
}

type routineCluster struct {
	// The connections to the brokers 1 and 2.
	first, second *raw
	producer      *kgo.Client
}

func selectedRoutineEvent() (routineEvent, *routineCluster) {
	event, isKnown := routineEvents[*eventName]
	if !isKnown {
		die(fmt.Errorf("unknown event %s", *eventName))
	}
	return event, &routineCluster{dial(), dialAddress(strings.Split(*bootstrap, ",")[1]), manualProducer()}
}

func manualProducer() *kgo.Client {
	producer, err := client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.MetadataMinAge(100*time.Millisecond), kgo.ProduceRequestTimeout(settleWithin), kgo.UnknownTopicRetries(-1))
	die(err)
	return producer
}

func send(producer *kgo.Client, records ...*kgo.Record) {
	ctx, cancel := context.WithTimeout(context.Background(), settleWithin)
	defer cancel()
	die(producer.ProduceSync(ctx, records...).FirstErr())
}

func prepareRoutine() map[string]any {
	event, cluster := selectedRoutineEvent()
	cluster.createBystanderTopics()
	event.prepare(cluster)
	time.Sleep(aftermath)
	return map[string]any{}
}

// performRoutine reports the duration of the event, and the longest wait of a bystander in milliseconds.
func performRoutine() map[string]any {
	event, cluster := selectedRoutineEvent()
	stopFirst, stopSecond := startBystander(1), startBystander(2)
	start := time.Now()
	event.perform(cluster)
	elapsed := time.Since(start).Seconds()
	time.Sleep(aftermath)
	return map[string]any{"secs": elapsed, "wait": max(stopFirst(), stopSecond())}
}

func bystanderTopic(leader int32) string {
	return fmt.Sprint("bystander-", leader)
}

// createBystanderTopics also writes to them, because the first record of a log needs syncs of its own.
func (cluster *routineCluster) createBystanderTopics() {
	for _, replicas := range [][]int32{{1, 2}, {2, 1}} {
		createAssigned(cluster.first, []string{bystanderTopic(replicas[0])}, 1, replicas)
		send(cluster.producer, &kgo.Record{Topic: bystanderTopic(replicas[0])})
	}
}

// startBystander writes with acks=all to a partition of this leader, which the other broker follows.
func startBystander(leader int32) (stop func() float64) {
	producer := manualProducer()
	write := func() int64 {
		record := &kgo.Record{Topic: bystanderTopic(leader)}
		send(producer, record)
		return record.Offset
	}
	expected := write()
	return longestWait(func() {
		expected++
		if offset := write(); offset != expected {
			die(fmt.Errorf("a bystander's record has the offset %d instead of %d", offset, expected))
		}
	})
}

// whileWriting also writes to the event's own partitions. These writes may wait, but must not hold up others.
func whileWriting(perform func(*routineCluster)) func(*routineCluster) {
	return func(cluster *routineCluster) {
		stop := longestWait(func() {
			cluster.writeToPartitions(historyPartitions, time.Now())
			time.Sleep(involvedInterval)
		})
		perform(cluster)
		stop()
	}
}

func (cluster *routineCluster) writeToPartitions(count int, timestamp time.Time) {
	var records []*kgo.Record
	for _, partition := range indexes(count) {
		record := &kgo.Record{Topic: *topic, Partition: partition, Key: []byte("k"), Value: []byte("v"), Timestamp: timestamp}
		records = append(records, record)
	}
	send(cluster.producer, records...)
}

func indexes(count int) (all []int32) {
	for index := range int32(count) {
		all = append(all, index)
	}
	return all
}

// countFiles takes a pattern below -root, in which TOPIC stands for the event's topic.
func countFiles(pattern string) int {
	paths, err := filepath.Glob(filepath.Join(*dataRoot, strings.ReplaceAll(pattern, "TOPIC", *topic)))
	die(err)
	return len(paths)
}

func (cluster *routineCluster) createHistoryTopic(replicas ...int32) {
	createAssigned(cluster.first, []string{*topic}, historyPartitions, replicas,
		"segment.ms", fmt.Sprint(segmentTime.Milliseconds()), "retention.ms", "-1", "min.cleanable.dirty.ratio", "0.01")
}

func (cluster *routineCluster) createEmptyHistory() {
	cluster.createHistoryTopic(1, 2)
}

func (cluster *routineCluster) createHistory() {
	cluster.createEmptyHistory()
	cluster.fillHistory()
}

func (cluster *routineCluster) createUnreplicatedHistory() {
	cluster.createHistoryTopic(1)
	cluster.fillHistory()
}

// fillHistory rolls a segment with each record, because their timestamps are further apart than `segment.ms`.
func (cluster *routineCluster) fillHistory() {
	for age := closedSegments; age >= 0; age-- {
		cluster.writeToPartitions(historyPartitions, time.Now().Add(-2*segmentTime*time.Duration(age)))
	}
	if count := countFiles("data1*/TOPIC-*/*.log"); count != historyPartitions*(closedSegments+1) {
		die(fmt.Errorf("the leader has %d segments", count))
	}
}

func (cluster *routineCluster) configure(key, value string) {
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	request.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic,
		ResourceName: *topic,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: key, Value: &value}},
	}}
	check("alter configs", cluster.first.call(request, 1).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode)
}

func awaitOnlyActiveSegments() {
	waitUntil("the closed segments are deleted", func() bool {
		return countFiles("data*/TOPIC-*/*.log*") == brokerCount*historyPartitions
	})
}

func (cluster *routineCluster) expireHistory() {
	cluster.configure("retention.ms", fmt.Sprint(segmentTime.Milliseconds()))
	awaitOnlyActiveSegments()
}

func (cluster *routineCluster) deleteHistory() {
	entry := kmsg.DeleteRecordsRequestTopic{Topic: *topic}
	for _, partition := range indexes(historyPartitions) {
		entry.Partitions = append(entry.Partitions, kmsg.DeleteRecordsRequestTopicPartition{Partition: partition, Offset: closedSegments})
	}
	request := &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{entry}}
	request.TimeoutMillis = int32(settleWithin.Milliseconds())
	for _, result := range cluster.first.call(request, 2).(*kmsg.DeleteRecordsResponse).Topics[0].Partitions {
		check("delete records", result.ErrorCode)
	}
	awaitOnlyActiveSegments()
}

// compactHistory leaves one record of the closed segments, because all have the same key.
func (cluster *routineCluster) compactHistory() {
	cluster.configure("cleanup.policy", "compact")
	for _, partition := range indexes(historyPartitions) {
		waitUntil("the partition is compacted", func() bool { return firstBatchOffset(cluster.first, partition) >= closedSegments-1 })
	}
}

func firstBatchOffset(leader *raw, index int32) int64 {
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.Partition = index
	partition.PartitionMaxBytes = 1024
	request := kmsg.NewPtrFetchRequest()
	request.Topics = []kmsg.FetchRequestTopic{{Topic: *topic, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
	result := leader.call(request, 11).(*kmsg.FetchResponse).Topics[0].Partitions[0]
	check("fetch", result.ErrorCode)
	if len(result.RecordBatches) == 0 {
		return -1
	}
	return int64(binary.BigEndian.Uint64(result.RecordBatches))
}

func routineTopicNames() []string {
	return numbered("topic", sized(routineTopics))
}

// createTopics ends when both replicas of each topic have a record.
func (cluster *routineCluster) createTopics() {
	createAssigned(cluster.first, routineTopicNames(), 1, []int32{1, 2})
	var records []*kgo.Record
	for _, name := range routineTopicNames() {
		records = append(records, &kgo.Record{Topic: name})
	}
	send(cluster.producer, records...)
	waitUntil("all logs exist", func() bool { return countFiles("data*/TOPIC-*/*.log") == brokerCount*len(records) })
}

func (cluster *routineCluster) deleteTopics() {
	request := &kmsg.DeleteTopicsRequest{TopicNames: routineTopicNames(), TimeoutMillis: int32(settleWithin.Milliseconds())}
	if countFiles("data*/TOPIC-*") == 0 {
		die(errors.New("the topics have no logs to delete"))
	}
	for _, result := range cluster.first.call(request, 4).(*kmsg.DeleteTopicsResponse).Topics {
		check("delete topic", result.ErrorCode)
	}
	waitUntil("the logs are deleted", func() bool { return countFiles("data*/TOPIC-*") == 0 })
}

func (cluster *routineCluster) moveToSecondBroker() {
	reassign(cluster.first, *topic, indexes(historyPartitions), 2)
	waitUntil("the partitions have moved", func() bool {
		return countFiles("data1*/TOPIC-*") == 0 && leadsAll(cluster.second, historyPartitions)
	})
}

// swapDirectories moves replicas of broker 1 to its other log directory.
func (cluster *routineCluster) swapDirectories() {
	request := kmsg.NewPtrAlterReplicaLogDirsRequest()
	var movedLogs []string
	for source, target := range map[string]string{"data1": "data1-second", "data1-second": "data1"} {
		entry := kmsg.AlterReplicaLogDirsRequestDirTopic{Topic: *topic}
		for _, partition := range indexes(swappedReplicas) {
			if countFiles(fmt.Sprint(source, "/TOPIC-", partition)) > 0 {
				entry.Partitions = append(entry.Partitions, partition)
				movedLogs = append(movedLogs, fmt.Sprint(target, "/TOPIC-", partition))
			}
		}
		topics := []kmsg.AlterReplicaLogDirsRequestDirTopic{entry}
		request.Dirs = append(request.Dirs, kmsg.AlterReplicaLogDirsRequestDir{Dir: filepath.Join(*dataRoot, target), Topics: topics})
	}
	if len(movedLogs) != swappedReplicas {
		die(fmt.Errorf("broker 1 has %d of the replicas to move", len(movedLogs)))
	}
	for _, moved := range cluster.first.call(request, 2).(*kmsg.AlterReplicaLogDirsResponse).Topics {
		for _, result := range moved.Partitions {
			check("move to a directory", result.ErrorCode)
		}
	}
	waitUntil("the replicas have moved", func() bool {
		isMissing := func(log string) bool { return countFiles(log) == 0 }
		return !slices.ContainsFunc(movedLogs, isMissing) && countFiles("data1*/TOPIC-*") == historyPartitions
	})
}

func electedPartitions() int {
	return sized(1000)
}

// preferSecondBroker creates partitions that broker 1 leads, although broker 2 is their preferred leader.
func (cluster *routineCluster) preferSecondBroker() {
	createAssigned(cluster.first, []string{*topic}, electedPartitions(), []int32{1, 2})
	cluster.writeToPartitions(electedPartitions(), time.Now())
	reassign(cluster.first, *topic, indexes(electedPartitions()), 2, 1)
}

func (cluster *routineCluster) electSecondBroker() {
	if !leadsAll(cluster.first, electedPartitions()) {
		die(errors.New("broker 1 does not lead all partitions before the election"))
	}
	electPreferred(cluster.first, *topic, indexes(electedPartitions()))
	waitUntil("broker 2 leads all partitions", func() bool { return leadsAll(cluster.second, electedPartitions()) })
	cluster.writeToPartitions(min(rewrittenPartitions, electedPartitions()), time.Now())
}

func leadsAll(broker *raw, partitions int) bool {
	_, leads := broker.sumOfHighWatermarks(indexes(partitions))
	return leads
}
