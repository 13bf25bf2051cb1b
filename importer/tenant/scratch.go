package tenant

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/internal/transfer"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/terminal"
)

// Only the server can read a backup or embed texts. So a restore may first load the points into a
// scratch collection, and export the tenant's from there. The tenant sees nothing of that.

// scratchName matches the names of scratch collections.
var scratchName = regexp.MustCompile(`^restoring-[0-9a-f]{16}$`)

// ReplacePart resets the tenant's points in a collection to an earlier copy. load must
// create that copy of the whole collection under the given name. ReplacePart deletes it again.
func (t *Data) ReplacePart(ctx context.Context, collection string, load func(as string) error, stdout, stderr io.Writer) (err error) {
	s, err := t.begin(ctx, stdout, stderr)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.removeFolders()) }()
	dir, err := s.exportFromScratch(collection, func(scratch string) error {
		if err := load(scratch); err != nil {
			return err
		}
		return s.checkPresent(scratch)
	})
	if err != nil {
		return err
	}
	if err := s.checkTextFields(dir, collection); err != nil {
		return err
	}
	p, err := s.prepareRestore(dir, collection, true)
	if err != nil {
		return err
	}
	return s.restoreParts(true, p)
}

// checkPresent returns an error if a restored copy does not know the tenant. A misspelt name must
// not look like a success.
func (s *session) checkPresent(scratch string) error {
	p, err := s.partOf(scratch)
	if err != nil {
		return err
	}
	if n, err := s.count(p); err != nil || n > 0 || p.own != nil {
		return err
	}
	return fmt.Errorf("the file has no points of tenant %q", s.Name)
}

// exportFromScratch lets load create a scratch collection. It returns a temporary folder that has
// the tenant's points from there, as the export of the given collection.
func (s *session) exportFromScratch(collection string, load func(as string) error) (dir string, err error) {
	// If the command is killed, the next one deletes the copy that it has left.
	name := fmt.Sprintf("restoring-%.8x", sha256.Sum256([]byte(api.OfTenant(collection, s.Name))))
	remove := func() error {
		_, err := s.server.Collections().Delete(context.WithoutCancel(s.Ctx), name)
		return err
	}
	if err := remove(); err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, remove()) }()
	if err := load(name); err != nil && s.Ctx.Err() != nil {
		return "", fmt.Errorf("%w; the tenant's points are as before, but the server may still finish the copy %q: delete that", err, name)
	} else if err != nil {
		return "", err
	}
	p, err := s.partOf(name)
	if err != nil {
		return "", err
	}
	if dir, err = os.MkdirTemp("", "vectord-restore-"); err != nil {
		return "", err
	}
	s.folders = append(s.folders, dir)
	return dir, s.exportOf(p, dir, collection).Run(s.Ctx, io.Discard, s.Stderr)
}

