package api

// TextModel is a model that turns texts into vectors.
type TextModel struct {
	Name      string
	Size      int // number of components of its vectors; 0: the vectors are sparse
	TokensMax int // the model reads only the first tokens of a text; 0: all of them, or unknown
	// Default says that the model embeds the texts that name no model, for vectors of this size.
	Default bool
}

// CollectionModel is the model that a collection has stored for one name of its dense vectors.
type CollectionModel struct {
	Name      string `json:"name"`
	TokensMax int    `json:"max_tokens,omitempty"` // as in TextModel
}
