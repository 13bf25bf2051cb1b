package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/terminal"
	"github.com/vectord/vectord/models/embedding"
)

// oldEmbeddingFlags are embeddingFlags for a second model, which serves collections until they have
// changed to another one.
type oldEmbeddingFlags struct {
	URL     string  `help:"Like --embed-url, for the old model." name:"old-embed-url" setting:"" placeholder:"URL"`
	Model   string  `help:"Like --embed-model, for a model that collections use until change-model has replaced it." name:"old-embed-model" once:"a server loads one old model" setting:"" placeholder:"MODEL"`
	Dim     int     `help:"Like --embed-dim, for the old model." name:"old-embed-dim" setting:"" placeholder:"N"`
	Query   *string `help:"Like --embed-query-prefix, for the old model." name:"old-embed-query-prefix" setting:"" placeholder:"TEXT"`
	Passage *string `help:"Like --embed-passage-prefix, for the old model." name:"old-embed-passage-prefix" setting:"" placeholder:"TEXT"`
	Key     string  `help:"Like --embed-key, for the old model." name:"old-embed-key" setting:"" placeholder:"KEY"`
	KeyFile string  `help:"Like --embed-key-file, for the old model." name:"old-embed-key-file" setting:"" placeholder:"FILE"`
}

func (f *oldEmbeddingFlags) embedder(ctx context.Context, logger *slog.Logger) (embedding.Prefixed, error) {
	same := embeddingFlags{URL: f.URL, Model: f.Model, Dim: f.Dim, Query: f.Query, Passage: f.Passage, Key: f.Key, KeyFile: f.KeyFile}
	e, err := same.embedder(ctx, logger)
	if err != nil {
		err = fmt.Errorf("the old model, whose flags begin with --old-embed: %w", err)
	}
	return e, err
}

type changeModelCmd struct {
	Collection  string `arg:"" help:"Name of the collection."`
	Model       string `arg:"" optional:"" help:"Name of one of the server's models."`
	Using       string `help:"Name of the vectors." placeholder:"NAME"`
	TextField   string `help:"Payload key with the text of each point (default: text)." placeholder:"KEY"`
	KeepVectors bool   `help:"Embed nothing, because this model has made the stored vectors. For vectors that came from elsewhere."`
	Cancel      bool   `help:"Cancel the running change, and keep the present model."`
	onceFlags   `embed:""`
}

// Help is shown by change-model --help.
func (changeModelCmd) Help() string {
	return `Examples:

    vectord serve --embed-model sentence-transformers/all-mpnet-base-v2
    vectord change-model notes sentence-transformers/all-mpnet-base-v2
    vectord change-model products sentence-transformers/all-mpnet-base-v2 --text-field description
    vectord change-model notes --cancel

The server must have loaded the new model: restart it with --embed-model first, unless the model is built in.

The server embeds all texts again while the collection stays in use, and then switches to the new model. The command
shows the progress. If you interrupt it, the server goes on. Without a model, it follows the running change.`
}

// changePollInterval is the time between two looks at the progress of a change.
const changePollInterval = 500 * time.Millisecond

// Run begins or cancels the change.
func (c *changeModelCmd) Run(s *session, server *client.Client) error {
	switch whole, _, ofTenant := api.SplitTenant(c.Collection); {
	case ofTenant:
		return fmt.Errorf("all tenants share the model, so name the collection %s", whole)
	case c.Cancel && c.Model != "":
		return errors.New("--cancel takes no model")
	case c.KeepVectors && c.Model == "":
		return errors.New("--keep-vectors needs a model")
	case c.Cancel:
		canceled, err := server.Collections().CancelModelChange(s.Ctx, c.Collection)
		if err != nil {
			return err
		}
		if !canceled {
			return errors.New("there is nothing to cancel: no change has begun, or the collection has switched")
		}
		fmt.Fprintln(s.Stdout, "cancelled the change")
	case c.Model != "":
		change := api.ModelChange{Model: c.Model, Using: c.Using, TextField: c.TextField, KeepVectors: c.KeepVectors}
		before, _ := server.Collections().Info(s.Ctx, c.Collection) // the change reports the error
		if err := server.Collections().ChangeModel(s.Ctx, c.Collection, change); err != nil {
			return c.explain(s, server, err)
		}
		if before.Models[c.Using].Name == c.Model && !c.KeepVectors {
			fmt.Fprintf(s.Stderr, "%s has this model already, and embeds its texts again; --cancel ends that\n", c.Collection)
		}
	}
	return c.follow(s, server)
}

