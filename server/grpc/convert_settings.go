package grpcserver

import (
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/vectord/vectord/api"
)

// Settings are converted by way of JSON. The generated messages carry the field names of Qdrant's
// JSON API, and vectord's own configurations use the same names. So encoding/json can write a
// message's settings as JSON and read them into a configuration, and the reverse. The table
// enums converts the enums. Oneofs have different forms in JSON and are converted by hand.

// values holds the members of a JSON object.
type values map[string]any

// settings returns the settings in a message as a JSON object, or nil if message is nil. The map
// "apart" has the members that encoding/json would write wrongly or not at all. A nil value removes
// a member.
func settings[M any](message *M, apart values) (json.RawMessage, error) {
	if message == nil {
		return nil, nil
	}
	raw, err := json.Marshal(message)
	if bad, ok := errors.AsType[*json.UnsupportedValueError](err); ok {
		return nil, api.Errorf(api.KindInvalid, "a setting is %s, expected a finite number", bad.Str)
	}
	if err == nil {
		raw, err = withNewer(raw, any(message).(proto.Message))
	}
	if err != nil {
		return nil, err
	}
	changes, m := values{}, any(message).(proto.Message).ProtoReflect()
	for field, enum := range enumFields(m) {
		if m.Has(field) || !field.HasPresence() {
			changes[string(field.Name())] = enum.nameOf(m.Get(field).Enum())
		}
	}
	maps.Copy(changes, apart)
	return object(raw, changes)
}

// enumFields yields the fields of a message whose enums are in the table enums.
func enumFields(m protoreflect.Message) iter.Seq2[protoreflect.FieldDescriptor, enumNames] {
	return func(yield func(protoreflect.FieldDescriptor, enumNames) bool) {
		fields := m.Descriptor().Fields()
		for i := range fields.Len() {
			field := fields.Get(i)
			if field.Enum() == nil {
				continue
			}
			if enum, ok := enums[field.Enum().Name()]; ok && !yield(field, enum) {
				return
			}
		}
	}
}

// withNewer adds the newer fields of a message to its JSON object.
func withNewer(raw json.RawMessage, m proto.Message) (json.RawMessage, error) {
	fields := extensionOf(m)
	if fields == nil {
		return raw, nil
	}
	if err := readNewer(m, fields); err != nil {
		return nil, err
	}
	encoded, err := json.Marshal(fields)
	if bad, ok := errors.AsType[*json.MarshalerError](err); ok {
		return nil, bad.Unwrap()
	}
	var members values
	if err == nil {
		err = json.Unmarshal(encoded, &members)
	}
	if err != nil {
		return nil, err
	}
	return object(raw, members)
}

// object returns the JSON object raw with the changes in apart: a value replaces the member with
// the same key, and nil removes it.
func object(raw json.RawMessage, apart values) (json.RawMessage, error) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(raw, &members); err != nil {
		return nil, err
	}
	for key, value := range apart {
		if value == nil {
			delete(members, key)
			continue
		}
		var err error
		if members[key], err = json.Marshal(value); err != nil {
			return nil, err
		}
	}
	return json.Marshal(members)
}

// merge copies settings into a configuration.
func merge(field string, raw json.RawMessage, err error, into any) error {
	if err != nil || raw == nil {
		return err
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return api.Errorf(api.KindInvalid, "%s: %v", field, err)
	}
	return nil
}

// told converts a configuration to a message. The values in apart have the same meaning as in
// settings.
func told[M any](config any, apart values) (*M, error) {
	raw, err := json.Marshal(config)
	if err == nil && len(apart) > 0 {
		raw, err = object(raw, apart)
	}
	message := new(M)
	if err == nil {
		err = fill(any(message).(proto.Message), raw)
	}
	if err != nil {
		return nil, fmt.Errorf("%T of %s: %w", message, raw, err)
	}
	return message, nil
}

// fill sets the fields of a message, including the newer ones, to the members of a JSON object.
func fill(m proto.Message, raw json.RawMessage) error {
	var members values
	if err := json.Unmarshal(raw, &members); err != nil {
		return err
	}
	numbers := values{}
	for field, enum := range enumFields(m.ProtoReflect()) {
		name, _ := members[string(field.Name())].(string)
		numbers[string(field.Name())] = enum.numberOf(name)
	}
	raw, err := object(raw, numbers)
	if err != nil {
		return err
	}
	fields := extensionOf(m)
	if err := json.Unmarshal(raw, m); err != nil || fields == nil {
		return err
	}
	if err := json.Unmarshal(raw, fields); err != nil {
		return err
	}
	return setNewer(m, fields)
}

// names maps JSON names to the values of an enum.
type names[E ~int32] map[string]E

func (n names[E]) of(value E) (name string, ok bool) {
	for name, v := range n {
		if v == value {
			return name, true
		}
	}
	return "", false
}

// given returns the JSON name of a value, or nil if it has none. A value without a name stands for
// the default.
func (n names[E]) given(value E) any {
	if name, ok := n.of(value); ok {
		return name
	}
	return nil
}

func (n names[E]) marshal(value E) ([]byte, error) {
	name, ok := n.of(value)
	if !ok {
		return nil, api.Errorf(api.KindInvalid, "a setting has the unknown value %v, expected one of %q",
			value, slices.Sorted(maps.Keys(n)))
	}
	return []byte(name), nil
}

func (n names[E]) unmarshal(name []byte, into *E) error {
	value, ok := n[string(name)]
	if !ok {
		return fmt.Errorf("%T has no value %q", value, name)
	}
	*into = value
	return nil
}

