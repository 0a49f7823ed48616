// Counts the Kafka requests that pass through the proxy, and how many round trips they take one after another.

package main

import (
	"encoding/binary"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	sizeBytes = 4
	// A request begins with its API key, its version and its correlation id, and a response with that id.
	requestHeadBytes  = 8
	responseHeadBytes = 4
)

// traffic is what the clients have sent on all connections since the last report.
type traffic struct {
	// The Unix time of the first new connection in seconds, or 0 if there was none.
	ConnectedAt float64        `json:"connected_at"`
	Requests    map[string]int `json:"requests"`
	// The length of the longest chain in which each request was sent after the response to the previous one.
	RoundTrips int `json:"round_trips"`
}

type trafficCounter struct {
	lock    sync.Mutex
	current *traffic
}

// A pendingRequest names its traffic, so that a late response does not count towards the next report.
type pendingRequest struct {
	traffic   *traffic
	roundTrip int
}

// report returns the traffic so far, and starts again.
func (counter *trafficCounter) report() (reported traffic) {
	counter.lock.Lock()
	defer counter.lock.Unlock()
	if counter.current != nil {
		reported = *counter.current
	}
	counter.current = &traffic{Requests: map[string]int{}}
	return reported
}

// observe returns the functions that must see the bytes of a new connection: those that the client has sent, and those
// that it is about to receive. Before the first report they do nothing, so other benchmarks do not pay for counting.
func (counter *trafficCounter) observe() (sent, received func([]byte)) {
	counter.lock.Lock()
	defer counter.lock.Unlock()
	if counter.current == nil {
		return ignoreBytes, ignoreBytes
	}
	if counter.current.ConnectedAt == 0 {
		counter.current.ConnectedAt = float64(time.Now().UnixMicro()) / 1e6
	}

	pending := map[uint32]pendingRequest{}
	sent = frameHeads(requestHeadBytes, func(head []byte) {
		counter.lock.Lock()
		defer counter.lock.Unlock()
		counter.current.Requests[kmsg.NameForKey(int16(binary.BigEndian.Uint16(head)))]++
		pending[binary.BigEndian.Uint32(head[4:])] = pendingRequest{counter.current, counter.current.RoundTrips + 1}
	})
	received = frameHeads(responseHeadBytes, func(head []byte) {
		counter.lock.Lock()
		defer counter.lock.Unlock()
		correlationID := binary.BigEndian.Uint32(head)
		if request, isKnown := pending[correlationID]; isKnown {
			request.traffic.RoundTrips = max(request.traffic.RoundTrips, request.roundTrip)
			delete(pending, correlationID)
		}
	})
	return sent, received
}

func ignoreBytes([]byte) {}

// frameHeads returns a function that takes a stream in any pieces, and visits the first bytes of each frame.
func frameHeads(headBytes int, visit func(head []byte)) func([]byte) {
	var start []byte
	unread := 0
	return func(piece []byte) {
		for len(piece) > 0 {
			skipped := min(unread, len(piece))
			unread -= skipped
			piece = piece[skipped:]

			taken := min(sizeBytes+headBytes-len(start), len(piece))
			start = append(start, piece[:taken]...)
			piece = piece[taken:]
			if len(start) == sizeBytes+headBytes {
				visit(start[sizeBytes:])
				unread = max(0, int(binary.BigEndian.Uint32(start))-headBytes)
				start = start[:0]
			}
		}
	}
}
