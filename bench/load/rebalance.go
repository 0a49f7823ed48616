// What one member's loss costs a large group of the consumer protocol (KIP-848).
package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	rebalanceTimeoutMillis = 300_000
	// While the group gathers, members ask more often than they are told to.
	gatherEvery = time.Second
)

// consumer is a member of the group. Others read its share under the lock.
type consumer struct {
	*raw
	id     string
	topics []string
	mu     sync.Mutex
	epoch  int32
	share  []kmsg.ConsumerGroupHeartbeatRequestTopic
	count  int
	// It has given back or taken what the server does not know of yet.
	owes bool
}

// heartbeat tells the server what is new, takes what it answers, and says when to come again.
func (c *consumer) heartbeat() time.Duration {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.MemberID, req.MemberEpoch = *topic, c.id, c.epoch
	if c.epoch == 0 {
		req.RebalanceTimeoutMillis, req.SubscribedTopicNames = rebalanceTimeoutMillis, c.topics
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	} else if c.owes {
		req.Topics = c.share
	}
	resp := c.call(req, 1).(*kmsg.ConsumerGroupHeartbeatResponse)
	if again(resp.ErrorCode) {
		return 100 * time.Millisecond
	}
	if resp.ErrorCode != 0 {
		die(fmt.Errorf("heartbeat of %s: code %d", c.id, resp.ErrorCode))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.epoch, c.owes = resp.MemberEpoch, false
	if resp.Assignment == nil {
		return time.Duration(resp.HeartbeatIntervalMillis) * time.Millisecond
	}
	c.share, c.count, c.owes = []kmsg.ConsumerGroupHeartbeatRequestTopic{}, 0, true
	for _, of := range resp.Assignment.Topics {
		one := kmsg.NewConsumerGroupHeartbeatRequestTopic()
		one.TopicID, one.Partitions = of.TopicID, of.Partitions
		c.share, c.count = append(c.share, one), c.count+len(of.Partitions)
	}
	return 0
}

// settledAfter reports whether all members share an epoch later than this one and every partition is assigned.
func settledAfter(epoch int32, group []*consumer, partitions int) bool {
	first, count := int32(-1), 0
	for _, c := range group {
		c.mu.Lock()
		at, owns := c.epoch, c.count
		c.mu.Unlock()
		if at <= epoch || first >= 0 && at != first {
			return false
		}
		first, count = at, count+owns
	}
	return count == partitions
}

func waitSettled(epoch int32, group []*consumer, partitions int) {
	for deadline := time.Now().Add(settleWithin); !settledAfter(epoch, group, partitions); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			die(errors.New("the group does not settle"))
		}
	}
}

// backgroundCPU is the server's CPU time per second for a load that continues during waitQuiet.
var backgroundCPU float64

// waitQuiet waits until the server does next to nothing else: what comes before must not count.
func waitQuiet() {
	for deadline := time.Now().Add(settleWithin); time.Now().Before(deadline); {
		before := serverCPU()
		time.Sleep(time.Second)
		if serverCPU()-before < .1+1.5*backgroundCPU {
			return
		}
	}
	die(errors.New("the server does not come to rest"))
}

// rebalance: one group over all partitions of -topics topics; one of -members members leaves. The window is from there until each
// of the others has the new epoch and every partition is assigned again.
func rebalance(ctx context.Context) map[string]any {
	findCoordinators(dial(), []string{*topic})
	names := make([]string, *ntopics)
	for i := range names {
		names[i] = fmt.Sprintf("%s-%d", *topic, i)
		ensureTopic(ctx, names[i], *partitions)
	}
	waitQuiet()
	start := time.Now()
	group := make([]*consumer, *members)
	gathers := make(chan struct{})
	leaves := make(chan struct{})
	left := make(chan struct{})
	for i := range group {
		c := &consumer{raw: dial(), id: fmt.Sprintf("member-%04d", i), topics: names}
		group[i] = c
		go func() {
			for {
				wait := c.heartbeat()
				select {
				case <-gathers:
				default:
					wait = min(wait, gatherEvery)
				}
				if i > 0 {
					time.Sleep(wait)
					continue
				}
				select {
				case <-leaves:
					c.epoch = -1
					c.heartbeat()
					close(left)
					return
				case <-time.After(wait):
				}
			}
		}()
	}
	all := *ntopics * *partitions
	waitSettled(0, group, all)
	gathered := time.Since(start).Seconds()
	close(gathers)
	time.Sleep(gatherEvery)
	waitQuiet()
	epoch, cpu, begun := group[1].epoch, serverCPU(), time.Now()
	close(leaves)
	<-left
	waitSettled(epoch, group[1:], all)
	return map[string]any{"members": *members, "partitions": all, "gather_s": gathered, "secs": time.Since(begun).Seconds(), "window_cpu": serverCPU() - cpu}
}
