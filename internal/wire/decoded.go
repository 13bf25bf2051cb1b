package wire

import (
	"github.com/tinylib/msgp/msgp"

	"github.com/vectord/vectord/internal/quota"
)

// DecodedBytes estimates the memory that a body takes when it is decoded. The body is JSON or an
// Upsert.
func DecodedBytes(body []byte) int {
	if msgp.NextType(body) == msgp.MapType { // no JSON begins with such a byte
		return upsertBytes(body)
	}
	return quota.DecodedBytes(body)
}

// upsertBytes counts each entry of a map as a named vector, and each element of an array as a
// component.
func upsertBytes(b []byte) int { return messageBytes(b, 1, 4) }

// TaskBytes estimates the memory that a Submit or a CallBatch takes until it is applied. Its
// payloads and results are copied into a command, into the log and into rows. An element of an
// array may be a string.
func TaskBytes(b []byte) int { return messageBytes(b, 4, 16) }

func messageBytes(b []byte, copies, elementBytes int) int {
	const entryBytes = 192
	if len(b) <= quota.SmallBodyBytes {
		return 0
	}
	total := copies * len(b)
	for err := error(nil); len(b) > 0 && err == nil; {
		var n uint32
		switch msgp.NextType(b) {
		case msgp.MapType:
			n, b, err = msgp.ReadMapHeaderBytes(b)
			total += entryBytes * min(int(n), len(b))
		case msgp.ArrayType:
			n, b, err = msgp.ReadArrayHeaderBytes(b)
			total += elementBytes * min(int(n), len(b))
		default:
			b, err = msgp.Skip(b)
		}
	}
	return total
}
