package grpcserver

import (
	"reflect"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/apilevel"
)

// Qdrant's API level is ahead of the package qdrant. A message of that package keeps the fields
// that it does not know as raw bytes. The file newer_fields.go declares these fields, in one struct
// for each message. This file converts between the structs and the raw bytes.

// extension is a struct with the newer fields of a message.
type extension = protoadapt.MessageV1

// tagged makes a struct an extension. Package protobuf derives the encoding from the struct's tags.
type tagged struct{}

// Reset implements extension. It does nothing, because this package only decodes into new structs.
func (tagged) Reset() {}

// String implements extension.
func (tagged) String() string { return "newer fields" }

// ProtoMessage implements extension.
func (tagged) ProtoMessage() {}

// newer returns the newer fields of m, which may be nil. It allocates only if m has such fields.
func newer[E any, P interface {
	*E
	extension
}](m proto.Message) (E, error) {
	if len(m.ProtoReflect().GetUnknown()) == 0 {
		return *new(E), nil
	}
	var fields E
	err := readNewer(m, P(&fields))
	return fields, err
}

func readNewer(m proto.Message, into extension) error {
	if err := proto.Unmarshal(m.ProtoReflect().GetUnknown(), protoadapt.MessageV2Of(into)); err != nil {
		return api.Errorf(api.KindInvalid, "%s: %v", m.ProtoReflect().Descriptor().Name(), err)
	}
	return nil
}

// setNewer replaces the newer fields of m.
func setNewer(m proto.Message, fields extension) error {
	encoded, err := proto.Marshal(protoadapt.MessageV2Of(fields))
	m.ProtoReflect().SetUnknown(encoded)
	return err
}

// extensionOf returns an empty struct for the newer fields of m, or nil if m cannot have any.
func extensionOf(m proto.Message) extension {
	example, ok := extensions[m.ProtoReflect().Descriptor().FullName()]
	if !ok {
		return nil
	}
	return reflect.New(reflect.TypeOf(example).Elem()).Interface().(extension)
}

// fieldOf describes a field of a message, including the newer fields. It returns nil if the number
// is unknown.
func fieldOf(message protoreflect.MessageDescriptor, number protowire.Number) protoreflect.FieldDescriptor {
	if field := message.Fields().ByNumber(number); field != nil {
		return field
	}
	if fields, ok := extensions[message.FullName()]; ok {
		return protoadapt.MessageV2Of(fields).ProtoReflect().Descriptor().Fields().ByNumber(number)
	}
	return nil
}

// checkKnown refuses an encoded message with an unknown field or enum value, at any depth. Protobuf
// would skip these, and the client would not learn that its setting has no effect.
func checkKnown(b []byte, message protoreflect.MessageDescriptor, depth int) error {
	if depth > protowire.DefaultRecursionLimit {
		return api.Errorf(api.KindInvalid, "the message is nested deeper than %d", protowire.DefaultRecursionLimit)
	}
	if name := message.FullName(); name == "qdrant.Value" || name == "qdrant.PointId" {
		return nil // most messages of a large request, and their forms do not change
	}
	for number, value := range encodedFields(b) {
		switch field := fieldOf(message, number); {
		case field == nil:
			return api.Errorf(api.KindUnsupported, "%s: field %d is not part of API level %s",
				message.Name(), number, apilevel.Newest)
		case field.Kind() == protoreflect.MessageKind:
			if err := checkKnown(value, field.Message(), depth+1); err != nil {
				return err
			}
		case field.Kind() == protoreflect.EnumKind:
			if n, _ := protowire.ConsumeVarint(value); !knownValue(field.Enum(), protoreflect.EnumNumber(n)) {
				return api.Errorf(api.KindInvalid, "%s: unknown value %d", field.Name(), int32(n))
			}
		}
	}
	return nil
}

func knownValue(enum protoreflect.EnumDescriptor, n protoreflect.EnumNumber) bool {
	return enum.Values().ByNumber(n) != nil || n >= 0 && n <= lastValues[enum.FullName()]
}
