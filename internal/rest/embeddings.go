package rest

import (
	"encoding/base64"
	"encoding/binary"
	"math"
	"strconv"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// This file has the JSON of OpenAI's API for embeddings. As on Qdrant's routes, unknown fields are
// ignored.

// Embeddings is the body of POST /v1/embeddings.
type Embeddings struct {
	Model      string   // empty: the server's choice
	Texts      []string // at least one; none is empty
	InputType  string   // InputQuery, InputPassage, or empty if the client does not say
	Dimensions int      // that the client expects; 0: any
	Base64     bool     // the response has vectors as bytes instead of numbers
}

// The values of Embeddings.InputType.
const (
	InputQuery   = "query"
	InputPassage = "passage"
)

type embeddingsJSON struct {
	Model          string    `json:"model"`
	Input          inputJSON `json:"input"`
	InputType      string    `json:"input_type"` // not OpenAI's, but several other servers know it
	Dimensions     *int      `json:"dimensions"`
	EncodingFormat string    `json:"encoding_format"`
}

// ReadEmbeddings reads the body of POST /v1/embeddings. It replaces invalid Unicode, because
// clients in JavaScript cut texts within surrogate pairs.
func ReadEmbeddings(body []byte) (e Embeddings, err error) {
	var b embeddingsJSON
	if err := decode(body, &b, jsontext.AllowInvalidUTF8(true)); err != nil {
		return e, err
	}

	if err := b.Input.check(); err != nil {
		return e, err
	}
	e.Model, e.Texts = b.Model, b.Input

	switch b.InputType {
	case "":
	case "query", "search_query":
		e.InputType = InputQuery
	case "passage", "document", "search_document":
		e.InputType = InputPassage
	default:
		return e, OutOfRange("input_type", api.Excerpt(b.InputType), "query or passage")
	}

	switch b.EncodingFormat {
	case "", "float":
	case "base64":
		e.Base64 = true
	default:
		return e, OutOfRange("encoding_format", api.Excerpt(b.EncodingFormat), "float or base64")
	}

	if b.Dimensions != nil {
		if e.Dimensions = *b.Dimensions; e.Dimensions < 1 {
			return e, OutOfRange("dimensions", e.Dimensions, "1 or larger")
		}
	}
	return e, nil
}

// inputJSON is one text, or a list of texts.
type inputJSON []string

func (in *inputJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if d.PeekKind() == '"' {
		*in = make([]string, 1)
		return readElement(d, &(*in)[0])
	}
	return readElements(d, (*[]string)(in), maxListLength, readInputText)
}

func readInputText(d *jsontext.Decoder, text *string) error {
	if kind := d.PeekKind(); kind == '0' || kind == '[' {
		return api.Errorf(api.KindInvalid, "expected texts, got token numbers, which only OpenAI's models understand: "+
			"in LangChain, pass check_embedding_ctx_length=False to OpenAIEmbeddings")
	}
	return readElement(d, text)
}

func (in inputJSON) check() error {
	if in == nil {
		return missing("input")
	}
	if len(in) == 0 {
		return InBody(api.Errorf(api.KindInvalid, "input: the list is empty"))
	}

	for i, text := range in {
		if text == "" {
			return InBody(api.Errorf(api.KindInvalid, "input: text %d is empty", i))
		}
	}
	return nil
}

// ResponseBytes returns the largest size of the response for vectors with dim components, unless
// the name of the model is very long.
func (e *Embeddings) ResponseBytes(dim int) int {
	const frameBytes, itemBytes = 512, 64
	const numberBytes = 14 // the usual number is shorter, which makes up for the few longer ones

	vectorBytes := dim * numberBytes
	if e.Base64 {
		vectorBytes = base64.StdEncoding.EncodedLen(4 * dim)
	}
	return frameBytes + len(e.Texts)*(itemBytes+vectorBytes)
}

// AppendResponse appends the response. tokens is the number that the model has read.
func (e *Embeddings) AppendResponse(dst []byte, model string, vectors [][]float32, tokens int) []byte {
	var raw []byte // the bytes of one vector

	dst = append(dst, `{"object":"list","data":`...)
	dst = AppendArray(dst, len(vectors), func(dst []byte, i int) []byte {
		dst = append(dst, `{"object":"embedding","index":`...)
		dst = strconv.AppendInt(dst, int64(i), 10)
		dst = append(dst, `,"embedding":`...)
		if !e.Base64 {
			return append(AppendFloats(dst, vectors[i]), '}')
		}

		raw = raw[:0]
		for _, x := range vectors[i] {
			raw = binary.LittleEndian.AppendUint32(raw, math.Float32bits(x))
		}
		dst = base64.StdEncoding.AppendEncode(append(dst, '"'), raw)
		return append(dst, `"}`...)
	})

	dst = AppendString(append(dst, `,"model":`...), model)
	dst = strconv.AppendInt(append(dst, `,"usage":{"prompt_tokens":`...), int64(tokens), 10)
	dst = strconv.AppendInt(append(dst, `,"total_tokens":`...), int64(tokens), 10)
	return append(dst, "}}"...)
}

// OpenAIModels is the response to GET /v1/models.
type OpenAIModels struct {
	Object string        `json:"object"`
	Data   []openAIModel `json:"data"`
}

type openAIModel struct {
	ID      string `json:"id"`
	Object  string `json:"object"`
	Created int    `json:"created"` // unknown, but clients require it
	OwnedBy string `json:"owned_by"`
}

// OpenAIModelsOf returns the response that lists the models with the given names.
func OpenAIModelsOf(names []string) OpenAIModels {
	list := OpenAIModels{Object: "list"}
	for _, name := range names {
		list.Data = append(list.Data, openAIModel{ID: name, Object: "model", OwnedBy: "vectord"})
	}
	return list
}

// AppendOpenAIError appends an error in OpenAI's form. kind is its type, and code may be empty.
func AppendOpenAIError(dst []byte, message, kind string, code api.Code) []byte {
	dst = AppendString(append(dst, `{"error":{"message":`...), message)
	dst = AppendString(append(dst, `,"type":`...), kind)

	dst = append(dst, `,"param":null,"code":`...)
	if code == "" {
		dst = append(dst, "null"...)
	} else {
		dst = AppendString(dst, string(code))
	}
	return append(dst, "}}\n"...)
}
