package grpcserver

import (
	"context"
	"fmt"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/vectord/vectord/api"
)

// This file handles fields and methods that clients already use, but that the newest release of the
// package qdrant does not define yet. The messages of that package keep unknown fields as raw
// bytes, which this file decodes. For the unknown methods, this file defines the messages itself.

// Field numbers in Match and Condition.
const (
	matchPrefixField    = 11
	matchSubstringField = 12
	conditionSliceField = 8
)

// unknownField returns the last value of a length-delimited field that the message does not know.
func unknownField(m proto.Message, number protowire.Number) (value []byte, ok bool) {
	for b := []byte(m.ProtoReflect().GetUnknown()); len(b) > 0; {
		n, kind, size := protowire.ConsumeTag(b)
		if size < 0 {
			return nil, false
		}
		b = b[size:]
		if n == number && kind == protowire.BytesType {
			value, size = protowire.ConsumeBytes(b)
			ok = size >= 0
		} else {
			size = protowire.ConsumeFieldValue(n, kind, b)
		}
		if size < 0 {
			return nil, false
		}
		b = b[size:]
	}
	return value, ok
}

// sliceOf decodes a SliceCondition.
func sliceOf(b []byte) (*api.Slice, error) {
	m := dynamicpb.NewMessage(newer.ByName("SliceCondition"))
	if err := proto.Unmarshal(b, m); err != nil {
		return nil, api.Errorf(api.KindInvalid, "filter.slice: %v", err)
	}
	return &api.Slice{Total: uint32(valueOf(m, "total").Uint()), Index: uint32(valueOf(m, "index").Uint())}, nil
}

func valueOf(m protoreflect.Message, field protoreflect.Name) protoreflect.Value {
	return m.Get(m.Descriptor().Fields().ByName(field))
}

// newer contains the descriptions of the new messages.
var newer = func() protoreflect.MessageDescriptors {
	fileOf := func(d protoreflect.Descriptor) string { return d.ParentFile().Path() }
	file := &descriptorpb.FileDescriptorProto{
		Name: proto.String("vectord_newer.proto"), Package: proto.String("qdrant"), Syntax: proto.String("proto2"),
		Dependency: []string{fileOf(qdrant.Distance_Cosine.Descriptor())},
	}
	// The type of a field is a scalar type, the name of a message, or the name of an enum in
	// brackets.
	message := func(name string, fields ...string) {
		m := &descriptorpb.DescriptorProto{Name: &name}
		for i := 0; i < len(fields); i += 3 {
			var number int32
			if _, err := fmt.Sscan(fields[i], &number); err != nil {
				panic(err)
			}
			f := &descriptorpb.FieldDescriptorProto{Number: &number, Name: &fields[i+1],
				Label: descriptorpb.FieldDescriptorProto_LABEL_OPTIONAL.Enum()}
			switch kind := fields[i+2]; {
			case kind == "string":
				f.Type = descriptorpb.FieldDescriptorProto_TYPE_STRING.Enum()
			case kind == "bool":
				f.Type = descriptorpb.FieldDescriptorProto_TYPE_BOOL.Enum()
			case kind == "uint64":
				f.Type = descriptorpb.FieldDescriptorProto_TYPE_UINT64.Enum()
			case kind == "uint32":
				f.Type = descriptorpb.FieldDescriptorProto_TYPE_UINT32.Enum()
			case kind[0] == '[':
				f.Type, f.TypeName = descriptorpb.FieldDescriptorProto_TYPE_ENUM.Enum(),
					proto.String(".qdrant."+kind[1:len(kind)-1])
			default:
				f.Type, f.TypeName = descriptorpb.FieldDescriptorProto_TYPE_MESSAGE.Enum(), proto.String(".qdrant."+kind)
			}
			m.Field = append(m.Field, f)
		}
		file.MessageType = append(file.MessageType, m)
	}
	message("SliceCondition", "1", "total", "uint32", "2", "index", "uint32")
	message("DenseVectorCreationConfig", "1", "size", "uint64", "2", "distance", "[Distance]",
		"3", "multivector_config", "MultiVectorConfig", "4", "datatype", "[Datatype]")
	message("SparseVectorCreationConfig", "1", "modifier", "[Modifier]", "2", "datatype", "[Datatype]")
	message("CreateVectorNameRequest", "1", "collection_name", "string", "2", "wait", "bool", "3", "vector_name", "string",
		"4", "dense_config", "DenseVectorCreationConfig", "5", "sparse_config", "SparseVectorCreationConfig", "6", "timeout", "uint64")
	message("DeleteVectorNameRequest", "1", "collection_name", "string", "2", "wait", "bool",
		"3", "vector_name", "string", "4", "timeout", "uint64")
	described, err := protodesc.NewFile(file, protoregistry.GlobalFiles)
	if err != nil {
		panic(err) // a description above is wrong, or its types have changed in the package qdrant
	}
	return described.Messages()
}()

