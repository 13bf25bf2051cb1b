package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/vectord/vectord/importer/tenant"
)

type tenantCmd struct {
	List    tenantListCmd    `cmd:"" help:"Show what each tenant keeps, and its quota."`
	Quota   tenantQuotaCmd   `cmd:"" help:"Limit the points, bytes and waiting tasks of one tenant, or of each."`
	Export  tenantExportCmd  `cmd:"" help:"Write a tenant's points, memories, documents, tasks and states to a folder."`
	Restore tenantRestoreCmd `cmd:"" help:"Load a tenant's points, memories, documents, tasks and states from such a folder."`
	Erase   tenantEraseCmd   `cmd:"" help:"Delete all data of a tenant, and purge them from the files of all nodes."`
}

// Help is shown by tenant --help.
func (tenantCmd) Help() string {
	return `A tenant has the shard keys with its name, the points with its name in their tenant field, and the tasks with its name as
their fairness key: see docs/guides/tenants.md. These commands need the API key.

    vectord tenant quota --points 100000 --bytes 1GiB
    vectord tenant export acme ./acme
    vectord tenant erase acme --yes --moved
    vectord tenant restore acme ./acme --url http://other:6333`
}

type tenantFlags struct {
	Name        string `arg:"" help:"The tenant." placeholder:"TENANT"`
	serverFlags `embed:""`
}

func (f *tenantFlags) tenant() *tenant.Data {
	return &tenant.Data{Name: f.Name, Client: f.Client}
}

type tenantExportCmd struct {
	tenantFlags `embed:""`
	Folder      string `arg:"" help:"A new or empty folder." placeholder:"FOLDER"`
}

// Run exports the tenant.
func (c *tenantExportCmd) Run(s *session) error {
	return c.tenant().Export(s.Ctx, c.Folder, s.Stdout, s.Stderr)
}

type tenantRestoreCmd struct {
	tenantFlags `embed:""`
	Folder      string     `arg:"" help:"The folder of an export." placeholder:"FOLDER"`
	Replace     bool       `help:"First delete the points that the tenant has in the exported collections." xor:"points"`
	TasksOnly   bool       `help:"Restore no points, for example to try the refused tasks again." xor:"points,collection,texts"`
	Collection  []string   `help:"Restore only the points of this collection, and no tasks; repeatable." placeholder:"NAME" sep:"none" xor:"collection"`
	TextField   textFields `help:"If a collection has another model now, embed the texts in this payload key again. For memories and documents, it is text. Repeatable for named vectors." placeholder:"[VECTOR=]KEY" xor:"texts"`
}

// textFields has payload keys by the names of vectors.
type textFields map[string]string

// Decode adds the value of one flag.
func (f *textFields) Decode(ctx *kong.DecodeContext) error {
	var value string
	if err := ctx.Scan.PopValueInto("payload key", &value); err != nil {
		return err
	}
	vector, key, named := strings.Cut(value, "=")
	if !named {
		vector, key = "", value
	}
	if key == "" || (*f)[vector] != "" {
		return fmt.Errorf("%q: give one payload key for each vector", value)
	}
	if *f == nil {
		*f = textFields{}
	}
	(*f)[vector] = key
	return nil
}

// Run restores the tenant.
func (c *tenantRestoreCmd) Run(s *session) error {
	t := c.tenant()
	t.TextFields = c.TextField
	o := tenant.RestoreOptions{Replace: c.Replace, TasksOnly: c.TasksOnly, Collections: c.Collection}
	return t.Restore(s.Ctx, c.Folder, o, s.Stdout, s.Stderr)
}

type tenantEraseCmd struct {
	tenantFlags `embed:""`
	Yes         bool `help:"Confirm that the data are to go for good." xor:"yes"`
	DryRun      bool `help:"Only show what would be deleted and cancelled." xor:"yes"`
	Moved       bool `help:"The tenant's unfinished tasks go on at another server, so they must not undo their work here."`
}

// Run erases the tenant.
func (c *tenantEraseCmd) Run(s *session) error {
	fmt.Fprintln(s.Stderr, "erasing ends with a purge; "+purgeNotice)
	if c.Yes {
		return c.tenant().Erase(s.Ctx, c.Moved, s.Stdout, s.Stderr)
	}

	if err := c.tenant().Preview(s.Ctx, s.Stdout, s.Stderr); err != nil || c.DryRun {
		return err
	}
	return errors.New("nothing was erased, because this cannot be undone: add --yes, and run vectord tenant export first if anybody may need the data")
}
