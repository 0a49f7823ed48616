// Encodes record batches.

package main

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A Codec has its value in a batch's attributes.
type Codec int16

const (
	noCodec Codec = iota
	gzipCodec
	snappyCodec
	lz4Codec
	zstdCodec
)

const (
	transactionalAttribute = 16
	headerBytesAfterLength = 49
	crcPosition            = 17
	attributesPosition     = 21
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	zstdWriter = must(zstd.NewWriter(nil, zstd.WithWindowSize(2<<20), zstd.WithEncoderCRC(false)))
	oneOrder   = orders(1)
)

type Batch struct {
	records []kmsg.Record
	codec   Codec
	// The default is the current time.
	timestamp int64
	// If it is set, this is the first batch of the producer's epoch.
	producer *Producer
}

func (batch Batch) encode() []byte {
	body := batch.codec.compress(encodeRecords(batch.records))
	timestamp := cmp.Or(batch.timestamp, time.Now().UnixMilli())
	header := kmsg.RecordBatch{
		Length:               int32(headerBytesAfterLength + len(body)),
		PartitionLeaderEpoch: -1,
		Magic:                2,
		Attributes:           int16(batch.codec),
		LastOffsetDelta:      int32(len(batch.records) - 1),
		FirstTimestamp:       timestamp,
		MaxTimestamp:         timestamp,
		ProducerID:           -1,
		ProducerEpoch:        -1,
		FirstSequence:        -1,
		NumRecords:           int32(len(batch.records)),
		Records:              body,
	}
	if producer := batch.producer; producer != nil {
		header.ProducerID = producer.id
		header.ProducerEpoch = producer.epoch
		header.FirstSequence = 0
		if producer.transactionalID != "" {
			header.Attributes |= transactionalAttribute
		}
	}

	encoded := header.AppendTo(nil)
	binary.BigEndian.PutUint32(encoded[crcPosition:], crc32.Checksum(encoded[attributesPosition:], castagnoli))
	return encoded
}

func encodeRecords(records []kmsg.Record) []byte {
	var encoded, scratch []byte
	for index, record := range records {
		record.OffsetDelta = int32(index)
		scratch = record.AppendTo(scratch[:0])
		fields := scratch[1:] // The first byte is the record's length, which is not set.
		encoded = binary.AppendVarint(encoded, int64(len(fields)))
		encoded = append(encoded, fields...)
	}
	return encoded
}

func (codec Codec) compress(plain []byte) []byte {
	var compressed bytes.Buffer
	var writer io.WriteCloser
	switch codec {
	case noCodec:
		return plain
	case snappyCodec:
		return snappy.Encode(nil, plain)
	case zstdCodec:
		return zstdWriter.EncodeAll(plain, nil)
	case gzipCodec:
		writer = gzip.NewWriter(&compressed)
	case lz4Codec:
		frames := lz4.NewWriter(&compressed)
		check(frames.Apply(lz4.BlockSizeOption(lz4.Block64Kb), lz4.ChecksumOption(false)))
		writer = frames
	}

	must(writer.Write(plain))
	check(writer.Close())
	return compressed.Bytes()
}

// orders returns keyed records with about 200 bytes of JSON. Each call returns the same ones.
func orders(count int) []kmsg.Record {
	random := rand.New(rand.NewSource(1))
	statuses := []string{"created", "paid", "shipped"}
	return times(count, func(int) kmsg.Record {
		value := fmt.Appendf(nil, `{"order":"%016x","customer":%d,`, random.Uint64(), random.Intn(1e6))
		value = fmt.Appendf(value, `"status":"%s",`, statuses[random.Intn(len(statuses))])
		value = fmt.Appendf(value, `"amount":%.2f,"currency":"EUR","channel":"web",`, 500*random.Float64())
		value = fmt.Appendf(value, `"items":[{"sku":"A-%d","quantity":%d}],`, random.Intn(1e4), random.Intn(9))
		value = fmt.Appendf(value, `"created":"2026-01-01T10:%02d:%02dZ"}`, random.Intn(60), random.Intn(60))
		return kmsg.Record{Key: fmt.Append(nil, "customer-", random.Intn(1e6)), Value: value}
	})
}

// oneRecord returns a batch with one order.
func oneRecord() []byte {
	return Batch{records: oneOrder}.encode()
}
