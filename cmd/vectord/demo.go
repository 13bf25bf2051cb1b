package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/dataset/words"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer"
)

const (
	demoBatch       = 500
	demoConcurrency = 2
)

type demoCmd struct {
	Words       []string `arg:"" optional:"" help:"Words whose neighbors to find; default: \"king\"." placeholder:"WORD"`
	serverFlags `embed:""`
	Collection  string `help:"Collection to load the sample into." default:"words"`
	Limit       int    `help:"Neighbors to show." default:"8"`
}

// Help is shown by demo --help.
func (demoCmd) Help() string {
	return `Examples:

    vectord demo
    vectord demo coffee violin thursday

Loads a built-in sample into a running server: 5,000 frequent English words with vectors of 100 components. Also prints a
curl command that finds the same neighbors.`
}

// Run loads the sample if necessary and prints the neighbors of each word.
func (c *demoCmd) Run(s *session, server *client.Client) error {
	if len(c.Words) == 0 {
		c.Words = []string{"king"}
	}
	if err := c.load(s, server); err != nil {
		return err
	}
	for _, word := range c.Words {
		if err := c.show(s, server, word); err != nil {
			return err
		}
	}
	return nil
}

// load writes the sample into the collection unless the collection already has at least as many
// points as the sample.
func (c *demoCmd) load(s *session, server *client.Client) error {
	info, err := server.Collections().Info(s.Ctx, c.Collection)
	switch {
	case client.StatusOf(err) == http.StatusNotFound:
		if err := server.Collections().Create(s.Ctx, c.Collection, api.DefaultCollectionConfig(words.Dimension, api.Cosine)); err != nil {
			return err
		}
	case err != nil:
		return err
	case info.Config.Params.Vectors[""].Size != words.Dimension:
		return fmt.Errorf("collection %q has vectors of %d components, the sample's have %d; give another --collection",
			c.Collection, info.Config.Params.Vectors[""].Size, words.Dimension)
	case info.Points >= words.SampleWords:
		return nil
	}
	sample, err := words.Sample()
	if err != nil {
		return err
	}
	load := importer.Load{Client: server, Collection: c.Collection, Dim: words.Dimension, Batch: demoBatch,
		Concurrency: demoConcurrency}
	report, err := load.Run(s.Ctx, sample)
	if err != nil {
		return err
	}
	fmt.Fprintf(s.Stdout, "loaded %d words into collection %q in %.1f s\n\n", report.Points, c.Collection, report.Seconds)
	return nil
}

// show prints the nearest neighbors of a word.
func (c *demoCmd) show(s *session, server *client.Client, word string) error {
	id, err := c.find(s.Ctx, server, word)
	if err != nil {
		return err
	}
	hits, err := server.Points().Search(s.Ctx, c.Collection,
		api.Query{Nearest: &api.Example{ID: &id}, Limit: c.Limit, Select: api.Selection{Payload: true}})
	if err != nil {
		return err
	}
	fmt.Fprintf(s.Stdout, "nearest to %q:\n", word)
	for _, h := range hits {
		var payload struct {
			Word string `json:"word"`
		}
		if err := json.Unmarshal(h.Payload, &payload); err != nil {
			return fmt.Errorf("payload of point %s: %w", h.ID, err)
		}
		fmt.Fprintf(s.Stdout, "  %.4f  %s\n", h.Score, payload.Word)
	}
	fmt.Fprintf(s.Stdout, "\nThe same with curl:\n\n  curl -s %s/collections/%s/points/query -H 'content-type: application/json'%s \\\n    -d '{\"query\": %s, \"limit\": %d, \"with_payload\": true}'\n\n",
		strings.TrimRight(c.URL, "/"), c.Collection, c.curlKey(), id.AppendJSON(nil), c.Limit)
	return nil
}

// curlKey returns curl's option for the API key, if there is one. It refers to a variable instead
// of printing the key.
func (c *demoCmd) curlKey() string {
	if c.APIKey == "" && c.APIKeyFile == "" {
		return ""
	}
	return ` -H "api-key: $VECTORD_API_KEY"`
}

// find returns the id of the point with this word in its payload.
func (c *demoCmd) find(ctx context.Context, server *client.Client, word string) (api.PointID, error) {
	is := api.Scalar{Kind: api.ScalarString, String: word}
	page, err := server.Points().Scroll(ctx, c.Collection, api.ScrollRequest{Limit: 1, Filter: &api.Filter{
		Must: []api.Condition{{Field: &api.FieldCondition{Key: "word", Match: &api.Match{Value: &is}}}}}})
	if err != nil {
		return api.PointID{}, err
	}
	if len(page.Points) == 0 {
		return api.PointID{}, fmt.Errorf("collection %q does not have the word %q", c.Collection, word)
	}
	return page.Points[0].ID, nil
}
