package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/index"
)

const (
	// weaviateBatch is the number of objects in a request of the import, and weaviateImporters the
	// number of simultaneous requests. Both are the defaults of bench ingest.
	weaviateBatch     = 256
	weaviateImporters = 4

	// weaviateTimeout is the timeout for a request that is not measured.
	weaviateTimeout = 5 * time.Minute
)

// weaviateClass matches the class names that Weaviate accepts.
var weaviateClass = regexp.MustCompile(`^[A-Z][_0-9A-Za-z]*$`)

// weaviateDistances are the names of the distances in Weaviate.
var weaviateDistances = map[api.Distance]string{
	api.Cosine:    "cosine",
	api.Euclid:    "l2-squared",
	api.Dot:       "dot",
	api.Manhattan: "manhattan",
}

// Weaviate measures the searches of a running Weaviate server over HTTP, for a comparison with
// vectord. It sends the same queries as bench.Serve, but in the format of Weaviate, and measures
// them in the same way.
type Weaviate struct {
	URL    string
	APIKey string

	// Class is the class with the vectors. If it does not exist, it is created and filled with
	// Base. If it exists, it must have the same number of objects and the same parameters, except
	// for ef, which is changed.
	Class string

	Base, Queries *table.Vectors // for Cosine, they are normalised in place
	Truth         [][]int32      // rows of the nearest neighbors of each query; if nil, Run computes them
	Metric        api.Distance
	K             int
	M             int // maxConnections: maximum number of links of a node; on the lowest layer it is twice as high
	EfConstruct   int
	Ef            int
	Concurrency   []int // numbers of connections; each is measured separately
	Duration      time.Duration
}

func (w *Weaviate) validate() error {
	serve := bench.Serve{K: w.K, Ef: w.Ef, Concurrency: w.Concurrency, Duration: w.Duration}
	if err := serve.Validate(); err != nil {
		return err
	}
	switch {
	case !weaviateClass.MatchString(w.Class):
		return fmt.Errorf("class: %q invalid, must be letters, digits and underscores, a capital first", w.Class)
	case !w.Metric.Valid():
		return errors.New("metric: not given")
	case w.Base.Dim != w.Queries.Dim:
		return fmt.Errorf("the queries have %d components, the base vectors %d", w.Queries.Dim, w.Base.Dim)
	case w.Ef < w.K:
		return fmt.Errorf("ef: %d invalid, must be at least k = %d", w.Ef, w.K)
	case w.K > w.Base.Len():
		return fmt.Errorf("k: %d invalid, there are %d base vectors", w.K, w.Base.Len())
	case w.M < 1 || w.EfConstruct < 1:
		return fmt.Errorf("m and ef-construction: %d and %d invalid, must be positive", w.M, w.EfConstruct)
	}
	return nil
}

// Run runs the benchmark. If the class does not exist, it first imports the vectors. Then it sends
// each query once to measure the recall, and finally measures the speed. A point that was found
// counts as correct if it is at most as far from the query as the k-th true neighbor. progress is
// called with each step. If ctx ends, Run returns its error.
func (w *Weaviate) Run(ctx context.Context, progress func(step string)) (bench.ServeReport, error) {
	if err := w.validate(); err != nil {
		return bench.ServeReport{}, err
	}
	if w.Metric == api.Cosine {
		w.Base.Normalize()
		w.Queries.Normalize()
	}
	truth := w.Truth
	if truth == nil {
		progress(fmt.Sprintf("finding the true neighbors of %d queries among %d vectors", w.Queries.Len(), w.Base.Len()))
		var err error
		if truth, err = bench.Truth(ctx, w.Metric, w.Base, w.Queries, w.K); err != nil {
			return bench.ServeReport{}, err
		}
	}
	if err := bench.CheckTruth(truth, w.Queries.Len(), w.K, w.Base.Len()); err != nil {
		return bench.ServeReport{}, err
	}
	if err := w.ready(ctx, progress); err != nil {
		return bench.ServeReport{}, err
	}

	report := bench.ServeReport{URL: w.URL, Collection: w.Class, K: w.K, Ef: w.Ef}
	requests, err := w.prepare()
	if err != nil {
		return report, err
	}
	progress("measuring the recall")
	if report.Recall, err = w.recall(ctx, truth); err != nil {
		return report, err
	}
	for _, n := range w.Concurrency {
		progress(fmt.Sprintf("%d connections for %v", n, w.Duration))
		row, err := requests.Measure(ctx, w.Duration, 0, n)
		if err != nil {
			return report, err
		}
		report.Rows = append(report.Rows, row)
	}
	return report, nil
}