// enumNames is a names of any enum. Its methods return nil for a value without a name.
type enumNames interface {
	nameOf(protoreflect.EnumNumber) any
	numberOf(name string) any
}

func (n names[E]) nameOf(number protoreflect.EnumNumber) any { return n.given(E(number)) }

func (n names[E]) numberOf(name string) any {
	if value, ok := n[name]; ok {
		return int32(value)
	}
	return nil
}

// optional returns the value with a name, or nil if there is none.
func (n names[E]) optional(name string) *E {
	if value, ok := n[name]; ok {
		return &value
	}
	return nil
}

// enums has the enums that settings and told convert.
var enums = map[protoreflect.Name]enumNames{
	"Memory": residencies, "Datatype": datatypes, "CompressionRatio": compressions, "TokenizerType": tokenizers,
	"BinaryQuantizationEncoding": encodings, "TurboQuantBitSize": turboBits,
}

func memoryOf(m qdrant.Memory) api.Residency {
	name, _ := residencies.of(m)
	return api.Residency(name)
}

var (
	residencies = names[qdrant.Memory]{
		string(api.ResidencyCold):   qdrant.Memory_Cold,
		string(api.ResidencyCached): qdrant.Memory_Cached,
		string(api.ResidencyPinned): qdrant.Memory_Pinned,
	}
	turboBits = names[qdrant.TurboQuantBitSize]{
		"bits1":   qdrant.TurboQuantBitSize_Bits1,
		"bits1_5": qdrant.TurboQuantBitSize_Bits1_5,
		"bits2":   qdrant.TurboQuantBitSize_Bits2,
		"bits4":   qdrant.TurboQuantBitSize_Bits4,
		"bits8":   turboBits8,
	}
	distances = names[qdrant.Distance]{
		"Cosine":    qdrant.Distance_Cosine,
		"Euclid":    qdrant.Distance_Euclid,
		"Dot":       qdrant.Distance_Dot,
		"Manhattan": qdrant.Distance_Manhattan,
	}
	datatypes = names[qdrant.Datatype]{
		api.Float32: qdrant.Datatype_Float32,
		api.Float16: qdrant.Datatype_Float16,
		api.Uint8:   qdrant.Datatype_Uint8,
		api.Turbo4:  qdrant.Datatype_Turbo4,
		api.Turbo8:  datatypeTurbo8,
		api.Turbo16: datatypeTurbo16,
	}
	modifiers = names[qdrant.Modifier]{
		"none":          qdrant.Modifier_None,
		api.ModifierIDF: qdrant.Modifier_Idf,
	}
	compressions = names[qdrant.CompressionRatio]{
		"x4":  qdrant.CompressionRatio_x4,
		"x8":  qdrant.CompressionRatio_x8,
		"x16": qdrant.CompressionRatio_x16,
		"x32": qdrant.CompressionRatio_x32,
		"x64": qdrant.CompressionRatio_x64,
	}
	encodings = names[qdrant.BinaryQuantizationEncoding]{
		"one_bit":           qdrant.BinaryQuantizationEncoding_OneBit,
		"two_bits":          qdrant.BinaryQuantizationEncoding_TwoBits,
		"one_and_half_bits": qdrant.BinaryQuantizationEncoding_OneAndHalfBits,
	}
	queryEncodings = names[qdrant.BinaryQuantizationQueryEncoding_Setting]{
		"default":     qdrant.BinaryQuantizationQueryEncoding_Default,
		"binary":      qdrant.BinaryQuantizationQueryEncoding_Binary,
		"scalar4bits": qdrant.BinaryQuantizationQueryEncoding_Scalar4Bits,
		"scalar8bits": qdrant.BinaryQuantizationQueryEncoding_Scalar8Bits,
	}
	tokenizers = names[qdrant.TokenizerType]{
		"prefix":       qdrant.TokenizerType_Prefix,
		"whitespace":   qdrant.TokenizerType_Whitespace,
		"word":         qdrant.TokenizerType_Word,
		"multilingual": qdrant.TokenizerType_Multilingual,
		"code":         tokenizerCode,
	}
	fieldTypes = names[qdrant.FieldType]{
		string(api.FieldKeyword):  qdrant.FieldType_FieldTypeKeyword,
		string(api.FieldInteger):  qdrant.FieldType_FieldTypeInteger,
		string(api.FieldFloat):    qdrant.FieldType_FieldTypeFloat,
		string(api.FieldGeo):      qdrant.FieldType_FieldTypeGeo,
		string(api.FieldText):     qdrant.FieldType_FieldTypeText,
		string(api.FieldBool):     qdrant.FieldType_FieldTypeBool,
		string(api.FieldDatetime): qdrant.FieldType_FieldTypeDatetime,
		string(api.FieldUUID):     qdrant.FieldType_FieldTypeUuid,
	}
	schemaTypes = names[qdrant.PayloadSchemaType]{
		string(api.FieldKeyword):  qdrant.PayloadSchemaType_Keyword,
		string(api.FieldInteger):  qdrant.PayloadSchemaType_Integer,
		string(api.FieldFloat):    qdrant.PayloadSchemaType_Float,
		string(api.FieldGeo):      qdrant.PayloadSchemaType_Geo,
		string(api.FieldText):     qdrant.PayloadSchemaType_Text,
		string(api.FieldBool):     qdrant.PayloadSchemaType_Bool,
		string(api.FieldDatetime): qdrant.PayloadSchemaType_Datetime,
		string(api.FieldUUID):     qdrant.PayloadSchemaType_Uuid,
	}
)
