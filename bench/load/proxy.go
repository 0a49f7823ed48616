// A TCP proxy that adds latency without limiting the throughput.

package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	chunkBytes = 256 << 10
	// One direction of a connection holds up to 256 MiB, which is 10 GB/s at 50 ms per round trip.
	queuedChunksMax = 1024
)

var (
	routes       = flag.String("routes", "", "proxy: pairs LISTEN_ADDRESS=TARGET_ADDRESS, separated by commas")
	oneWayDelay  atomic.Int64
	proxiedBytes atomic.Int64
	counter      trafficCounter
	chunkBuffers = sync.Pool{New: func() any { return new([chunkBytes]byte) }}
)

type delayedChunk struct {
	buffer *[chunkBytes]byte
	length int
	due    time.Time
}

// proxy serves -routes until its input ends. Each input line is a new round-trip time, which it echoes once it applies.
// For the line "bytes", it prints the number of bytes that it has received, and for "traffic" the requests since the
// last such line.
func proxy() map[string]any {
	for route := range strings.SplitSeq(*routes, ",") {
		address, target, _ := strings.Cut(route, "=")
		listener, err := net.Listen("tcp", address)
		die(err)
		go acceptConnections(listener, target)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch line := lines.Text(); line {
		case "bytes":
			fmt.Println(proxiedBytes.Load())
		case "traffic":
			die(json.NewEncoder(os.Stdout).Encode(counter.report()))
		default:
			roundTrip, err := time.ParseDuration(line)
			die(err)
			oneWayDelay.Store(int64(roundTrip / 2))
			fmt.Println(line)
		}
	}
	return map[string]any{}
}

func acceptConnections(listener net.Listener, target string) {
	for {
		client, err := listener.Accept()
		die(err)
		server, err := net.Dial("tcp", target)
		if err != nil {
			client.Close()
			continue
		}
		sent, received := counter.observe()
		go forwardDelayed(client, server, sent, ignoreBytes)
		go forwardDelayed(server, client, ignoreBytes, received)
	}
}

// forwardDelayed keeps reading while earlier chunks wait, so that their delays overlap.
func forwardDelayed(source, target net.Conn, afterRead, beforeWrite func([]byte)) {
	queue := make(chan delayedChunk, queuedChunksMax)
	go readChunks(source, queue, afterRead)
	for chunk := range queue {
		sleepPrecisely(chunk.due)
		beforeWrite(chunk.buffer[:chunk.length])
		if _, err := target.Write(chunk.buffer[:chunk.length]); err != nil {
			source.Close()
		}
		chunkBuffers.Put(chunk.buffer)
	}
	target.Close()
}

func readChunks(source net.Conn, queue chan<- delayedChunk, afterRead func([]byte)) {
	defer close(queue)
	for {
		buffer := chunkBuffers.Get().(*[chunkBytes]byte)
		length, err := source.Read(buffer[:])
		if err != nil {
			return
		}
		afterRead(buffer[:length])
		proxiedBytes.Add(int64(length))
		queue <- delayedChunk{buffer, length, time.Now().Add(time.Duration(oneWayDelay.Load()))}
	}
}

// sleepPrecisely avoids Go's timers, which round up to whole milliseconds in an idle process.
func sleepPrecisely(due time.Time) {
	for remaining := time.Until(due); remaining > 0; remaining = time.Until(due) {
		pause := syscall.NsecToTimespec(int64(remaining))
		// After an interruption, the loop sleeps for the remaining time.
		_ = syscall.Nanosleep(&pause, nil)
	}
}
