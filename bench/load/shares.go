// A queue: one partition whose records are shared by many consumers, each of which acknowledges every record by itself.
package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// configure sets a key of a share group.
func configure(ctx context.Context, group, key, value string) {
	cl, err := client()
	die(err)
	defer cl.Close()
	config := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
	config.Name, config.Value = key, &value
	resource := kmsg.NewIncrementalAlterConfigsRequestResource()
	resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeGroupConfig, group
	resource.Configs = append(resource.Configs, config)
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = append(req.Resources, resource)
	resp, err := req.RequestWith(ctx, cl)
	die(err)
	if code := resp.Resources[0].ErrorCode; code != 0 {
		die(fmt.Errorf("%s=%s: code %d", key, value, code))
	}
}

// queue is the consumers of a share group, and what they have done.
type queue struct {
	group       string
	done, wrong atomic.Int64
	consumers   []*kgo.Client
	wg          sync.WaitGroup
}

func (q *queue) acked(_ *kgo.Client, results kgo.ShareAckResults) {
	if !results.Ok() {
		q.wrong.Add(1)
	}
}

// work starts the consumers. Each record is handed to `each` and accepted.
func (q *queue) work(ctx context.Context, each func(*kgo.Record)) {
	for range *members {
		cl, err := client(kgo.ConsumeTopics(*topic), kgo.ShareGroup(q.group), kgo.ShareAckCallback(q.acked),
			kgo.FetchMaxWait(500*time.Millisecond))
		die(err)
		q.consumers = append(q.consumers, cl)
		q.wg.Add(1)
		go func() {
			defer q.wg.Done()
			for ctx.Err() == nil {
				fetches := cl.PollFetches(ctx)
				fetches.EachRecord(func(r *kgo.Record) {
					each(r)
					r.Ack(kgo.AckAccept)
					q.done.Add(1)
				})
			}
		}()
	}
}

func (q *queue) end(ctx context.Context) {
	q.wg.Wait()
	for _, cl := range q.consumers {
		q.wg.Add(1)
		go func() {
			defer q.wg.Done()
			if err := cl.FlushAcks(ctx); err != nil {
				q.wrong.Add(1)
			}
			cl.Close()
		}()
	}
	q.wg.Wait()
}

// until waits until so many records are done.
func (q *queue) until(ctx context.Context, records int64) {
	for q.done.Load() < records {
		if ctx.Err() != nil {
			die(fmt.Errorf("%d of %d records were done", q.done.Load(), records))
		}
		time.Sleep(time.Millisecond)
	}
}

func (q *queue) fill(ctx context.Context, records int) {
	// Batches of ten: jobs come one by one, or few at a time.
	cl, err := client(kgo.DefaultProduceTopic(*topic), kgo.ProducerBatchMaxBytes(int32(10*(*size+20)+100)),
		kgo.MaxBufferedRecords(200000), kgo.ProducerBatchCompression(kgo.NoCompression()))
	die(err)
	defer cl.Close()
	value := make([]byte, *size)
	for range records {
		cl.Produce(ctx, &kgo.Record{Value: value}, func(_ *kgo.Record, err error) { die(err) })
	}
	die(cl.Flush(ctx))
}

// shares empties a full queue as fast as it goes.
func shares(ctx context.Context) map[string]any {
	ctx, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	ensureTopic(ctx, *topic, 1)
	q := &queue{group: *topic + "-workers"}
	configure(ctx, q.group, "share.auto.offset.reset", "earliest")
	working, stop := context.WithCancel(ctx)
	q.work(working, func(*kgo.Record) {})
	first := *members * 20
	q.fill(ctx, first)
	q.until(ctx, int64(first))
	time.Sleep(time.Second)
	before, server, own, start := q.done.Load(), serverCPU(), selfCPU(), time.Now()
	filled := make(chan struct{})
	go func() { q.fill(ctx, *count); close(filled) }()
	q.until(ctx, before+int64(*count))
	took, server, own := time.Since(start).Seconds(), serverCPU()-server, selfCPU()-own
	<-filled
	stop()
	q.end(ctx)
	done := q.done.Load() - before
	return map[string]any{"records": done, "failed": q.wrong.Load(), "repeated": done - int64(*count), "secs": took,
		"rps": float64(*count) / took, "window_cpu": server, "cpu_per_million": server / float64(*count) * 1e6, "client_cpu": own}
}

// shareLatency sends records at a fixed rate in an open loop; a value carries the time at which it was due.
func shareLatency(ctx context.Context) map[string]any {
	ctx, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	ensureTopic(ctx, *topic, 1)
	q := &queue{group: *topic + "-workers"}
	configure(ctx, q.group, "share.auto.offset.reset", "earliest")
	base, warm := time.Now(), int64(0)
	var mu sync.Mutex
	var late []float64
	working, stop := context.WithCancel(ctx)
	q.work(working, func(r *kgo.Record) {
		due := int64(binary.LittleEndian.Uint64(r.Value))
		took := float64(int64(time.Since(base))-due) / 1e6
		mu.Lock()
		defer mu.Unlock()
		if warm > 0 && due >= warm {
			late = append(late, took)
		}
	})
	first := *members * 20
	q.fill(ctx, first)
	q.until(ctx, int64(first))
	cl, err := client(kgo.DefaultProduceTopic(*topic), kgo.ProducerLinger(0))
	die(err)
	defer cl.Close()
	mu.Lock()
	warm = int64(time.Since(base) + 2*time.Second)
	mu.Unlock()
	server, start := serverCPU(), time.Now()
	total := *rate * (*secs + 2)
	for i := range total {
		due := start.Add(time.Duration(i) * time.Second / time.Duration(*rate))
		time.Sleep(time.Until(due))
		value := make([]byte, *size)
		binary.LittleEndian.PutUint64(value, uint64(due.Sub(base)))
		cl.Produce(ctx, &kgo.Record{Value: value}, func(_ *kgo.Record, err error) { die(err) })
	}
	q.until(ctx, int64(first+total))
	server = serverCPU() - server
	stop()
	q.end(ctx)
	sort.Float64s(late)
	return map[string]any{"received": len(late), "rate": *rate, "failed": q.wrong.Load(), "window_cpu": server,
		"e2e_p50": quantile(late, .5), "e2e_p99": quantile(late, .99), "e2e_p999": quantile(late, .999)}
}
