//go:build minilm

package minilm

import _ "embed" // for the weights

// Embedded has the converted weights. tools/model puts their file into this folder.
//
//go:embed model.safetensors
var Embedded string