// ready makes sure that the class exists with all vectors and the right parameters.
func (w *Weaviate) ready(ctx context.Context, progress func(step string)) error {
	path := "/v1/schema/" + w.Class
	found, status, err := w.ask(ctx, http.MethodGet, path, nil)
	switch {
	case status == http.StatusNotFound:
		create := fmt.Sprintf(`{"class":%q,"vectorizer":"none","vectorIndexType":"hnsw",`+
			`"vectorIndexConfig":{"distance":%q,"maxConnections":%d,"efConstruction":%d,"ef":%d}}`,
			w.Class, weaviateDistances[w.Metric], w.M, w.EfConstruct, w.Ef)
		if _, _, err := w.ask(ctx, http.MethodPost, "/v1/schema", []byte(create)); err != nil {
			return err
		}
		return w.fill(ctx, progress)
	case err != nil:
		return err
	}
	if err := w.checkParameters(found); err != nil {
		return err
	}
	if err := w.checkCount(ctx); err != nil {
		return err
	}
	changed, err := withEf(found, w.Ef)
	if err != nil {
		return err
	}
	_, _, err = w.ask(ctx, http.MethodPut, path, changed)
	return err
}

// checkParameters returns an error if the existing class has other parameters than ready would use.
func (w *Weaviate) checkParameters(class []byte) error {
	var found struct {
		VectorIndexType   string
		VectorIndexConfig struct {
			Distance                       string
			MaxConnections, EfConstruction int
		}
	}
	if err := json.Unmarshal(class, &found); err != nil {
		return fmt.Errorf("class %s: %w", w.Class, err)
	}
	c := found.VectorIndexConfig
	if found.VectorIndexType != "hnsw" || c.Distance != weaviateDistances[w.Metric] ||
		c.MaxConnections != w.M || c.EfConstruction != w.EfConstruct {
		return fmt.Errorf("class %s already exists with other parameters: %s, %s, maxConnections %d, efConstruction %d",
			w.Class, found.VectorIndexType, c.Distance, c.MaxConnections, c.EfConstruction)
	}
	return nil
}

// checkCount returns an error if the number of objects in the class is not the number of vectors.
func (w *Weaviate) checkCount(ctx context.Context) error {
	body, err := json.Marshal(map[string]string{"query": "{Aggregate{" + w.Class + "{meta{count}}}}"})
	if err != nil {
		return err
	}
	response, _, err := w.ask(ctx, http.MethodPost, "/v1/graphql", body)
	if err != nil {
		return err
	}
	var counts struct {
		Data struct {
			Aggregate map[string][]struct{ Meta struct{ Count int } }
		}
	}
	if err := unmarshalGraphQL(response, &counts); err != nil {
		return err
	}
	groups := counts.Data.Aggregate[w.Class]
	if len(groups) != 1 || groups[0].Meta.Count != w.Base.Len() {
		return fmt.Errorf("class %s already exists, but does not contain %d objects: %.200s",
			w.Class, w.Base.Len(), response)
	}
	return nil
}

// withEf returns the class with another ef. To change a class, Weaviate needs the complete class.
func withEf(class []byte, ef int) ([]byte, error) {
	var fields, config map[string]json.RawMessage
	if err := json.Unmarshal(class, &fields); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(fields["vectorIndexConfig"], &config); err != nil {
		return nil, err
	}
	config["ef"] = strconv.AppendInt(nil, int64(ef), 10)
	var err error
	if fields["vectorIndexConfig"], err = json.Marshal(config); err != nil {
		return nil, err
	}
	return json.Marshal(fields)
}

