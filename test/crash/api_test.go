package crash

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"

	"github.com/vectord/vectord/internal/testutil"
)

const (
	collection = "crash"
	pageSize   = 1000 // points per page
)

// httpAPI sends requests to one server process. It is safe for concurrent use.
type httpAPI struct {
	url    string
	key    string // the server's API key, if it has one
	client http.Client
}

func newAPI(url string) *httpAPI {
	return &httpAPI{url: url, client: http.Client{
		Timeout:   testutil.Timeout,
		Transport: &http.Transport{MaxIdleConnsPerHost: clients},
	}}
}

// metrics returns the server's metrics.
func (a *httpAPI) metrics() (string, error) {
	response, err := a.client.Get(a.url + "/metrics")
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return string(text), err
}

// A refusal is an answer with an error status.
type refusal struct {
	status int
	code   string
	text   string
}

func (r *refusal) Error() string { return fmt.Sprintf("status %d: %s", r.status, r.text) }

// call sends one request and decodes the result of the answer. If body is nil, the request has
// none. If the error is not a *refusal, the request may or may not have taken effect.
func (a *httpAPI) call(ctx context.Context, method, path string, body, result any) error {
	return a.callUnder(ctx, "", method, path, body, result)
}

// callUnder is like call, but with an idempotency key.
func (a *httpAPI) callUnder(ctx context.Context, key, method, path string, body, result any) error {
	var sent io.Reader
	if body != nil {
		encoded, err := json.Marshal(body)
		if err != nil {
			return fmt.Errorf("encode the request: %w", err)
		}
		sent = bytes.NewReader(encoded)
	}
	request, err := http.NewRequestWithContext(ctx, method, a.url+path, sent)
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	if a.key != "" {
		request.Header.Set("Api-Key", a.key)
	}
	if key != "" {
		request.Header.Set("Idempotency-Key", key)
	}
	response, err := a.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		var envelope struct {
			Status struct {
				Code string `json:"code"`
			} `json:"status"`
		}
		_ = json.Unmarshal(answer, &envelope) // not every refusal has an envelope
		return &refusal{status: response.StatusCode, code: envelope.Status.Code, text: string(answer)}
	}
	envelope := struct {
		Result any    `json:"result"`
		Status string `json:"status"`
	}{Result: result}
	if err := json.Unmarshal(answer, &envelope); err != nil {
		return fmt.Errorf("decode the answer to %s %s: %w", method, path, err)
	}
	if envelope.Status != "ok" {
		return fmt.Errorf("%s %s: status is %q, want \"ok\"", method, path, envelope.Status)
	}
	return nil
}

// write changes the collection and waits until the change is durable. It returns the change's index
// in the log.
func (a *httpAPI) write(ctx context.Context, method, path string, body any) (uint64, error) {
	var result struct {
		OperationID uint64 `json:"operation_id"`
		Status      string `json:"status"`
	}
	if err := a.call(ctx, method, "/collections/"+collection+path+"?wait=true", body, &result); err != nil {
		return 0, err
	}
	if result.Status != "completed" {
		return 0, fmt.Errorf("%s %s: a write with wait=true is %q, want \"completed\"", method, path, result.Status)
	}
	return result.OperationID, nil
}

// object is a JSON object in a request.
type object = map[string]any

// collectionConfig returns the settings of the collection, including the additional settings in the
// parameter more. With the Euclid distance, the server stores vectors unchanged. Indexing starts
// with the first points, so that kills also affect the graph and its checkpoints.
func collectionConfig(more object) object {
	config := object{
		"vectors":           object{"size": dimension, "distance": "Euclid"},
		"optimizers_config": object{"indexing_threshold": 1},
		"hnsw_config":       object{"full_scan_threshold": 1},
	}
	maps.Copy(config, more)
	return config
}

// indexed reports whether all points are in the graph.
func (a *httpAPI) indexed(ctx context.Context) bool {
	var info struct {
		Status string `json:"status"`
	}
	err := a.call(ctx, http.MethodGet, "/collections/"+collection, nil, &info)
	return err == nil && info.Status == "green"
}

// record is a point in an answer.
type record struct {
	ID      uint64    `json:"id"`
	Vector  []float32 `json:"vector"`
	Payload *payload  `json:"payload"`
	Score   float32   `json:"score"`
}

// scroll calls the function each for every point of the collection, in the server's order.
func (a *httpAPI) scroll(ctx context.Context, each func(record)) error {
	body := object{"limit": pageSize, "with_payload": true, "with_vector": true}
	for {
		var page struct {
			Points []record `json:"points"`
			Next   *uint64  `json:"next_page_offset"`
		}
		if err := a.call(ctx, http.MethodPost, "/collections/"+collection+"/points/scroll", body, &page); err != nil {
			return err
		}
		for _, r := range page.Points {
			each(r)
		}
		if page.Next == nil {
			return nil
		}
		body["offset"] = *page.Next
	}
}

// count returns the number of points.
func (a *httpAPI) count(ctx context.Context) (int, error) {
	var result struct {
		Count int `json:"count"`
	}
	err := a.call(ctx, http.MethodPost, "/collections/"+collection+"/points/count", object{"exact": true}, &result)
	return result.Count, err
}

// nearest returns the points nearest to v.
func (a *httpAPI) nearest(ctx context.Context, v []float32, limit int, exact bool) ([]record, error) {
	var result struct {
		Points []record `json:"points"`
	}
	err := a.call(ctx, http.MethodPost, "/collections/"+collection+"/points/query", object{
		"query": v, "limit": limit, "params": object{"exact": exact}, "with_payload": true, "with_vector": true,
	}, &result)
	return result.Points, err
}
