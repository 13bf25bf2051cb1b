package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/terminal"
)

// collectionsCmd has the commands for collections.
type collectionsCmd struct {
	List   collectionsListCmd   `cmd:"" help:"List the collections."`
	Show   collectionsShowCmd   `cmd:"" help:"Show the size, vectors, recall and indexes of a collection."`
	Delete collectionsDeleteCmd `cmd:"" help:"Delete a collection with all its points, documents and memories."`
}

// collectionSummary is a collection as the commands print it.
type collectionSummary struct {
	Name     string               `json:"name"`
	Status   api.CollectionStatus `json:"status"`
	Problem  string               `json:"problem,omitempty"`
	Progress string               `json:"progress,omitempty"`
	Points   int                  `json:"points"`
	Shards   int                  `json:"shards"`
	Vectors  string               `json:"vectors"`
	Recall   string               `json:"recall,omitempty"`
	Indexes  string               `json:"indexes,omitempty"`
}

func summarizeCollection(name string, info *api.CollectionInfo) collectionSummary {
	params := &info.Config.Params
	var vectors, recalls []string
	for _, name := range slices.Sorted(maps.Keys(params.Vectors)) {
		v, label := params.Vectors[name], ""
		if name != "" {
			label = name + ": "
		}
		vectors = append(vectors, strings.TrimSpace(fmt.Sprintf("%s%d %v %s", label, v.Size, v.Distance, info.Models[name].Name)))
		if r := info.Recall[name]; r.Ratio != nil {
			recalls = append(recalls, fmt.Sprintf("%s%.3f with ef %d", label, *r.Ratio, r.Ef))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(params.SparseVectors)) {
		vectors = append(vectors, name+": sparse")
	}
	return collectionSummary{Name: name, Status: info.Status, Problem: info.Problem, Progress: collectionProgress(info), Points: info.Points,
		Shards: params.ShardNumber, Vectors: strings.Join(vectors, ", "), Recall: strings.Join(recalls, ", "),
		Indexes: strings.Join(slices.Sorted(maps.Keys(info.Fields)), ", ")}
}

// collectionProgress says how far the work of a yellow or grey collection has come.
func collectionProgress(info *api.CollectionInfo) string {
	switch {
	case info.Status != api.StatusYellow && info.Status != api.StatusGrey:
		return ""
	case info.ModelChange != nil:
		return fmt.Sprintf("%d of %d points embedded by %s", info.ModelChange.Embedded, info.ModelChange.Points, info.ModelChange.Model)
	case info.Embedding != nil && info.Embedding.Waiting > 0:
		return terminal.Counted(info.Embedding.Waiting, "passage") + " to embed"
	}
	return terminal.Counted(info.IndexedVectors, "vector") + " indexed; the recall is measured last, and may be outdated until then"
}

type collectionsListCmd struct {
	listFlags   `embed:""`
	serverFlags `embed:""`
}

// Run prints the collections.
func (c *collectionsListCmd) Run(s *session, server *client.Client) error {
	names, err := server.Collections().List(s.Ctx)
	if err != nil {
		return err
	}
	list := c.listing(s, "COLLECTION", "STATUS", "POINTS", "VECTORS")
	var problems []error
	for _, name := range names {
		info, err := server.Collections().Info(s.Ctx, name)
		if api.KindOf(err) == api.KindNotFound { // deleted meanwhile
			continue
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("collection %q: %w", name, err))
			continue
		}
		line := summarizeCollection(name, &info)
		if err := list.add(line, line.Name, line.Status, line.Points, line.Vectors); err != nil {
			return err
		}
	}
	return errors.Join(append(problems, list.end("no collections"))...)
}

type collectionsShowCmd struct {
	Collection  string `arg:"" help:"Name of the collection, or an alias."`
	JSON        bool   `help:"Print the server's whole description, with all settings, as JSON." name:"json"`
	serverFlags `embed:""`
}

// Run prints the collection.
func (c *collectionsShowCmd) Run(s *session, server *client.Client) error {
	if c.JSON {
		var whole json.RawMessage
		if err := server.Do(s.Ctx, http.MethodGet, "/collections/"+url.PathEscape(c.Collection), nil, &whole); err != nil {
			return err
		}
		_, err := fmt.Fprintf(s.Stdout, "%s\n", whole)
		return err
	}
	info, err := server.Collections().Info(s.Ctx, c.Collection)
	if err != nil {
		return err
	}
	return fieldsOf(s, summarizeCollection(c.Collection, &info))
}

type collectionsDeleteCmd struct {
	Collection  string `arg:"" help:"Name of the collection."`
	Yes         bool   `help:"Confirm that its points are lost for good. An empty collection needs no confirmation."`
	serverFlags `embed:""`
}

// Run deletes the collection.
func (c *collectionsDeleteCmd) Run(s *session, server *client.Client) error {
	if !c.Yes {
		info, err := server.Collections().Info(s.Ctx, c.Collection)
		if err != nil {
			return err
		}
		if info.Points > 0 {
			return fmt.Errorf("collection %q has %s; add --yes to delete it for good", c.Collection, terminal.Counted(info.Points, "point"))
		}
	}
	deleted, err := server.Collections().Delete(s.Ctx, c.Collection)
	if err != nil {
		return err
	}
	if !deleted {
		return fmt.Errorf("there is no collection %q", c.Collection)
	}
	_, err = fmt.Fprintln(s.Stdout, "deleted")
	return err
}
