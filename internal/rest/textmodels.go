package rest

import "github.com/vectord/vectord"

// TextModels is the answer to GET /models.
type TextModels struct {
	Models []TextModel `json:"models"`
}

// TextModel is a vectord.TextModel in an answer.
type TextModel struct {
	Name      string `json:"name"`
	Kind      string `json:"kind"` // dense or sparse
	Size      int    `json:"size,omitempty"`
	TokensMax int    `json:"max_tokens,omitempty"`
	Default   bool   `json:"default"`
}

// TextModelsOf returns the answer for the given models.
func TextModelsOf(models []vectord.TextModel) TextModels {
	out := TextModels{Models: make([]TextModel, len(models))}
	for i, m := range models {
		out.Models[i] = TextModel{m.Name, "dense", m.Size, m.TokensMax, m.Default}
		if m.Size == 0 {
			out.Models[i].Kind = "sparse"
		}
	}
	return out
}
