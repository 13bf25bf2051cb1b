// Package standin has a fake server for the tests of programs that load and search points.
package standin

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/wire"
)

// Server is a fake server that keeps the points of one collection in a map. It searches exactly by
// Euclidean distance. Unless a search asks for exact results, it leaves out the nearest point, so
// that recall is below 1.
type Server struct {
	Mu      sync.Mutex // guards the fields below
	Dim     int        // 0: the collection does not exist
	Points  map[api.PointID][]float32
	Upserts int
	Deletes int
	Refuse  func(upsert int) int // returns the status to refuse the n-th upsert with, or 0 to accept it; may be nil
	Block   func()               // called before each search, without the lock; may be nil
}

// New starts a server that ends with the test.
func New(t *testing.T) (*Server, *httptest.Server) {
	s := &Server{Points: make(map[api.PointID][]float32)}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	return s, server
}

// UpsertedPoints returns the points of an upsert, which may be JSON or a message of the TCP
// protocol.
func UpsertedPoints(r *http.Request, body []byte) ([]api.Point, error) {
	if r.Header.Get("Content-Type") == wire.UpsertType {
		var m wire.Upsert
		if _, err := m.UnmarshalMsg(body); err != nil {
			return nil, err
		}
		op, err := m.Operation()
		return op.Points, err
	}
	var upsert struct {
		Points []struct {
			ID     api.PointID
			Vector []float32
		}
	}
	err := json.Unmarshal(body, &upsert)
	var points []api.Point
	for _, p := range upsert.Points {
		points = append(points, api.Point{ID: p.ID, Vectors: api.Unnamed(p.Vector)})
	}
	return points, err
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	if s.Block != nil && strings.HasSuffix(r.URL.Path, "/query") {
		s.Block()
	}
	s.Mu.Lock()
	defer s.Mu.Unlock()
	refuse := func(status int, text string) {
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"status":{"error":%q}}`, text)
	}
	switch path := strings.TrimPrefix(r.URL.Path, "/collections/c"); {
	case r.Method == "PUT" && path == "":
		var create struct{ Vectors api.VectorParams }
		_ = json.Unmarshal(body, &create)
		s.Dim = create.Vectors.Size
		_, _ = io.WriteString(w, `{"result":true}`)
	case s.Dim == 0:
		refuse(404, "Not found: Collection `c` doesn't exist!")
	case r.Method == "GET":
		fmt.Fprintf(w, `{"result":{"points_count":%d,"config":{"params":{"vectors":{"size":%d,"distance":"Euclid"}}}}}`, len(s.Points), s.Dim)
	case path == "/points":
		s.Upserts++
		if s.Refuse != nil {
			if status := s.Refuse(s.Upserts); status != 0 {
				refuse(status, "refused")
				return
			}
		}
		points, err := UpsertedPoints(r, body)
		if err != nil {
			refuse(400, err.Error())
			return
		}
		for _, p := range points {
			s.Points[p.ID] = p.Vectors.Unnamed()
		}
		_, _ = io.WriteString(w, `{"result":{"operation_id":1}}`)
	case path == "/points/delete":
		var remove struct{ Points []api.PointID }
		_ = json.Unmarshal(body, &remove)
		for _, id := range remove.Points {
			delete(s.Points, id)
		}
		s.Deletes++
		_, _ = io.WriteString(w, `{"result":{"operation_id":1}}`)
	case path == "/points/query":
		var q struct {
			Query  []float32
			Limit  int
			Params struct{ Exact bool }
		}
		_ = json.Unmarshal(body, &q)
		type hit struct {
			ID    api.PointID `json:"id"`
			Score float32     `json:"score"`
		}
		var hits []hit
		for id, v := range s.Points {
			var sum float32
			for i := range v {
				sum += (v[i] - q.Query[i]) * (v[i] - q.Query[i])
			}
			hits = append(hits, hit{id, sum})
		}
		slices.SortFunc(hits, func(a, b hit) int {
			if a.Score != b.Score {
				return int(a.Score*1000) - int(b.Score*1000)
			}
			return a.ID.Compare(b.ID)
		})
		if !q.Params.Exact {
			hits = hits[1:]
		}
		result, _ := json.Marshal(map[string]any{"result": map[string]any{"points": hits[:min(q.Limit, len(hits))]}})
		_, _ = w.Write(result)
	default:
		refuse(404, "no such route "+r.Method+" "+r.URL.Path)
	}
}

// NewClient returns a client that retries once.
func NewClient(t *testing.T, url string) *client.Client {
	t.Helper()
	c, err := client.New(url, client.Options{Attempts: 2})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// Rows is a data set with N vectors. Vector i is (i, 1).
type Rows struct {
	N    int
	next int
}

// Next implements table.Reader.
func (r *Rows) Next() (api.Point, error) {
	if r.next == r.N {
		return api.Point{}, io.EOF
	}
	i := r.next
	r.next++
	return api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Unnamed([]float32{float32(i), 1})}, nil
}
