package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/embedding"
)

// oldEmbeddingFlags are embeddingFlags for a second model, which serves collections until they have
// changed to another one.
type oldEmbeddingFlags struct {
	URL     string `help:"Like --embed-url, for the old model." name:"old-embed-url" setting:"" placeholder:"URL"`
	Model   string `help:"Like --embed-model, for a model that collections use until change-model has replaced it." name:"old-embed-model" setting:"" placeholder:"MODEL"`
	Dim     int    `help:"Like --embed-dim, for the old model." name:"old-embed-dim" setting:"" placeholder:"N"`
	Query   string `help:"Like --embed-query-prefix, for the old model." name:"old-embed-query-prefix" setting:"" placeholder:"TEXT"`
	Passage string `help:"Like --embed-passage-prefix, for the old model." name:"old-embed-passage-prefix" setting:"" placeholder:"TEXT"`
	Key     string `help:"Like --embed-key, for the old model." name:"old-embed-key" setting:"" placeholder:"KEY"`
	KeyFile string `help:"Like --embed-key-file, for the old model." name:"old-embed-key-file" setting:"" placeholder:"FILE"`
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
	Collection string `arg:"" help:"Name of the collection."`
	Model      string `arg:"" optional:"" help:"Name of one of the server's models."`
	Using      string `help:"Name of the vectors." placeholder:"NAME"`
	TextField  string `help:"Payload key with the text of each point." default:"text" placeholder:"KEY"`
	Cancel     bool   `help:"Cancel the running change, and keep the present model."`
	onceFlags  `embed:""`
}

// Help is shown by change-model --help.
func (changeModelCmd) Help() string {
	return `The server embeds all texts again while the collection stays in use, and then switches to the new model. The command
shows the progress. If you interrupt it, the server goes on. Without a model, it follows the running change.`
}

// changePollInterval is the time between two looks at the progress of a change.
const changePollInterval = 500 * time.Millisecond

// Run begins or cancels the change.
func (c *changeModelCmd) Run(s *session, server *client.Client) error {
	switch {
	case c.Cancel && c.Model != "":
		return errors.New("--cancel takes no model")
	case c.Cancel:
		canceled, err := server.CancelModelChange(s.Ctx, c.Collection)
		if err != nil {
			return err
		}
		if !canceled {
			return errors.New("there is nothing to cancel: no change has begun, or the collection has switched")
		}
	case c.Model != "":
		if err := server.ChangeModel(s.Ctx, c.Collection, api.ModelChange{Model: c.Model, Using: c.Using, TextField: c.TextField}); err != nil {
			return err
		}
	}
	return c.follow(s, server)
}

// follow prints the progress until the change has ended.
func (c *changeModelCmd) follow(s *session, server *client.Client) error {
	for said := ""; ; {
		info, err := server.Collection(s.Ctx, c.Collection)
		if err != nil {
			return err
		}
		p := info.ModelChange
		if p == nil {
			_, err := fmt.Fprintf(s.Stdout, "%s uses the model %q\n", c.Collection, info.Models[c.Using].Name)
			return err
		}
		line := fmt.Sprintf("%d%% of the points are embedded", 100*p.Embedded/max(p.Points, 1))
		if c.Using = p.Using; p.Switched {
			line = "switched, and embedding the passages of long memories"
		}
		if info.Problem != "" {
			line += "; " + info.Problem
		}
		if p.WithoutText > 0 {
			return errors.New(info.Problem)
		}
		if line != said {
			said = line
			fmt.Fprintln(s.Stderr, line)
		}
		select {
		case <-time.After(changePollInterval):
		case <-s.Ctx.Done():
			return s.Ctx.Err()
		}
	}
}
