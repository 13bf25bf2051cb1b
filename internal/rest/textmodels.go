package rest

import "github.com/vectord/vectord/api"

// TextModels is the response to GET /models.
type TextModels struct {
	Models []TextModel `json:"models"`
}

// TextModel is an api.TextModel in a response.
type TextModel struct {
	Name      string `json:"name"`
	Kind      string `json:"kind"` // dense or sparse
	Size      int    `json:"size,omitempty"`
	TokensMax int    `json:"max_tokens,omitempty"`
	Default   bool   `json:"default"`
}

// TextModelsOf returns the response for the given models.
func TextModelsOf(models []api.TextModel) TextModels {
	out := TextModels{Models: make([]TextModel, len(models))}
	for i, m := range models {
		out.Models[i] = TextModel{m.Name, "dense", m.Size, m.TokensMax, m.Default}
		if m.Size == 0 {
			out.Models[i].Kind = "sparse"
		}
	}
	return out
}
