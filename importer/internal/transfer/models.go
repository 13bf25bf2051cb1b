package transfer

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
)

// CompareModels returns an error if the target of a copy has other models than the source for the
// copied vectors, and otherwise the labels that differ. vectors are the target's, because its
// distance decides whether lengths matter. It prints a note if only the names can be compared.
// Vectors without a model in source are a client's. They fit unless the target has changed its
// model.
func CompareModels(notes io.Writer, collection string, copied []string, vectors api.VectorsParams,
	target, source map[string]api.CollectionModel) (PassageLabels, error) {
	labels := PassageLabels{}
	for _, name := range copied {
		want := source[name]
		have, ok := target[name]
		switch {
		case !ok || want.Name == "" && cmp.Or(have.Label, have.Name) == have.Name:
		case want.Name == "":
			return nil, Differs("a client has made the vectors of the source, but collection %q has the model %q", collection, have.Name)
		case !sameModel(have, want, vectors[name].Distance):
			other := fmt.Sprintf("%q", have.Name)
			if strings.EqualFold(have.Name, want.Name) {
				other = "other weights, prefixes or lengths under that name"
			}
			return nil, Differs("the source has the model %q, but collection %q has %s, so searches by text would go wrong",
				want.Name, collection, other)
		case have.Fingerprint != "" && want.Fingerprint == "":
			return nil, Differs("the source knows the model %q only by its name, so its vectors may have other weights or lengths "+
				"than the texts of collection %q", want.Name, collection)
		case have.Fingerprint == "" && want.Fingerprint != "":
			fmt.Fprintf(notes, "note: collection %q knows the model %q only by its name, so other weights may go unnoticed. "+
				"A collection that the import creates also gets the fingerprint\n", collection, have.Name)
		}
		if from, to := cmp.Or(want.Label, want.Name), cmp.Or(have.Label, have.Name, want.Name); from != "" && from != to {
			labels[from] = to
		}
	}
	return labels, nil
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

// PassageLabels maps the labels of a source's models to the labels that the target has for the
// same models. They differ if only one side has ever changed its model, and searches would then
// ignore the passages of long memories.
type PassageLabels map[string]string

var passagesPath, _ = payload.ParsePath(api.PassagesKey)

// Replace returns a payload whose passages have the target's label.
func (l PassageLabels) Replace(object []byte) ([]byte, error) {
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