// newerRequest is one of the messages in the variable newer. It names a collection.
type newerRequest struct{ *dynamicpb.Message }

// GetCollectionName returns the name of the collection.
func (r newerRequest) GetCollectionName() string { return valueOf(r, "collection_name").String() }

// newerMethod is a method of a service that the package qdrant does not know.
type newerMethod struct {
	name   string
	handle func(ctx context.Context, receive func(any) error) (any, error)
}

// newerMethods returns the methods of the service Points that the package qdrant does not define.
func (s *Server) newerMethods() []newerMethod {
	return []newerMethod{
		{"CreateVectorName", s.handleNewer("CreateVectorNameRequest", s.createVectorName)},
		{"DeleteVectorName", s.handleNewer("DeleteVectorNameRequest", s.deleteVectorName)},
	}
}

// handleNewer returns the handler of a method that creates or deletes a vector name.
func (s *Server) handleNewer(request protoreflect.Name, do func(ctx context.Context, r newerRequest) (api.UpdateResult, error)) func(context.Context, func(any) error) (any, error) {
	return func(ctx context.Context, receive func(any) error) (any, error) {
		r := newerRequest{dynamicpb.NewMessage(newer.ByName(request))}
		if err := receive(r); err != nil {
			return nil, err
		}
		if err := api.CheckVectorName(valueOf(r, "vector_name").String()); err != nil {
			return nil, err
		}
		result, err := do(ctx, r)
		return &qdrant.PointsOperationResponse{Result: updateResult(result, valueOf(r, "wait").Bool())}, err
	}
}

func (s *Server) createVectorName(ctx context.Context, r newerRequest) (api.UpdateResult, error) {
	var v api.NewVectors
	has := func(field protoreflect.Name) bool { return r.Has(r.Descriptor().Fields().ByName(field)) }
	switch {
	case has("dense_config"):
		dense := valueOf(r, "dense_config").Message()
		params := &qdrant.VectorParams{Size: valueOf(dense, "size").Uint(),
			Distance: qdrant.Distance(valueOf(dense, "distance").Enum())}
		if multi := dense.Descriptor().Fields().ByName("multivector_config"); dense.Has(multi) {
			params.MultivectorConfig = &qdrant.MultiVectorConfig{}
		}
		if datatype := qdrant.Datatype(valueOf(dense, "datatype").Enum()); datatype != qdrant.Datatype_Default {
			params.Datatype = &datatype
		}
		all, err := vectorsParamsOf(&qdrant.VectorsConfig{Config: &qdrant.VectorsConfig_Params{Params: params}})
		if err != nil {
			return api.UpdateResult{}, err
		}
		v.Dense = new(all[""])
	case has("sparse_config"):
		sparse := valueOf(r, "sparse_config").Message()
		v.Sparse = &api.SparseParams{}
		if name, ok := modifiers.of(qdrant.Modifier(valueOf(sparse, "modifier").Enum())); ok {
			v.Sparse.Modifier = name
		}
	default:
		return api.UpdateResult{}, missing("dense_config")
	}
	return s.engine.CreateVectorName(ctx, callOf(ctx).collection, valueOf(r, "vector_name").String(), v)
}

func (s *Server) deleteVectorName(ctx context.Context, r newerRequest) (api.UpdateResult, error) {
	return s.engine.DeleteVectorName(ctx, callOf(ctx).collection, valueOf(r, "vector_name").String())
}
