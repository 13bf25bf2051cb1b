package importer

import (
	"fmt"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/internal/transfer"
	"github.com/vectord/vectord/internal/terminal"
)

// checkModels refuses an export if its vectors and the existing collection have different models.
func (im *tableImport) checkModels(t *target) error {
	exported, err := im.table.Settings()
	if exported == nil || im.IgnoreModel {
		return err
	}
	present, err := im.server.CollectionWithFingerprints(im.Ctx, im.wholeCollection()) // the tenant may have no key yet
	if err != nil {
		return err
	}
	copied := slices.Sorted(maps.Keys(exported.Config.Params.Vectors))
	t.labels, err = transfer.CompareModels(im.Stderr, im.Collection, copied, t.Config.Params.Vectors, present.Models, exported.Models)
	if err != nil && !im.restores {
		return fmt.Errorf("%w: name a new collection and add --create; --ignore-model imports anyway", err)
	}
	return err
}

// noteAbsentModels mentions the models of a new collection that the server has not loaded.
func (im *tableImport) noteAbsentModels(t *target) error {
	kept := t.Config.Models()
	if len(kept) == 0 {
		return nil
	}
	loaded, err := im.server.Collections().TextModels(im.Ctx)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(kept)) {
		if model := kept[name].Name; !api.HasModel(loaded, model) {
			fmt.Fprintf(im.Stderr, "note: the collection keeps the exported model %q, and the server has none of that name. "+
				"Vectors work; for texts, restart it with that model as --embed-model, or run vectord change-model\n", model)
		}
	}
	return nil
}

// noteAssumedModels mentions the models that the server has chosen for a new collection, by the
// size of its vectors alone.
func (im *tableImport) noteAssumedModels(t *target, chosen map[string]api.CollectionModel) {
	for _, name := range slices.Sorted(maps.Keys(chosen)) {
		if t.exists || t.Config.Params.Vectors[name].Model != "" {
			continue
		}
		command := "change-model --keep-vectors"
		if name != "" {
			command += " --using " + terminal.ShellWord(terminal.Printable(name))
		}
		fmt.Fprintf(im.Stderr, "note: searches by text will use %q, which has the size of the vectors. "+
			"If another model has made them, run %s\n", chosen[name].Name, commandLine(im.URL, command, im.wholeCollection(), "MODEL"))
	}
}
