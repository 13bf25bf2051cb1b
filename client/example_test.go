package client_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
)

func ExampleClient_Points() {
	// This fake server has one collection of words.
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"result":{"points":[{"id":1948,"version":1,"score":0.75,"payload":{"word":"queen"}}]},"status":"ok"}`)
	}))
	defer server.Close()

	c, err := client.New(server.URL, client.Options{})
	if err != nil {
		panic(err)
	}
	king := api.NumberID(654)
	hits, err := c.Points().Search(context.Background(), "words", api.Query{
		Nearest: &api.Example{ID: &king}, Limit: 1, Select: api.Selection{Payload: true},
	})
	if err != nil {
		panic(err)
	}
	for _, hit := range hits {
		fmt.Println(hit.ID, hit.Score, string(hit.Payload))
	}
	// Output: 1948 0.75 {"word":"queen"}
}
