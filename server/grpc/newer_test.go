package grpcserver

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/test/oracle"
)

// extended sets the newer fields of m and returns m.
func extended[M proto.Message](t testing.TB, m M, fields extension) M {
	t.Helper()
	if err := setNewer(m, fields); err != nil {
		t.Fatal(err)
	}
	return m
}

// TestExtensions checks that each extension belongs to a message that lacks its fields.
func TestExtensions(t *testing.T) {
	for name, fields := range extensions {
		message, err := protoregistry.GlobalTypes.FindMessageByName(name)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		declared := protoadapt.MessageV2Of(fields).ProtoReflect().Descriptor().Fields()
		for i := range declared.Len() {
			if known := message.Descriptor().Fields().ByNumber(declared.Get(i).Number()); known != nil {
				t.Errorf("the package qdrant has %s: delete it from %T", known.FullName(), fields)
			}
		}
	}
}

func TestNewerFieldsRoundTrip(t *testing.T) {
	point := extended(t, &qdrant.ScoredPoint{}, &newerScoredPoint{Prefetch: []*prefetchMessage{
		{}, {Score: new(float32(0)), Prefetch: []*prefetchMessage{{Unscored: &emptypb.Empty{}}}}}})
	got, err := newer[newerScoredPoint](point)
	if err != nil || len(got.Prefetch) != 2 || got.Prefetch[0].Score != nil || got.Prefetch[1].Score == nil ||
		got.Prefetch[1].Prefetch[0].Unscored == nil {
		t.Errorf("%+v, %v", got, err)
	}
	if got, err := newer[newerQuery]((*qdrant.Query)(nil)); err != nil || got != (newerQuery{}) {
		t.Errorf("of no message: %+v, %v", got, err)
	}
	const hnsw = `{"indexing_effort":"xhigh","m":8}`
	message, err := told[qdrant.HnswConfigDiff](json.RawMessage(hnsw), nil)
	if err != nil {
		t.Fatal(err)
	}
	if raw, err := settings(message, nil); string(raw) != hnsw {
		t.Errorf("%s, %v", raw, err)
	}
	extended(t, message, &newerHnswConfigDiff{Effort: new(indexingEffort(9))})
	if _, err := settings(message, nil); api.KindOf(err) != api.KindInvalid {
		t.Errorf("an unknown effort: %v", err)
	}
}

func TestUnknownFieldsAreRefused(t *testing.T) {
	points := qdrant.NewPointsClient(serveAndDial(t, oracle.New(), Options{}))
	f := func(query *qdrant.Query, code codes.Code, text string) {
		t.Helper()
		_, err := points.Query(t.Context(), &qdrant.QueryPoints{CollectionName: "c", Prefetch: []*qdrant.PrefetchQuery{{Query: query}}})
		if status.Code(err) != code || !strings.Contains(err.Error(), text) {
			t.Errorf("%v, want %v with %q", err, code, text)
		}
	}
	formula := func(e *qdrant.Expression) *qdrant.Query {
		return qdrant.NewQueryFormula(&qdrant.Formula{Expression: e})
	}
	future := qdrant.NewExpressionConstant(1)
	future.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 99, protowire.VarintType), 1))
	f(formula(future), codes.Unimplemented, "Expression: field 99")
	f(formula(extended(t, &qdrant.Expression{}, &newerExpression{Max: &operandsMessage{Operands: []*qdrant.Expression{future}}})),
		codes.Unimplemented, "Expression: field 99")
	f(qdrant.NewQuerySample(7), codes.InvalidArgument, "sample: unknown value 7")
}

// TestVectorNamesAndNewerFilters creates and deletes vector names, and filters by prefix, substring
// and slice.
func TestVectorNamesAndNewerFilters(t *testing.T) {
	engine := oracle.New()
	conn := serveAndDial(t, engine, Options{})
	ctx := t.Context()
	if _, err := qdrant.NewCollectionsClient(conn).Create(ctx, &qdrant.CreateCollection{CollectionName: "c"}); err != nil {
		t.Fatalf("create a collection without vectors: %v", err)
	}
	points := qdrant.NewPointsClient(conn)
	dense := func(c *qdrant.DenseVectorCreationConfig) *qdrant.CreateVectorNameRequest {
		return &qdrant.CreateVectorNameRequest{VectorConfig: &qdrant.CreateVectorNameRequest_DenseConfig{DenseConfig: c}}
	}
	sparse := func(c *qdrant.SparseVectorCreationConfig) *qdrant.CreateVectorNameRequest {
		return &qdrant.CreateVectorNameRequest{VectorConfig: &qdrant.CreateVectorNameRequest_SparseConfig{SparseConfig: c}}
	}
	create := func(name string, m *qdrant.CreateVectorNameRequest, want codes.Code) {
		t.Helper()
		m.CollectionName, m.VectorName = "c", name
		if _, err := points.CreateVectorName(ctx, m); status.Code(err) != want {
			t.Errorf("create %q: %v", name, err)
		}
	}
	create("dense", dense(&qdrant.DenseVectorCreationConfig{Size: 2, Distance: qdrant.Distance_Dot}), codes.OK)
	create("rows", dense(&qdrant.DenseVectorCreationConfig{Size: 2, Distance: qdrant.Distance_Euclid,
		MultivectorConfig: &qdrant.MultiVectorConfig{}}), codes.OK)
	create("sparse", sparse(&qdrant.SparseVectorCreationConfig{Modifier: qdrant.Modifier_Idf.Enum()}), codes.OK)
	create("gone", sparse(&qdrant.SparseVectorCreationConfig{}), codes.OK)
	create("none", &qdrant.CreateVectorNameRequest{}, codes.InvalidArgument)
	if _, err := points.DeleteVectorName(ctx, &qdrant.DeleteVectorNameRequest{CollectionName: "c", VectorName: "gone"}); err != nil {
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
	match := &qdrant.Match{MatchValue: &qdrant.Match_Prefix{Prefix: "ap"}}
	if ids := find(&qdrant.Condition{ConditionOneOf: &qdrant.Condition_Field{Field: &qdrant.FieldCondition{Key: "t", Match: match}}}); !slices.Equal(ids, []uint64{0, 1}) {
		t.Errorf("by prefix: %v", ids)
	}
	match = extended(t, &qdrant.Match{}, &newerMatch{Substring: new("ri")})
	if ids := find(&qdrant.Condition{ConditionOneOf: &qdrant.Condition_Field{Field: &qdrant.FieldCondition{Key: "t", Match: match}}}); !slices.Equal(ids, []uint64{1}) {
		t.Errorf("by substring: %v", ids)
	}
	var sliced []uint64
	for index := range uint32(2) {
		condition := &qdrant.Condition{ConditionOneOf: &qdrant.Condition_Slice{Slice: &qdrant.SliceCondition{Total: 2, Index: index}}}
		sliced = append(sliced, find(condition)...)
	}
	slices.Sort(sliced)
	if !slices.Equal(sliced, []uint64{0, 1, 2}) {
		t.Errorf("in two slices: %v", sliced)
	}
}
