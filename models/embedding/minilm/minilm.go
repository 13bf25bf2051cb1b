// Package minilm provides the files of all-MiniLM-L6-v2, the built-in sentence encoder.
//
// The vocabulary and the configuration are small, and part of every program. The weights are not in
// the repository. [Source.Fetch] downloads them from their authors, verifies them, converts them to
// int8 and keeps the result in the user's cache, which all clones and programs share.
//
// `make build` copies the converted file into this folder and sets the build tag minilm, which
// embeds it. A program that was built without the tag fetches the weights when it first needs them.
package minilm

import (
	_ "embed" // for the model's files
	"encoding/json"
	"io"

	"github.com/vectord/vectord/models/embedding/bert"
)

// Name is the name of the model, and of its repository on Hugging Face.
const Name = "sentence-transformers/all-MiniLM-L6-v2"

var (
	// Vocabulary is the model's vocab.txt.
	//
	//go:embed vocab.txt
	Vocabulary string

	// ConfigJSON is the model's config.json.
	//
	//go:embed config.json
	ConfigJSON string

	// factors are the factors of the layers' inputs, as bert.Pack measures them with AVX2. Other
	// processors round differently and would measure slightly different ones. With fixed factors,
	// every machine converts the weights to the same bytes, which stored vectors depend on.
	//
	//go:embed factors.safetensors
	factors string
)

// Config returns the shape of the model.
func Config() bert.Config {
	var c bert.Config
	if err := json.Unmarshal([]byte(ConfigJSON), &c); err != nil {
		panic(err) // the program file is damaged, so nothing in it can be trusted
	}
	return c
}

// release pins the weights before and after their conversion.
type release struct {
	revision     string // a commit of the model's repository
	size         int64  // of the original file, in bytes
	originalSum  string // SHA-256
	convertedSum string // SHA-256
	convert      func(w io.Writer, original string) error
}

// pinned are the weights that made the vectors of existing collections. Weights with another
// convertedSum give other vectors, so they would need another Name.
var pinned = release{
	revision:     "1110a243fdf4706b3f48f1d95db1a4f5529b4d41",
	size:         90_868_376,
	originalSum:  "53aa51172d142c89d9012cce15ae4d6cc0ca6895895114379cacb4fab128d9db",
	convertedSum: "bce990c2b650c4a1ddfd4d1cb7e805a680683cf371a409902493c605c8faea78",
	convert:      func(w io.Writer, original string) error { return bert.Pack(w, Config(), original, factors) },
}
