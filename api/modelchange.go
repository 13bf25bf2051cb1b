package api

// ModelChange asks a collection to embed its texts again with another model.
type ModelChange struct {
	Model string `json:"model"`           // one of the server's models
	Using string `json:"using,omitempty"` // the name of the dense vectors
	// TextField is the payload key with the text of each point. "": "text", where memories and
	// documents have theirs.
	TextField string `json:"text_field,omitempty"`
	// KeepVectors says that the model has made the stored vectors, so that nothing is embedded again.
	// It is for vectors without a fingerprint, and fails if they have another model's.
	KeepVectors bool `json:"keep_vectors,omitempty"`
}

// Check returns an error if the change names no model, or its fields contradict each other.
func (c *ModelChange) Check() error {
	if c.Model == "" {
		return Errorf(KindInvalid, "model: missing")
	}
	if c.KeepVectors && c.TextField != "" {
		return Errorf(KindInvalid, "text_field: no text is embedded with keep_vectors")
	}
	return CheckVectorName(c.Using)
}

// NextModel describes the vectors that will replace a name's vectors. Its JSON form is part of the
// log's format.
type NextModel struct {
	Number      uint16           `json:"number"` // stands for the new vectors in storage
	Size        int              `json:"size"`
	Model       string           `json:"model"`
	TokensMax   int              `json:"max_tokens,omitempty"`
	Fingerprint ModelFingerprint `json:"fingerprint"`
	TextField   string           `json:"text_field"`
}

// ModelChangeProgress describes a running change of a collection's model.
type ModelChangeProgress struct {
	Model string `json:"model"`
	Using string `json:"using,omitempty"`
	// Switched says that the new model is in use. Only the passages of long memories are left.
	Switched bool `json:"switched"`
	Points   int  `json:"points"`   // points with a vector of this name
	Embedded int  `json:"embedded"` // those of them that have a vector of the new model
	// WithoutText is the number of points that hold up the switch, because they have no text.
	WithoutText int `json:"without_text,omitempty"`
}

// FormerVectorsKey is the payload key with the vectors that a change of the model has set aside, by
// their names.
const FormerVectorsKey = "_former_vectors"

// SetAsidePoints selects the points whose vector a change of the model has set aside, and that have
// no new one under this name.
func SetAsidePoints(using string) *Filter {
	return &Filter{MustNot: []Condition{{HasVector: &using}, {IsEmpty: FormerVectorsKey}}}
}
