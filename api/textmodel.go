package api

import (
	"encoding/base64"
	"maps"
	"slices"
	"strings"
)

// TextModel is a model that turns texts into vectors.
type TextModel struct {
	Name      string
	Size      int // number of components of its vectors; 0: the vectors are sparse
	TokensMax int // the model reads only the first tokens of a text; 0: all of them, or unknown
	// Default says that the model embeds the texts that name no model, for vectors of this size.
	Default bool
}

// HasModel reports whether one of the models has a name. Case makes no difference.
func HasModel(models []TextModel, name string) bool {
	return slices.ContainsFunc(models, func(m TextModel) bool { return strings.EqualFold(m.Name, name) })
}

// CollectionModel is the model that a collection has stored for one name of its dense vectors.
type CollectionModel struct {
	Name      string `json:"name"`
	TokensMax int    `json:"max_tokens,omitempty"` // as in TextModel
	// Fingerprint and Label are as in VectorParams, the first in base64. With them, a copy of the
	// collection knows the same model. Over HTTP they are shown only on request.
	Fingerprint string `json:"fingerprint,omitempty"`
	Label       string `json:"label,omitempty"`
}

// Brief returns the model without the fields that only a copy of the collection needs.
func (m CollectionModel) Brief() CollectionModel {
	return CollectionModel{Name: m.Name, TokensMax: m.TokensMax}
}

// Models returns the models that a configuration names, by the names of its dense vectors, or nil
// if it names none.
func (c *CollectionConfig) Models() (models map[string]CollectionModel) {
	for name, v := range c.Params.Vectors {
		if v.Model == "" {
			continue
		}
		if models == nil {
			models = map[string]CollectionModel{}
		}
		models[name] = CollectionModel{v.Model, v.TokensMax, base64.StdEncoding.EncodeToString(v.Fingerprint), v.Label}
	}
	return models
}

// SetModels is the reverse of Models. A new collection keeps these models, even if the server lacks
// them, and gets the default model for its other vectors.
func (c *CollectionConfig) SetModels(models map[string]CollectionModel) error {
	const nameBytesMax, fingerprintBytesMax = 1 << 10, 16 * fingerprintRowBytes
	vectors := maps.Clone(c.Params.Vectors)
	for name, v := range vectors {
		v.Model, v.TokensMax, v.Fingerprint, v.Label, v.Next = "", 0, nil, "", nil
		vectors[name] = v
	}
	for _, name := range slices.Sorted(maps.Keys(models)) {
		m := models[name]
		v, ok := vectors[name]
		fingerprint, err := base64.StdEncoding.DecodeString(m.Fingerprint)
		switch {
		case !ok:
			return Errorf(KindUnprocessable, "models: there are no dense vectors with the name %.80q", name)
		case m.Name == "" || max(len(m.Name), len(m.Label)) > nameBytesMax || m.TokensMax < 0:
			return Errorf(KindUnprocessable, "models: %q needs a name of at most %d bytes, and no negative max_tokens", name, nameBytesMax)
		case err != nil || len(fingerprint)%fingerprintRowBytes != 0 || len(fingerprint) > fingerprintBytesMax:
			return Errorf(KindUnprocessable, "models: the fingerprint of %q is not from a collection's info", name)
		case len(fingerprint) > 0:
			v.Fingerprint = fingerprint
		}
		v.Model, v.TokensMax, v.Label = m.Name, m.TokensMax, m.Label
		vectors[name] = v
	}
	c.Params.Vectors = vectors
	return nil
}

// DefaultModel returns the model for new collections of texts. It is the last dense one of the
// defaults, which is the operator's own if there is any.
func DefaultModel(models []TextModel) (model TextModel, ok bool) {
	for _, m := range models {
		if m.Default && m.Size > 0 {
			model, ok = m, true
		}
	}
	return model, ok
}
