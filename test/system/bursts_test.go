package system

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

// qdrantServer is a server with the collection "c", as Qdrant's clients see it over gRPC.
type qdrantServer struct {
	qdrant.PointsClient
	t           *testing.T
	collections qdrant.CollectionsClient
}

func startForQdrant(t *testing.T, c *qdrant.CreateCollection) qdrantServer {
	d := testserver.Start(t, daemon.Config{})
	conn, err := grpc.NewClient(d.Address("grpc"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })

	s := qdrantServer{qdrant.NewPointsClient(conn), t, qdrant.NewCollectionsClient(conn)}
	c.CollectionName = "c"
	if _, err := s.collections.Create(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	return s
}

func vectorsOfSize(size uint64) *qdrant.VectorsConfig {
	return qdrant.NewVectorsConfig(&qdrant.VectorParams{Size: size, Distance: qdrant.Distance_Euclid})
}

// add stores points in one message. Each file has two of them.
func (s qdrantServer) add(count, size, textBytes int) {
	s.t.Helper()
	points := make([]*qdrant.PointStruct, count)
	for i := range points {
		vector := make([]float32, size)
		vector[0] = float32(i)
		points[i] = &qdrant.PointStruct{Id: qdrant.NewIDNum(uint64(i)), Vectors: qdrant.NewVectorsDense(vector),
			Payload: qdrant.NewValueMap(map[string]any{"file": fmt.Sprint(i / 2), "text": strings.Repeat("x", textBytes)})}
	}

	if _, err := s.Upsert(s.t.Context(), &qdrant.UpsertPoints{CollectionName: "c", Points: points}); err != nil {
		s.t.Fatal(err)
	}
}

// has fails unless so many points match a filter.
func (s qdrantServer) has(filter *qdrant.Filter, want uint64) {
	s.t.Helper()
	response, err := s.Count(s.t.Context(), &qdrant.CountPoints{CollectionName: "c", Filter: filter, Timeout: patient})
	if got := response.GetResult().GetCount(); got != want || err != nil {
		s.t.Errorf("%d points match (%v), want %d", got, err, want)
	}
}

// patient is the timeout of requests that wait for many others, in seconds.
var patient = new(uint64(testutil.Timeout.Seconds()))

// allItemsAtOnce counts and deletes the points of many files, with one request for each, as n8n
// does. The field has no payload index.
func allItemsAtOnce(t *testing.T, items, points int) {
	s := startForQdrant(t, &qdrant.CreateCollection{VectorsConfig: vectorsOfSize(4)})
	s.add(points, 4, 10)

	burst := func(send func(file *qdrant.Filter)) {
		var requests sync.WaitGroup
		for i := range items {
			requests.Go(func() { send(&qdrant.Filter{Must: []*qdrant.Condition{qdrant.NewMatch("file", fmt.Sprint(i))}}) })
		}
		requests.Wait()
	}
	burst(func(file *qdrant.Filter) { s.has(file, 2) })
	burst(func(file *qdrant.Filter) {
		_, err := s.Delete(t.Context(), &qdrant.DeletePoints{CollectionName: "c", Wait: new(true), Timeout: patient,
			Points: qdrant.NewPointsSelectorFilter(file)})
		if err != nil {
			t.Error(err)
		}
	})
	s.has(nil, uint64(points-2*items))
}

func TestAllItemsAtOnce(t *testing.T) {
	t.Parallel()
	allItemsAtOnce(t, 300, 2500)
}

func TestLongAllItemsAtOnce(t *testing.T) {
	testutil.Long(t)
	allItemsAtOnce(t, 3000, 20_000)
}

// TestLongOneMessageForAllDocuments sends 100 MiB in one message, as Spring AI does.
func TestLongOneMessageForAllDocuments(t *testing.T) {
	testutil.Long(t)
	const documents = 15_000
	s := startForQdrant(t, &qdrant.CreateCollection{VectorsConfig: vectorsOfSize(1536),
		HnswConfig: &qdrant.HnswConfigDiff{M: new(uint64(0))}})

	s.add(documents, 1536, 1000)
	s.has(nil, documents)
}

// TestSettingsBeyondTheGraph uses values that Qdrant takes, and that no graph of vectord has.
func TestSettingsBeyondTheGraph(t *testing.T) {
	t.Parallel()
	s := startForQdrant(t, &qdrant.CreateCollection{VectorsConfig: vectorsOfSize(4),
		HnswConfig:       &qdrant.HnswConfigDiff{M: new(uint64(200)), EfConstruct: new(uint64(10_000))},
		OptimizersConfig: &qdrant.OptimizersConfigDiff{IndexingThreshold: new(uint64(1))}})
	s.add(100, 4, 10)

	var info *qdrant.CollectionInfo
	testutil.Eventually(t, "the graph", func() bool {
		response, _ := s.collections.Get(t.Context(), &qdrant.GetCollectionInfoRequest{CollectionName: "c"})
		info = response.GetResult()
		return info.GetIndexedVectorsCount() == 100
	})
	for _, want := range []string{"m 200 is served by a graph with m 64", "ef_construct 10000 is served by 4096"} {
		if got := fmt.Sprint(info.GetWarnings()); !strings.Contains(got, want) {
			t.Errorf("the warnings are %s, want %q", got, want)
		}
	}

	for _, params := range []*qdrant.SearchParams{
		{HnswEf: new(uint64(1 << 62))},
		{Quantization: &qdrant.QuantizationSearchParams{Oversampling: new(1e300)}},
	} {
		response, err := s.Query(t.Context(), &qdrant.QueryPoints{CollectionName: "c", Params: params,
			Query: qdrant.NewQuery(7, 0, 0, 0), Limit: new(uint64(1))})
		if hits := response.GetResult(); len(hits) != 1 || hits[0].GetId().GetNum() != 7 {
			t.Errorf("with %v: %v (%v), want the point 7", params, hits, err)
		}
	}
}
