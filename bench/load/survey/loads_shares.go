// Loads of share groups. Each operation produces records, and lasts until they are acknowledged.

package main

import (
	"math/rand"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The default of Java's `max.poll.records`.
const pollRecordsMax = 500

var shareLoads = []Load{
	{"share-mixed-acks", "N queued records, of which a fifth is released and a tenth rejected", 50, mixedAcks},
	{"share-random-order", "N queued records are accepted one by one in random order", 200, acksInRandomOrder},
	{"share-small-batches", "N queued batches of one record are accepted together", 50, smallBatches},
	{"share-wide", "One queued record for a share consumer of N partitions", 20, wideQueue},
	{"share-idle-workers", "One queued record for one of N waiting share consumers", 20, idleWorkers},
}

func mixedAcks(node *Node, records int) Operation {
	topic := node.ownTopic(1)
	worker := node.shareGroup(1, topic)[0]
	fill := produce(Batch{records: orders(records)}.encode(), topic)
	pattern := []int8{accept, release, accept, accept, reject, accept, accept, release, accept, accept}

	return Operation{run: func() {
		node.call(fill)

		unfinished := records
		wasReleased := map[int64]bool{}
		typeOf := func(offset int64) int8 {
			ackType := pattern[int(offset)%len(pattern)]
			if wasReleased[offset] {
				ackType = accept
			}
			if ackType == release {
				wasReleased[offset] = true
			} else {
				unfinished--
			}
			return ackType
		}
		for unfinished > 0 {
			worker.acknowledge(0, worker.acquire(records), typeOf)
		}
	}}
}

func acksInRandomOrder(node *Node, records int) Operation {
	topic := node.ownTopic(1)
	worker := node.shareGroup(1, topic)[0]
	fill := produce(Batch{records: orders(records)}.encode(), topic)

	return Operation{run: func() {
		node.call(fill)
		offsets := worker.acquire(records)
		expect(len(offsets) == records, "%d of %d records were acquired", len(offsets), records)
		for _, index := range rand.Perm(records) {
			worker.acceptAll(0, offsets[index:index+1])
		}
	}}
}

func smallBatches(node *Node, batches int) Operation {
	topic := node.ownTopic(1)
	worker := node.shareGroup(1, topic)[0]

	return Operation{run: func() {
		node.pipeline(batches, func(int) kmsg.Request { return produce(oneRecord(), topic) })
		offsets := worker.acquire(batches)
		expect(len(offsets) == batches, "%d of %d records were acquired", len(offsets), batches)
		worker.acceptAll(0, offsets)
	}}
}

func wideQueue(node *Node, partitions int) Operation {
	topic := node.ownTopic(partitions)
	worker := node.shareGroup(1, topic)[0]

	return Operation{run: func() {
		waiting := worker.sendFetch(pollRecordsMax, shareWaitMs)
		partition := rand.Intn(partitions)
		node.call(produce(oneRecord(), topic.only(partition)))

		offsets := worker.receiveOffsets(waiting)
		if len(offsets) == 0 {
			offsets = worker.acquire(pollRecordsMax)
		}
		worker.acceptAll(partition, offsets)
	}}
}

func idleWorkers(node *Node, workers int) Operation {
	const waitMs = 5000
	topic := node.ownTopic(1)
	accepted := make(chan struct{}, workers)
	for _, worker := range node.shareGroup(workers, topic) {
		inBackground(func() {
			if offsets := worker.receiveOffsets(worker.sendFetch(pollRecordsMax, waitMs)); len(offsets) > 0 {
				worker.acceptAll(0, offsets)
				accepted <- struct{}{}
			}
		})
	}

	return Operation{run: func() {
		node.call(produce(oneRecord(), topic))
		select {
		case <-accepted:
		case <-time.After(timeout):
			panic("no worker has accepted the record")
		}
	}}
}