// explain adds the remedy to a refusal if the server lacks the model.
func (c *changeModelCmd) explain(s *session, server *client.Client, refusal error) error {
	models, err := server.Collections().TextModels(s.Ctx)
	if err != nil || api.HasModel(models, c.Model) {
		return refusal
	}
	if name := withOwner(models, c.Model); name != "" {
		return fmt.Errorf("%w; did you mean %s?", refusal, name)
	}
	return fmt.Errorf("%w; to load it, restart the server with --embed-model %s, and with --old-embed-model for the "+
		"present model unless that is built in", refusal, c.Model)
}

// withOwner returns the full name of the dense model that has a name after its owner's, or "".
func withOwner(models []api.TextModel, name string) string {
	for _, m := range models {
		if m.Size > 0 && path.Base(m.Name) == name {
			return m.Name
		}
	}
	return ""
}

// printModels prints the model of each vector name.
func (c *changeModelCmd) printModels(s *session, models map[string]api.CollectionModel) {
	if len(models) == 0 {
		fmt.Fprintf(s.Stdout, "%s has no model for texts\n", c.Collection)
	}
	for _, name := range slices.Sorted(maps.Keys(models)) {
		line := fmt.Sprintf("%s uses the model %q", c.Collection, models[name].Name)
		if name != "" {
			line += fmt.Sprintf(" for the vector %q", name)
		}
		fmt.Fprintln(s.Stdout, line)
	}
}

// follow prints the progress until the change has ended.
func (c *changeModelCmd) follow(s *session, server *client.Client) error {
	using, embeds := c.Using, c.Model != "" && !c.KeepVectors
	for said := ""; ; {
		info, err := server.Collections().Info(s.Ctx, c.Collection)
		if err != nil {
			return err
		}
		p := info.ModelChange
		if p == nil {
			c.printModels(s, info.Models)
			if embeds {
				c.warnOfSetAside(s, server, using)
			}
			return nil
		}
		using, embeds = p.Using, true

		line := fmt.Sprintf("%d%% of the points are embedded", 100*p.Embedded/max(p.Points, 1))
		if p.Switched {
			line = "switched to the new model; finishing"
		}
		if info.Problem != "" {
			line += "; " + info.Problem
		}
		if p.WithoutText > 0 {
			return fmt.Errorf("%s; to read the texts from another key, use --cancel and begin again with --text-field KEY", info.Problem)
		}
		if line != said {
			said = line
			fmt.Fprintln(s.Stderr, line)
		}
		if service.Sleep(s.Ctx, changePollInterval) != nil {
			return s.Ctx.Err()
		}
	}
}

// warnOfSetAside prints a warning if the change has left points without a vector.
func (c *changeModelCmd) warnOfSetAside(s *session, server *client.Client, using string) {
	ctx := reqctx.Unrestricting(s.Ctx) // strict mode may refuse the filter
	n, err := server.Points().Count(ctx, c.Collection, api.CountRequest{Filter: api.SetAsidePoints(using)})
	if err != nil {
		fmt.Fprintf(s.Stderr, "warning: cannot tell whether points have lost their vector; they have the payload key %s: %v\n",
			api.FormerVectorsKey, err)
		return
	}

	if n > 0 {
		fmt.Fprintf(s.Stderr, "warning: %s had no text for the new model, so searches by vector miss them. Their old vectors "+
			"are in the payload key %s: find them by that key, and store them again with a new vector\n",
			terminal.Counted(n, "point"), api.FormerVectorsKey)
	}
}