func (s *session) removeFolders() (err error) {
	for _, dir := range s.folders {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return err
}

// withPresentModels returns a folder with a collection's export whose vectors come from the present
// models of the collection. That is dir, or a temporary copy.
func (s *session) withPresentModels(dir, collection string) (string, error) {
	load := s.importOf(dir, collection)
	changes, err := s.modelChanges(load.Files, collection)
	if err != nil || len(changes) == 0 {
		return dir, err
	}
	return s.exportFromScratch(collection, func(scratch string) error {
		load.Collection = api.OfTenant(scratch, s.Name)
		if err := load.Restore(s.Ctx, io.Discard, io.Discard); err != nil {
			return err
		}
		for _, c := range changes {
			fmt.Fprintf(s.Stderr, "embedding the payload key %q of collection %q with %s\n", c.TextField, collection, c.Model)
			if err := s.changeModel(scratch, c); err != nil {
				return err
			}
		}
		return nil
	})
}

// modelChanges returns the changes that give an export the models of its collection, if any.
func (s *session) modelChanges(files []string, collection string) (changes []api.ModelChange, _ error) {
	info, err := s.server.CollectionWithFingerprints(s.Ctx, collection)
	if client.StatusOf(err) == http.StatusNotFound {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	exported, err := settingsOf(files)
	if exported == nil {
		return nil, err
	}
	vectors := exported.Config.Params.Vectors
	for _, name := range slices.Sorted(maps.Keys(vectors)) {
		plain := name == "" || len(vectors) == 1
		field, now := s.TextFields[name], info.Models[name]
		if plain {
			field = cmp.Or(field, s.TextFields[""])
		}
		_, known := exported.Models[name]
		switch _, differs := transfer.CompareModels(io.Discard, collection, []string{name}, info.Config.Params.Vectors, info.Models, exported.Models); {
		case field != "" && (differs != nil || !known && now.Name != ""):
			changes = append(changes, api.ModelChange{Model: now.Name, Using: name, TextField: field})
		case differs == nil:
		case plain:
			return nil, fmt.Errorf("%w: add --text-field text to embed its texts again, or name their other payload key there", differs)
		default:
			return nil, fmt.Errorf("%w: add --text-field %s=KEY to embed the texts in that payload key again", differs, name)
		}
	}
	return changes, nil
}

// settingsOf returns the settings of an export, or nil if the files are none.
func settingsOf(files []string) (*table.Settings, error) {
	t, err := table.Open(files, table.Options{})
	if err != nil {
		return nil, err
	}
	defer t.Close()
	return t.Settings()
}

// checkTextFields returns an error if a text field is for a vector that none of the exported
// collections has.
func (s *session) checkTextFields(dir string, collections ...string) error {
	vectors := api.VectorsParams{}
	for _, name := range collections {
		exported, err := settingsOf(s.importOf(dir, name).Files)
		if err != nil {
			return fmt.Errorf("collection %q: %w", name, err)
		} else if exported != nil {
			maps.Copy(vectors, exported.Config.Params.Vectors)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.TextFields)) {
		if _, ok := vectors[name]; !ok && name != "" {
			return fmt.Errorf("--text-field: no restored collection has a dense vector %q", name)
		}
	}
	return nil
}

// changeModel changes a model of a scratch collection, and waits for the end.
func (s *session) changeModel(scratch string, c api.ModelChange) error {
	if err := s.server.Collections().ChangeModel(s.Ctx, scratch, c); err != nil {
		return err
	}

	err := awaitModel(s.Ctx, s.Stderr, c.TextField, func() (api.CollectionInfo, error) { return s.server.Collections().Info(s.Ctx, scratch) })
	if err != nil {
		return err
	}

	n, err := s.server.Points().Count(s.Ctx, scratch, api.CountRequest{Filter: api.SetAsidePoints(c.Using)})
	if n > 0 {
		fmt.Fprintf(s.Stderr, "warning: restoring %s without a text and without a vector. Their old vectors are in the "+
			"payload key %s: find them by that key, and store them again with a new vector\n",
			terminal.Counted(n, "point"), api.FormerVectorsKey)
	}
	return err
}

// awaitModel reads the info of a collection until its change of the model has ended. A problem
// counts only if the change stands still, because a missing old model is one too.
func awaitModel(ctx context.Context, stderr io.Writer, textField string, read func() (api.CollectionInfo, error)) error {
	bar := terminal.NewProgress(stderr)
	defer bar.Clear()
	for embedded, working := 0, time.Now(); service.Sleep(ctx, transfer.PollInterval) == nil; {
		info, err := read()
		switch p := info.ModelChange; {
		case err != nil || p == nil:
			return err
		case p.WithoutText > 0:
			return fmt.Errorf("the payload key %q has no usable text in %s: name the right key with --text-field, "+
				"or import the file into a new collection, give these points a text there, and export the tenant again "+
				"(the server said about its temporary copy: %s)", textField, terminal.Counted(p.WithoutText, "point"), info.Problem)
		case info.Problem == "" || p.Embedded != embedded:
			embedded, working = p.Embedded, time.Now()
			bar.Show(fmt.Sprintf("%d of %d points embedded", p.Embedded, p.Points))
		case time.Since(working) >= transfer.BlockedWaitMax:
			return fmt.Errorf("the texts cannot be embedded: %s", info.Problem)
		}
	}
	return ctx.Err()
}
