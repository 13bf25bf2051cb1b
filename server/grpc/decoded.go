package grpcserver

import (
	"bytes"
	"iter"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/vectord/vectord/internal/quota"
)

// The sizes of the compiled parts of a request.
const (
	elementBytes = 160 // an element of a set
	segmentBytes = 80  // a segment of a payload path
	wordBytes    = 96  // each byte of a text that a filter splits into words
)

// decodedBytes estimates the memory of a decoded message, together with the request to which the
// server converts it. It returns 0 for a small message. See package quota.
func decodedBytes(b []byte, message protoreflect.MessageDescriptor) int {
	if len(b) <= quota.SmallBodyBytes {
		return 0
	}
	return len(b) + len(b)/4 + messageBytes(b, message, 0)
}

func messageBytes(b []byte, message protoreflect.MessageDescriptor, depth int) int {
	total := structBytes(message)
	if depth > protowire.DefaultRecursionLimit {
		return total
	}
	for number, value := range encodedFields(b) {
		field := message.Fields().ByNumber(number)
		if field == nil { // a newer field, whose bytes the message keeps
			field = fieldOf(message, number)
			total += len(value)
		}
		switch {
		case field == nil:
		case field.Kind() == protoreflect.MessageKind:
			total += messageBytes(value, field.Message(), depth+1)
		case field.Kind() == protoreflect.StringKind:
			total += textBytes(value, field, message)
		case field.Kind() == protoreflect.FloatKind: // a write may copy them; see copyVectors
			total += len(value)
		case field.IsList():
			each := elementBytes
			if field.Kind() == protoreflect.Uint32Kind { // the indices of a sparse vector
				each = 12
			}
			for _, c := range value {
				if c < 0x80 { // the last byte of a number
					total += each
				}
			}
		}
	}
	return total
}

// encodedFields yields the numbers and values of the fields in an encoded message. It removes the
// length from a length-delimited value, and stops at malformed bytes.
func encodedFields(b []byte) iter.Seq2[protowire.Number, []byte] {
	return func(yield func(protowire.Number, []byte) bool) {
		for len(b) > 0 {
			number, kind, n := protowire.ConsumeTag(b)
			if n < 0 {
				return
			}
			size := protowire.ConsumeFieldValue(number, kind, b[n:])
			if size < 0 {
				return
			}
			value := b[n : n+size]
			b = b[n+size:]
			if kind == protowire.BytesType {
				value, _ = protowire.ConsumeBytes(value)
			}
			if !yield(number, value) {
				return
			}
		}
	}
}

// structBytes returns the bytes of a message, not counting the contents of its fields.
func structBytes(message protoreflect.MessageDescriptor) int {
	switch message.Name() {
	case "Value":
		return 80
	case "PointId", "Vector":
		return 128
	case "Struct": // even the smallest map has room for eight entries
		return 320
	case "Condition", "FieldCondition", "Match", "Expression", "VectorInput":
		return 384
	}
	switch {
	case message.IsMapEntry():
		return 64
	case message.Fields().Len() >= 8: // such as a query
		return 2560
	}
	return 192
}

// textBytes returns the bytes of what the server makes from a string.
func textBytes(s []byte, field protoreflect.FieldDescriptor, message protoreflect.MessageDescriptor) int {
	switch message.Name() {
	case "Value", "Document":
		return len(s)
	case "Match":
		if field.Name() != "keyword" {
			return wordBytes * len(s)
		}
	}
	total := segmentBytes * (bytes.Count(s, []byte{'.'}) + bytes.Count(s, []byte{'['}))
	if field.IsList() {
		total += elementBytes
	}
	return total
}