// fill writes the base vectors into the class, in several batches at the same time.
func (w *Weaviate) fill(ctx context.Context, progress func(step string)) error {
	n := w.Base.Len()
	progress(fmt.Sprintf("importing %d vectors", n))
	begin := time.Now()
	err := bench.Each(ctx, weaviateImporters, (n+weaviateBatch-1)/weaviateBatch, func(i int) error {
		first := i * weaviateBatch
		if err := w.sendBatch(ctx, w.appendBatch(nil, first, min(first+weaviateBatch, n))); err != nil {
			return fmt.Errorf("the batch from row %d: %w", first, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	seconds := time.Since(begin).Seconds()
	progress(fmt.Sprintf("imported %d vectors in %.1f s, %.0f a second", n, seconds, float64(n)/seconds))
	return nil
}

func (w *Weaviate) appendBatch(dst []byte, first, last int) []byte {
	dst = append(dst, `{"objects":[`...)
	for row := first; row < last; row++ {
		if row > first {
			dst = append(dst, ',')
		}
		dst = fmt.Appendf(dst, `{"class":%q,"id":"%s%012x","vector":`, w.Class, weaviateIDPrefix, row)
		dst = append(client.AppendVector(dst, w.Base.At(row)), '}')
	}
	return append(dst, "]}"...)
}

// sendBatch sends a batch. Weaviate can reject single objects of it.
func (w *Weaviate) sendBatch(ctx context.Context, body []byte) error {
	response, _, err := w.ask(ctx, http.MethodPost, "/v1/batch/objects", body)
	if err != nil {
		return err
	}
	var objects []struct {
		ID     string
		Result struct{ Errors json.RawMessage }
	}
	if err := json.Unmarshal(response, &objects); err != nil {
		return err
	}
	for _, o := range objects {
		if e := o.Result.Errors; len(e) > 0 && string(e) != "null" {
			return fmt.Errorf("object %s: %.200s", o.ID, e)
		}
	}
	return nil
}

// weaviateIDPrefix is the start of the UUID for a row. The number of the row follows.
const weaviateIDPrefix = "00000000-0000-4000-8000-"

// weaviateRow returns the row of an ID.
func weaviateRow(id string) (int, error) {
	hex, ok := strings.CutPrefix(id, weaviateIDPrefix)
	row, err := strconv.ParseUint(hex, 16, 31)
	if !ok || err != nil {
		return 0, fmt.Errorf("the ID %.50q is not from this import", id)
	}
	return int(row), nil
}

func (w *Weaviate) header() http.Header {
	h := http.Header{"Content-Type": {"application/json"}}
	if w.APIKey != "" {
		h.Set("Authorization", "Bearer "+w.APIKey)
	}
	return h
}

// prepare encodes the searches for the measurement of speed.
func (w *Weaviate) prepare() (*bench.Requests, error) {
	bodies := make([][]byte, w.Queries.Len())
	for i := range bodies {
		bodies[i] = w.searchBody(i)
	}
	return bench.NewRequests(w.endpoint("/v1/graphql"), w.header(), bodies, checkGraphQL)
}

// searchBody returns the body of the search for a query.
func (w *Weaviate) searchBody(query int) []byte {
	body := fmt.Appendf(nil, `{"query":"{Get{%s(limit:%d,nearVector:{vector:`, w.Class, w.K)
	body = client.AppendVector(body, w.Queries.At(query))
	return append(body, `}){_additional{id}}}}"}`...)
}

// checkGraphQL returns an error if the response contains errors. GraphQL sends them with the status
// 200.
func checkGraphQL(response []byte) error {
	if bytes.Contains(response, []byte(`"errors":`)) {
		return fmt.Errorf("server answered %.200s", response)
	}
	return nil
}

func unmarshalGraphQL(response []byte, into any) error {
	if err := checkGraphQL(response); err != nil {
		return err
	}
	if err := json.Unmarshal(response, into); err != nil {
		return fmt.Errorf("%w in %.200s", err, response)
	}
	return nil
}

// recall sends each query once and returns the recall.
func (w *Weaviate) recall(ctx context.Context, truth [][]int32) (float64, error) {
	distance := index.DistanceFunc(w.Metric)
	right := 0
	for i := range w.Queries.Len() {
		response, _, err := w.ask(ctx, http.MethodPost, "/v1/graphql", w.searchBody(i))
		if err != nil {
			return 0, err
		}

		var found struct {
			Data struct {
				Get map[string][]struct {
					Additional struct{ ID string } `json:"_additional"`
				}
			}
		}
		if err := unmarshalGraphQL(response, &found); err != nil {
			return 0, err
		}

		query := w.Queries.At(i)
		bound := distance(query, w.Base.At(int(truth[i][w.K-1])))
		for _, hit := range found.Data.Get[w.Class] {
			row, err := weaviateRow(hit.Additional.ID)
			if err != nil {
				return 0, err
			}
			if row >= w.Base.Len() {
				return 0, fmt.Errorf("row %d was found among %d", row, w.Base.Len())
			}
			if distance(query, w.Base.At(row)) <= bound {
				right++
			}
		}
	}
	return float64(right) / float64(w.K*w.Queries.Len()), nil
}

func (w *Weaviate) endpoint(path string) string { return strings.TrimRight(w.URL, "/") + path }

// ask sends one request. Every status except 200 is an error. The status is 0 if there was no
// answer.
func (w *Weaviate) ask(ctx context.Context, method, path string, body []byte) (response []byte, status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, weaviateTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, w.endpoint(path), bytes.NewReader(body))
	if err != nil {
		return nil, 0, err
	}
	req.Header = w.header()
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, 0, err
	}
	defer resp.Body.Close()
	if response, err = io.ReadAll(io.LimitReader(resp.Body, weaviateResponseMax)); err != nil {
		return nil, 0, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, resp.StatusCode, fmt.Errorf("%s %s: server answered %d: %.200s", method, path, resp.StatusCode, response)
	}
	return response, resp.StatusCode, nil
}

// weaviateResponseMax limits the size of a response. The response to a batch repeats its vectors,
// which have up to api.MaxDimension components.
const weaviateResponseMax = weaviateBatch * api.MaxDimension * 24
