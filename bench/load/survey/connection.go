// A raw client. Unlike a library, it never retries, merges or adds requests.

package main

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The versions are fixed, so that both brokers receive the same bytes.
var versions = map[kmsg.Key]int16{
	kmsg.AlterClientQuotas:            1,
	kmsg.AlterShareGroupOffsets:       0,
	kmsg.AlterUserSCRAMCredentials:    0,
	kmsg.ApiVersions:                  3,
	kmsg.ConsumerGroupDescribe:        0,
	kmsg.ConsumerGroupHeartbeat:       1,
	kmsg.CreateACLs:                   3,
	kmsg.CreateTopics:                 7,
	kmsg.DeleteACLs:                   3,
	kmsg.DeleteGroups:                 2,
	kmsg.DeleteRecords:                2,
	kmsg.DeleteTopics:                 5,
	kmsg.DescribeACLs:                 3,
	kmsg.DescribeClientQuotas:         1,
	kmsg.DescribeCluster:              1,
	kmsg.DescribeConfigs:              4,
	kmsg.DescribeGroups:               5,
	kmsg.DescribeLogDirs:              4,
	kmsg.DescribeTopicPartitions:      0,
	kmsg.DescribeUserSCRAMCredentials: 0,
	kmsg.EndTxn:                       5,
	kmsg.Fetch:                        16,
	kmsg.FindCoordinator:              4,
	kmsg.IncrementalAlterConfigs:      1,
	kmsg.InitProducerID:               5,
	kmsg.JoinGroup:                    9,
	kmsg.ListGroups:                   5,
	kmsg.ListOffsets:                  7,
	kmsg.ListPartitionReassignments:   0,
	kmsg.ListTransactions:             0,
	kmsg.Metadata:                     12,
	kmsg.OffsetCommit:                 9,
	kmsg.OffsetFetch:                  8,
	kmsg.Produce:                      12,
	kmsg.SASLAuthenticate:             2,
	kmsg.SASLHandshake:                1,
	kmsg.ShareAcknowledge:             1,
	kmsg.ShareFetch:                   1,
	kmsg.ShareGroupHeartbeat:          1,
	kmsg.StreamsGroupHeartbeat:        0,
	kmsg.SyncGroup:                    4,
	kmsg.TxnOffsetCommit:              5,
}

const (
	sizeBytes          = 4
	correlationIDBytes = 4
	pipelineDepth      = 100
)

type Connection struct {
	socket   net.Conn
	reader   *bufio.Reader
	buffer   []byte
	clientID string
}

func newConnection(socket net.Conn) *Connection {
	return &Connection{socket: socket, reader: bufio.NewReader(socket), clientID: "survey"}
}

func dialPlaintext() *Connection {
	return newConnection(must(net.Dial("tcp", *plainAddress)))
}

func (connection *Connection) close() {
	connection.socket.Close()
}

func (connection *Connection) frame(request kmsg.Request) []byte {
	version, isKnown := versions[kmsg.Key(request.Key())]
	expect(isKnown, "%T has no version", request)
	request.SetVersion(version)
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID(connection.clientID)).AppendRequest(nil, request, 1)
}

func (connection *Connection) write(frames []byte) {
	check(connection.socket.SetDeadline(time.Now().Add(timeout)))
	must(connection.socket.Write(frames))
}

// read returns the next response without its correlation id. The bytes are valid until the next read.
func (connection *Connection) read() []byte {
	size := sizeBytes + int(binary.BigEndian.Uint32(must(connection.reader.Peek(sizeBytes))))
	connection.buffer = slices.Grow(connection.buffer[:0], size)[:size]
	must(io.ReadFull(connection.reader, connection.buffer))
	return connection.buffer[sizeBytes+correlationIDBytes:]
}

func (connection *Connection) send(request kmsg.Request) {
	connection.write(connection.frame(request))
}

// receive reads the response to a request that was sent, and fails if it has an error that is not allowed.
func (connection *Connection) receive(request kmsg.Request, allowed ...error) kmsg.Response {
	body := connection.read()
	if request.IsFlexible() && request.Key() != int16(kmsg.ApiVersions) {
		body = body[1:] // The header has no tagged fields.
	}
	response := request.ResponseKind()
	check(response.ReadFrom(body))

	err := kerr.ErrorForCode(firstErrorCode(reflect.ValueOf(response).Elem()))
	expect(err == nil || slices.Contains(allowed, err), "%T has the error %v", response, err)
	return response
}

func (connection *Connection) call(request kmsg.Request, allowed ...error) kmsg.Response {
	connection.send(request)
	return connection.receive(request, allowed...)
}

// repeat returns an operation that sends the same request. It checks only the first response of each round, because
// decoding a large response can take longer than producing it, and the node would be idle meanwhile.
func (connection *Connection) repeat(request kmsg.Request, allowed ...error) Operation {
	frame := connection.frame(request)
	isChecked := false
	run := func() {
		connection.write(frame)
		if isChecked {
			connection.read()
			return
		}
		connection.receive(request, allowed...)
		isChecked = true
	}
	return Operation{run: run, stage: func() { isChecked = false }}
}

// pipeline sends requests without waiting for each response.
func (connection *Connection) pipeline(count int, request func(index int) kmsg.Request) {
	for sent := 0; sent < count; sent += pipelineDepth {
		requests := times(min(count-sent, pipelineDepth), func(index int) kmsg.Request { return request(sent + index) })
		connection.write(slices.Concat(each(requests, connection.frame)...))
		for _, request := range requests {
			connection.receive(request)
		}
	}
}

// firstErrorCode searches a response at all depths, and returns 0 if it has no error.
func firstErrorCode(value reflect.Value) (code int16) {
	switch {
	case value.Kind() == reflect.Struct:
		for index := 0; index < value.NumField() && code == 0; index++ {
			field := value.Field(index)
			if field.Kind() != reflect.Int16 {
				code = firstErrorCode(field)
			} else if field.Int() != 0 && strings.HasSuffix(value.Type().Field(index).Name, "ErrorCode") {
				code = int16(field.Int())
			}
		}
	case value.Kind() == reflect.Slice && value.Type().Elem().Kind() == reflect.Struct:
		for index := 0; index < value.Len() && code == 0; index++ {
			code = firstErrorCode(value.Index(index))
		}
	}
	return code
}
