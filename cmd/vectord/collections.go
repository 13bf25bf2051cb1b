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
	"github.com/vectord/vectord/importer"
	"github.com/vectord/vectord/internal/terminal"
)

// collectionsCmd has the commands for collections.
type collectionsCmd struct {
	Create collectionsCreateCmd `cmd:"" help:"Create a collection, for texts or for your own vectors."`
	List   collectionsListCmd   `cmd:"" help:"List the collections."`
	Show   collectionsShowCmd   `cmd:"" help:"Show the size, vectors, recall and indexes of a collection."`
	Delete collectionsDeleteCmd `cmd:"" help:"Delete a collection with all its points, documents and memories."`
}

// collectionSummary is a collection as the commands print it.
type collectionSummary struct {
	Name         string               `json:"name"`
	Status       api.CollectionStatus `json:"status"`
	Problem      string               `json:"problem,omitempty"`
	Progress     string               `json:"progress,omitempty"`
	Points       int                  `json:"points"`
	Shards       int                  `json:"shards,omitempty"`
	ShardsPerKey int                  `json:"shards_per_new_key,omitempty"`
	Vectors      string               `json:"vectors"`
	Recall       string               `json:"recall,omitempty"`
	Indexes      string               `json:"indexes,omitempty"`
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
	summary := collectionSummary{Name: name, Status: info.Status, Problem: info.Problem, Progress: collectionProgress(info), Points: info.Points,
		Shards: params.ShardNumber, Vectors: strings.Join(vectors, ", "), Recall: strings.Join(recalls, ", "),
		Indexes: strings.Join(slices.Sorted(maps.Keys(info.Fields)), ", ")}
	if params.ShardingMethod == api.ShardingCustom {
		summary.Shards, summary.ShardsPerKey = 0, params.ShardNumber
	}
	return summary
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

type collectionsCreateCmd struct {
	Collection        string `arg:"" help:"Name of the collection."`
	Dim               *int   `help:"Number of components of your own vectors; default: those of the server's model for texts." placeholder:"N" aliases:"size"`
	Distance          string `help:"cosine, euclid, dot or manhattan." default:"cosine"`
	Shards            int    `help:"Number of shards." default:"1"`
	ReplicationFactor *int   `help:"Number of servers that keep each shard; default: all." placeholder:"N"`
	Tenants           bool   `help:"Keep the data of tenants apart; see docs/guides/tenants.md."`
	serverFlags       `embed:""`
}

// Help is shown by collections create --help.
func (collectionsCreateCmd) Help() string {
	return `Examples:

    vectord collections create notes
    vectord collections create images --dim 512 --distance dot
    vectord collections create shop --tenants --shards 6 --replication-factor 3

For named or sparse vectors and all other settings, see docs/reference/collections.md.`
}

// Validate refuses the zeros that the client would replace by defaults. kong calls it.
func (c *collectionsCreateCmd) Validate() error {
	if c.Shards < 1 || c.ReplicationFactor != nil && *c.ReplicationFactor < 1 {
		return errors.New("--shards and --replication-factor must be at least 1")
	}
	return nil
}

// Run creates the collection.
func (c *collectionsCreateCmd) Run(s *session, server *client.Client) error {
	if whole, _, ofTenant := api.SplitTenant(c.Collection); ofTenant {
		return fmt.Errorf("tenants share a collection, so name it %s, and add --tenants", whole)
	}
	if c.ReplicationFactor != nil && *c.ReplicationFactor > 1 { // a standalone server accepts any factor, as Qdrant does
		if err := server.Do(s.Ctx, http.MethodGet, "/cluster/peers", nil, nil); err != nil {
			return fmt.Errorf("--replication-factor needs a cluster: %w", err)
		}
	}
	config, err := c.config(s, server)
	if err != nil {
		return err
	}
	collections := server.Collections()
	if err := collections.Create(s.Ctx, c.Collection, config); err != nil {
		return err
	}
	if c.Tenants {
		if _, err := collections.CreateFieldIndex(s.Ctx, c.Collection, api.DefaultTenantField, api.TenantFieldSchema(), true); err != nil {
			return fmt.Errorf("the collection has no tenant field yet, so delete it and try again: %w", err)
		}
	}
	vectors := config.Params.Vectors[""]
	_, err = fmt.Fprintf(s.Stdout, "created collection %q: %s, %v\n", c.Collection, terminal.Counted(vectors.Size, "component"), vectors.Distance)
	return err
}

func (c *collectionsCreateCmd) config(s *session, server *client.Client) (config api.CollectionConfig, err error) {
	distance, err := importer.ParseDistance(c.Distance)
	if err != nil {
		return config, fmt.Errorf("--distance: %w", err)
	}
	if c.Dim == nil {
		models, err := server.Collections().TextModels(s.Ctx)
		if err != nil {
			return config, err
		}
		model, ok := api.DefaultModel(models)
		if !ok {
			return config, errors.New("the server has no model for texts: give --dim")
		}
		c.Dim = &model.Size
	}
	config = api.DefaultCollectionConfig(*c.Dim, distance)
	config.Params.ShardNumber = c.Shards
	if c.ReplicationFactor != nil {
		config.Params.ReplicationFactor, config.Params.Distributed = *c.ReplicationFactor, true
	}
	return config, nil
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
	if _, tenant, ok := api.SplitTenant(c.Collection); ok {
		return fmt.Errorf("%s is only a tenant's part; vectord tenant erase %s deletes its data in all collections", c.Collection, tenant)
	}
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
		return api.Errorf(api.KindNotFound, "there is no collection %q", c.Collection)
	}
	_, err = fmt.Fprintln(s.Stdout, "deleted")
	return err
}
