package main

import (
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// checkModels refuses an export if the existing collection embeds texts with another model than the
// one that made the exported vectors.
func (im *tableImport) checkModels(t *target) error {
	exported, err := im.table.Settings()
	if exported == nil || len(exported.Models) == 0 || im.IgnoreModel {
		return err
	}
	models, err := im.server.CollectionModels(im.Ctx, im.Collection)
	if err != nil {
		return err
	}
	if err := compareModels(im.Stderr, im.Collection, t.Config.Params.Vectors, models, exported.Models); err != nil {
		return fmt.Errorf("%w: name a new collection and add --create; --ignore-model imports anyway", err)
	}
	return nil
}

// compareModels returns an error if the target of a copy has other models than the source.
// It prints a note if only the names can be compared.
func compareModels(notes io.Writer, collection string, vectors api.VectorsParams, target, source map[string]api.CollectionModel) error {
	for _, name := range slices.Sorted(maps.Keys(source)) {
		want := source[name]
		switch have, ok := target[name]; {
		case !ok:
		case !sameModel(have, want, vectors[name].Distance):
			other := fmt.Sprintf("%q", have.Name)
			if strings.EqualFold(have.Name, want.Name) {
				other = "other weights, prefixes or lengths under that name"
			}
			return differs("the source has the model %q, but collection %q has %s, so searches by text would go wrong",
				want.Name, collection, other)
		case have.Fingerprint != "" && want.Fingerprint == "":
			return differs("the source knows the model %q only by its name, so its vectors may have other weights or lengths "+
				"than the texts of collection %q", want.Name, collection)
		case have.Fingerprint == "" && want.Fingerprint != "":
			fmt.Fprintf(notes, "note: collection %q knows the model %q only by its name, so other weights may go unnoticed. "+
				"A collection that the import creates also gets the fingerprint\n", collection, have.Name)
		}
	}
	return nil
}

// sameModel compares the fingerprints if both models have one, and otherwise the names.
func sameModel(a, b api.CollectionModel, distance api.Distance) bool {
	if a.Fingerprint == "" || b.Fingerprint == "" {
		return strings.EqualFold(a.Name, b.Name)
	}
	first, errA := base64.StdEncoding.DecodeString(a.Fingerprint)
	second, errB := base64.StdEncoding.DecodeString(b.Fingerprint)
	return errA == nil && errB == nil && api.ModelFingerprint(first).Matches(second, distance)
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
		if model := kept[name].Name; !hasModel(loaded, model) {
			fmt.Fprintf(im.Stderr, "note: the collection keeps the exported model %q, and the server has none of that name. "+
				"Vectors work; for texts, restart it with that model as --embed-model, or run vectord change-model\n", model)
		}
	}
	return nil
}

func hasModel(models []api.TextModel, name string) bool {
	return slices.ContainsFunc(models, func(m api.TextModel) bool { return strings.EqualFold(m.Name, name) })
}
