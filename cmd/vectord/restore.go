package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"

	"github.com/alecthomas/kong"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/importer/tenant"
	"github.com/vectord/vectord/node"
)

type restoreCmd struct {
	Snapshot    string     `arg:"" help:"Backup or snapshot: a file, or s3://BUCKET/KEY."`
	DataDir     string     `help:"Directory to restore into, created if missing; it must not contain collections." default:"./data" setting:""`
	Collection  string     `help:"Restore only this collection, or a tenant's part of it as NAME:TENANT, into the running server or cluster at --url." placeholder:"NAME"`
	As          string     `help:"Give the restored collection this new name, and leave the present one as it is." placeholder:"NAME"`
	TextField   textFields `help:"For a tenant whose collection has another model now: embed the texts in this payload key again. Repeatable for named vectors." placeholder:"[VECTOR=]KEY"`
	serverFlags `embed:""`
	Storage     storageFlags `embed:"" prefix:"s3-"`
}

// Help is shown by restore --help.
func (restoreCmd) Help() string {
	return `Restores a backup that vectord backup has written, with points, tasks, queues, agents and states. The data directory must be
empty, and no server may have it open. The backup is checked completely before anything changes. To restore a cluster, restore
its first server. It keeps all shards of distributed collections until other servers join.

Also restores a node's snapshot from POST /snapshots, with all collections and aliases, into a data directory without
collections. This is atomic: a damaged snapshot changes nothing.

With --collection, replaces or creates one collection in a running server or cluster, from a backup or any snapshot. Clients
see the old points until all new ones are there, and a failure changes nothing. A tenant's part is deleted and then imported
instead: stop its writers first, and repeat the command if it fails.

    vectord restore monday.vdsnap --data-dir /var/lib/vectord
    vectord restore monday.vdsnap --collection notes --url http://127.0.0.1:6333
    vectord restore monday.vdsnap --collection notes --as notes-of-monday
    vectord restore monday.vdsnap --collection notes:acme`
}

// Run restores a backup or a snapshot.
func (c *restoreCmd) Run(s *session, line *kong.Context) error {
	given := func(flag string) bool { // on the command line, not as a setting for all commands
		return slices.ContainsFunc(line.Path, func(p *kong.Path) bool { return p.Flag != nil && p.Flag.Name == flag && !p.Resolved })
	}
	switch _, _, ofTenant := api.SplitTenant(c.Collection); {
	case !ofTenant && len(c.TextField) > 0:
		return errors.New("--text-field requires --collection NAME:TENANT: a whole collection comes back with its own model")
	case !given("collection") && c.As != "":
		return errors.New("--as requires --collection")
	case !given("collection") && given("url"):
		return errors.New("--url requires --collection: a running server restores one collection at a time")
	case !given("collection"):
		return c.restoreAll(s)
	case given("data-dir"):
		return errors.New("--collection restores into the running server at --url, and excludes --data-dir")
	}
	if err := c.restoreCollection(s); err != nil {
		return fmt.Errorf("restore collection %q from %s: %w", c.Collection, c.Snapshot, err)
	}
	_, err := fmt.Fprintf(s.Stdout, "restored collection %s from %s\n", cmp.Or(c.As, c.Collection), c.Snapshot)
	return err
}

// restoreCollection restores a collection, or a tenant's part of it, into a running server.
func (c *restoreCmd) restoreCollection(s *session) error {
	if err := api.CheckCollectionOrPart(c.Collection); err != nil {
		return err
	}
	server, err := c.Client(1)
	if err != nil {
		return err
	}
	name, owner, _ := api.SplitTenant(c.Collection)
	switch {
	case owner != "" && c.As != "":
		return errors.New("--as restores a whole collection: leave out the tenant")
	case owner != "":
		t := tenant.Data{Name: owner, Client: c.Client, TextFields: c.TextField}
		return t.ReplacePart(s.Ctx, name, func(as string) error { return c.upload(s, server, name, as) }, s.Stdout, s.Stderr)
	}
	return c.restoreWhole(s, server)
}

