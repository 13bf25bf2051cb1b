package added

import (
	"fmt"
	"slices"
)

// Around is a post_processor in tokenizer.json. It defines the tokens that are added before and
// after every text.
type Around struct {
	Type string `json:"type"`

	// For the type TemplateProcessing:
	Single []struct {
		Special *struct {
			ID string `json:"id"`
		} `json:"SpecialToken"`
	} `json:"single"`
	Tokens map[string]struct {
		Rows []uint32 `json:"ids"`
	} `json:"special_tokens"`

	// For the types BertProcessing and RobertaProcessing, a text and its row:
	First [2]any `json:"cls"`
	Last  [2]any `json:"sep"`
}

// Rows returns the rows of the tokens before and after a text. They must be below count. A nil
// Around adds no tokens.
func (a *Around) Rows(count int) (first, last []uint32, err error) {
	if a == nil {
		return nil, nil, nil
	}
	switch a.Type {
	case "TemplateProcessing":
		into := &first
		for _, part := range a.Single {
			if part.Special == nil { // the text
				into = &last
				continue
			}
			*into = append(*into, a.Tokens[part.Special.ID].Rows...)
		}
	case "BertProcessing", "RobertaProcessing":
		before, hasBefore := a.First[1].(float64)
		after, hasAfter := a.Last[1].(float64)
		if !hasBefore || !hasAfter {
			return nil, nil, fmt.Errorf("post_processor: cls is %v and sep is %v, expected a text and an id each", a.First, a.Last)
		}
		first, last = []uint32{uint32(before)}, []uint32{uint32(after)}
	default:
		return nil, nil, fmt.Errorf("post_processor %q is not supported, expected TemplateProcessing, BertProcessing "+
			"or RobertaProcessing", a.Type)
	}
	for _, row := range slices.Concat(first, last) {
		if int(row) >= count {
			return nil, nil, fmt.Errorf("post_processor: there is no token %d", row)
		}
	}
	return first, last, nil
}
