package grpcserver

import (
	"slices"
	"testing"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/vectord/vectord/internal/testutil/oracle"
)

// TestNewerClients uses features of clients that are newer than the package qdrant: creating and
// deleting vector names, and filters by prefix and slice.
func TestNewerClients(t *testing.T) {
	engine := oracle.New()
	conn := serveAndDial(t, engine, Options{})
	ctx := t.Context()
	if _, err := qdrant.NewCollectionsClient(conn).Create(ctx, &qdrant.CreateCollection{CollectionName: "c"}); err != nil {
		t.Fatalf("create a collection without vectors: %v", err)
	}
	call := func(method string, message protoreflect.Name, fill func(m protoreflect.Message, set func(m protoreflect.Message, field protoreflect.Name, value any))) error {
		m := dynamicpb.NewMessage(newer.ByName(message))
		set := func(m protoreflect.Message, field protoreflect.Name, value any) {
			m.Set(m.Descriptor().Fields().ByName(field), protoreflect.ValueOf(value))
		}
		set(m, "collection_name", "c")
		fill(m, set)
		return conn.Invoke(ctx, "/qdrant.Points/"+method, m, &qdrant.PointsOperationResponse{})
	}
	inner := func(m protoreflect.Message, field protoreflect.Name) protoreflect.Message {
		return m.Mutable(m.Descriptor().Fields().ByName(field)).Message()
	}
	type setter = func(m protoreflect.Message, field protoreflect.Name, value any)
	for name, fill := range map[string]func(m protoreflect.Message, set setter){
		"dense": func(m protoreflect.Message, set setter) {
			set(inner(m, "dense_config"), "size", uint64(2))
			set(inner(m, "dense_config"), "distance", qdrant.Distance_Dot.Number())
		},
		"rows": func(m protoreflect.Message, set setter) {
			set(inner(m, "dense_config"), "size", uint64(2))
			set(inner(m, "dense_config"), "distance", qdrant.Distance_Euclid.Number())
			inner(inner(m, "dense_config"), "multivector_config")
		},
		"sparse": func(m protoreflect.Message, set setter) {
			set(inner(m, "sparse_config"), "modifier", qdrant.Modifier_Idf.Number())
		},
		"gone": func(m protoreflect.Message, set setter) { inner(m, "sparse_config") },
	} {
		err := call("CreateVectorName", "CreateVectorNameRequest", func(m protoreflect.Message, set setter) {
			set(m, "vector_name", name)
			fill(m, set)
		})
		if err != nil {
			t.Errorf("create %q: %v", name, err)
		}
	}
	if err := call("CreateVectorName", "CreateVectorNameRequest", func(m protoreflect.Message, set setter) { set(m, "vector_name", "none") }); status.Code(err) != codes.InvalidArgument {
		t.Errorf("create a name of no kind: %v", err)
	}
	if err := call("DeleteVectorName", "DeleteVectorNameRequest", func(m protoreflect.Message, set setter) { set(m, "vector_name", "gone") }); err != nil {
		t.Error(err)
	}
	info, err := engine.CollectionInfo("c")
	if err != nil {
		t.Fatal(err)
	}
	if p := info.Config.Params; len(p.Vectors) != 2 || p.Vectors["dense"].Size != 2 || p.Vectors["rows"].Multi == nil ||
		len(p.SparseVectors) != 1 || p.SparseVectors["sparse"].Modifier != "idf" {
		t.Errorf("the collection has %+v and %+v", p.Vectors, p.SparseVectors)
	}

	points := qdrant.NewPointsClient(conn)
	upsert := &qdrant.UpsertPoints{CollectionName: "c"}
	for i, text := range []string{"apple", "apricot", "pear"} {
		upsert.Points = append(upsert.Points, &qdrant.PointStruct{Id: qdrant.NewIDNum(uint64(i)), Payload: qdrant.NewValueMap(map[string]any{"t": text}),
			Vectors: qdrant.NewVectorsMap(map[string]*qdrant.Vector{"dense": qdrant.NewVector(1, 2)})})
	}
	if _, err := points.Upsert(ctx, upsert); err != nil {
		t.Fatal(err)
	}
	find := func(condition *qdrant.Condition) (ids []uint64) {
		t.Helper()
		found, err := points.Scroll(ctx, &qdrant.ScrollPoints{CollectionName: "c",
			Filter: &qdrant.Filter{Must: []*qdrant.Condition{condition}}})
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range found.GetResult() {
			ids = append(ids, p.GetId().GetNum())
		}
		return ids
	}
	withField := func(m proto.Message, number protowire.Number, value []byte) {
		m.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), value))
	}
	match := &qdrant.Match{}
	withField(match, matchPrefixField, []byte("ap"))
	if ids := find(&qdrant.Condition{ConditionOneOf: &qdrant.Condition_Field{Field: &qdrant.FieldCondition{Key: "t", Match: match}}}); !slices.Equal(ids, []uint64{0, 1}) {
		t.Errorf("by prefix: %v", ids)
	}
	match = &qdrant.Match{}
	withField(match, matchSubstringField, []byte("ri"))
	if ids := find(&qdrant.Condition{ConditionOneOf: &qdrant.Condition_Field{Field: &qdrant.FieldCondition{Key: "t", Match: match}}}); !slices.Equal(ids, []uint64{1}) {
		t.Errorf("by substring: %v", ids)
	}
	var sliced []uint64
	for index := range uint64(2) {
		b := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), 2)
		b = protowire.AppendVarint(protowire.AppendTag(b, 2, protowire.VarintType), index)
		condition := &qdrant.Condition{}
		withField(condition, conditionSliceField, b)
		sliced = append(sliced, find(condition)...)
	}
	slices.Sort(sliced)
	if !slices.Equal(sliced, []uint64{0, 1, 2}) {
		t.Errorf("in two slices: %v", sliced)
	}
}