// restoreWhole restores a collection with all its tenants.
func (c *restoreCmd) restoreWhole(s *session, server *client.Client) error {
	from, as := "", c.Collection
	if c.As != "" {
		from, as = c.Collection, c.As
		switch _, err := server.Collections().Info(s.Ctx, as); {
		case err == nil: // it might be an alias of the collection itself
			return fmt.Errorf("--as: there is a collection or an alias %q: choose another name, or delete it first", as)
		case api.KindOf(err) != api.KindNotFound:
			return err
		}
	}
	if err := c.upload(s, server, from, as); err != nil {
		return err
	}
	if info, err := server.Collections().Info(s.Ctx, as); err == nil && info.Problem != "" { // such as a missing model
		fmt.Fprintf(s.Stderr, "note: the collection is %s: %s\n", info.Status, info.Problem)
	}
	return nil
}

// upload sends the file to a running server. from is as in api.RecoverOptions.
func (c *restoreCmd) upload(s *session, server *client.Client, from, as string) error {
	var file io.ReadCloser
	bucket, key, remote, err := parseS3(c.Snapshot)
	if err == nil && remote {
		file, err = c.Storage.get(s.Ctx, bucket, key)
	} else if err == nil {
		file, err = os.Open(c.Snapshot)
	}
	if err != nil {
		return err
	}
	defer file.Close()
	err = server.Snapshots().Upload(s.Ctx, as, file, api.RecoverOptions{From: from})
	if api.KindOf(err) == api.KindNotFound {
		aliases, _ := server.Collections().Aliases(s.Ctx) // without them, there is just no advice
		for _, a := range aliases {
			if a.Name == cmp.Or(from, as) {
				return fmt.Errorf("%w; that is an alias, now of %q: name the collection", err, a.Collection)
			}
		}
	}
	return err
}

// restoreAll restores a backup or the snapshot of a node into the data directory.
func (c *restoreCmd) restoreAll(s *session) (err error) {
	if err := node.CheckAge(c.DataDir); err != nil { // before keepPrivate changes the directory
		return err
	}
	if err := keepPrivate(c.DataDir); err != nil {
		return err
	}
	if bucket, key, ok, err := parseS3(c.Snapshot); err != nil {
		return err
	} else if ok {
		backup, err := c.Storage.get(s.Ctx, bucket, key)
		if err != nil {
			return fmt.Errorf("restore %s: %w", c.Snapshot, err)
		}
		defer backup.Close()
		return c.restore(s, backup)
	}
	if is, err := node.IsBackup(c.Snapshot); err != nil {
		return err
	} else if is {
		backup, err := os.Open(c.Snapshot)
		if err != nil {
			return err
		}
		defer backup.Close()
		return c.restore(s, backup)
	}

	if err := engine.CheckNodeSnapshot(s.Ctx, c.Snapshot); err != nil {
		return fmt.Errorf("restore %s: %w", c.Snapshot, err)
	}
	logger := slog.New(slog.NewTextHandler(s.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	n, err := node.Open(node.Config{DataDir: c.DataDir, Logger: logger})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Close()) }()
	if err := n.Engine().RestoreNode(s.Ctx, c.Snapshot); err != nil {
		return fmt.Errorf("restore %s: %w", c.Snapshot, err)
	}
	_, err = fmt.Fprintf(s.Stdout, "restored %d collections to %s\n", len(n.Engine().Collections()), c.DataDir)
	return err
}

// restore restores a backup into the data directory.
func (c *restoreCmd) restore(s *session, backup io.Reader) error {
	if err := node.Restore(c.DataDir, backup); err != nil {
		return err
	}
	_, err := fmt.Fprintf(s.Stdout, "restored %s to %s\n", c.Snapshot, c.DataDir)
	return err
}
