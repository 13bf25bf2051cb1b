package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer"
	"github.com/vectord/vectord/internal/terminal"
)

// documentsCmd has the commands that manage documents.
type documentsCmd struct {
	List   documentsListCmd   `cmd:"" help:"List the documents of a collection."`
	Delete documentsDeleteCmd `cmd:"" help:"Delete documents, but not their files."`
}

// documentsFlag names the collection of a command for documents.
type documentsFlag struct {
	Collection string `help:"Collection with the documents." short:"c" default:"documents" placeholder:"NAME"`
}

type documentsListCmd struct {
	documentsFlag `embed:""`
	Prefix        string `help:"Only documents whose names begin with this." placeholder:"TEXT"`
	listFlags     `embed:""`
	serverFlags   `embed:""`
}

// Run prints the documents.
func (c *documentsListCmd) Run(s *session, server *client.Client) error {
	all, err := importer.ListDocuments(s.Ctx, server, c.Collection, c.Prefix)
	if c.Collection == api.DefaultDocumentCollection && api.KindOf(err) == api.KindNotFound {
		err = nil // the first document creates it
	}
	list := c.listing(s, "DOCUMENT", "PASSAGES", "BYTES")
	for i := 0; i < len(all) && err == nil; i++ {
		err = list.add(all[i], all[i].Name, all[i].Passages, all[i].Bytes)
	}
	if err != nil {
		return err
	}
	if len(all) == 0 {
		noteTenants(s, server, c.Collection)
	}
	return list.end("no documents")
}

// noteTenants says how to reach the documents of tenants if a name means a whole collection with a
// tenant field.
func noteTenants(s *session, server *client.Client, collection string) {
	if _, _, ofTenant := api.SplitTenant(collection); ofTenant {
		return
	}
	info, _ := server.Collections().Info(s.Ctx, collection) // without it, there is just no note
	for _, index := range info.Fields {
		if index.IsTenant() {
			fmt.Fprintf(s.Stderr, "note: for the documents of a tenant, give --collection %s or use its token\n", api.OfTenant(collection, "TENANT"))
			return
		}
	}
}

type documentsDeleteCmd struct {
	documentsFlag `embed:""`
	Names         []string `arg:"" optional:"" help:"Names of the documents."`
	Prefix        string   `help:"Instead of names: all documents of this folder, as their names begin." placeholder:"FOLDER"`
	serverFlags   `embed:""`
}

// Validate refuses an unclear selection. kong calls it.
func (c *documentsDeleteCmd) Validate() error {
	if (len(c.Names) == 0) == (c.Prefix == "") {
		return errors.New("expected either names or --prefix")
	}
	return nil
}

// Run deletes the documents.
func (c *documentsDeleteCmd) Run(s *session, server *client.Client) error {
	if c.Prefix != "" { // "docs" must not delete "docs2"
		all, err := importer.ListDocuments(s.Ctx, server, c.Collection, strings.TrimSuffix(c.Prefix, "/")+"/")
		if err != nil {
			return err
		}
		for _, d := range all {
			c.Names = append(c.Names, d.Name)
		}
	}
	deleted, isCounted := 0, true
	for names := range slices.Chunk(c.Names, api.MaxDocuments) {
		n, err := server.Documents().Delete(s.Ctx, c.Collection, names)
		if err != nil {
			return err
		}
		deleted, isCounted = deleted+n, isCounted && n != client.UnknownCount
	}
	if !isCounted {
		_, err := fmt.Fprintln(s.Stdout, "the documents are gone, but the response with their number was lost")
		return err
	}
	if deleted == 0 {
		return errors.New("there are no such documents; vectord documents list shows their names")
	}
	_, err := fmt.Fprintln(s.Stdout, "deleted", terminal.Counted(deleted, "document"))
	return err
}
