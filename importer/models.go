package importer

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/internal/transfer"
	"github.com/vectord/vectord/internal/payload"
)

// checkModels refuses an export if its vectors and the existing collection have different models.
func (im *tableImport) checkModels(t *target) error {
	exported, err := im.table.Settings()
	if exported == nil || len(exported.Models) == 0 || im.IgnoreModel {
		return err
	}
	models, err := im.server.CollectionModels(im.Ctx, im.wholeCollection()) // the tenant may have no key yet
	if err != nil {
		return err
	}
	if err := transfer.CompareModels(im.Stderr, im.Collection, t.Config.Params.Vectors, models, exported.Models); err != nil {
		if im.restores {
			return err
		}
		return fmt.Errorf("%w: name a new collection and add --create; --ignore-model imports anyway", err)
	}
	t.labels = passageLabels{}
	for name, m := range exported.Models {
		if from, to := cmp.Or(m.Label, m.Name), cmp.Or(models[name].Label, models[name].Name, m.Name); from != to {
			t.labels[from] = to
		}
	}
	return nil
}

// passageLabels maps the labels of an export's models to the labels that the target has for the
// same models. They differ if only one side has ever changed its model, and searches would then
// ignore the passages of long memories.
type passageLabels map[string]string

var passagesPath, _ = payload.ParsePath(api.PassagesKey)

// replace returns a payload whose passages have the target's label.
func (l passageLabels) replace(object []byte) ([]byte, error) {
	if len(l) == 0 || !bytes.Contains(object, []byte(api.PassagesKey)) {
		return object, nil
	}
	var memory struct {
		Passages struct {
			Model string `json:"model"`
		} `json:"_passages"`
	}
	_ = json.Unmarshal(object, &memory) // other points may have anything there
	if memory.Passages.Model = l[memory.Passages.Model]; memory.Passages.Model == "" {
		return object, nil
	}
	label, err := json.Marshal(memory.Passages)
	if err == nil {
		object, _, err = payload.SetKeys(object, label, passagesPath, math.MaxInt)
	}
	return object, err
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
		command := fmt.Sprintf("vectord change-model %s MODEL --keep-vectors", im.wholeCollection())
		if name != "" {
			command += " --using " + name
		}
		fmt.Fprintf(im.Stderr, "note: searches by text will use %q, which has the size of the vectors. "+
			"If another model has made them, run %s\n", chosen[name].Name, command)
	}
}
