package server

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/models/embedding"
)

// This file offers the server's models by OpenAI's API, for applications that make their vectors
// themselves. Every node answers with its own models.
//
// Such applications send a whole document at once, as one large request or as a request for each
// passage, and many never retry. So a request waits for the encoder much longer than others may.
// It waits in a line of its own, and does not count as being served meanwhile.

const (
	openAIPath = "/v1/"

	// embeddingsTimeout is the time after which OpenAI's clients give up.
	embeddingsTimeout = 10 * time.Minute

	// A request with at most shortTextsBytes is probably a person's question, and goes before the
	// batches. If shortRequestsMax of these are running, the next is probably a part of a document.
	shortTextsBytes  = 2 << 10
	shortRequestsMax = 4

	// A request leaves spareFactor times its own memory to others, but at most 1/spareShare of all.
	spareFactor, spareShare = 8, 6

	// truncatedHeader counts the texts of a request that are longer than the model reads.
	truncatedHeader = "Vectord-Truncated-Texts"
)

// embeddingsAPI serves the routes for the clients of OpenAI.
type embeddingsAPI struct {
	models []*embedding.Identified // see Options.Models
	gate   *admission.Gate         // nil: none

	short atomic.Int32 // requests with short texts that have gone before the batches, and still run
}

func (a *embeddingsAPI) routes() []route {
	embed := offeredIf(len(a.models) > 0, "embeddings are not offered by this server", takes(rest.ReadEmbeddings, a.embed))
	return []route{
		{"GET", openAIPath + "models", permissionRead, scopeListed, a.listModels},
		{"POST", openAIPath + "embeddings", permissionRead, scopeListed, embed},
	}
}

func (a *embeddingsAPI) listModels(r *request) error {
	r.text(jsonContentType)
	return r.json(rest.OpenAIModelsOf(a.names()))
}

func (a *embeddingsAPI) embed(r *request, e rest.Embeddings) error {
	model, err := a.modelFor(&e)
	if err != nil {
		return err
	}

	timeout := r.allowed
	if r.params.timeoutSeconds == 0 {
		timeout = max(timeout, embeddingsTimeout)
	}
	ctx, done, err := r.waitLonger(timeout)
	if err != nil {
		return err
	}
	defer done()

	if err := reserveVectors(ctx, r, &e, model.Dim()); err != nil {
		return err
	}
	ctx, leave, err := a.enter(ctx, model, e.Texts)
	if err != nil {
		return r.orShutdown(err)
	}
	defer leave()

	role := roles[e.InputType]
	vectors, err := model.EmbedAs(ctx, role, e.Texts)
	if err != nil {
		return r.orShutdown(fmt.Errorf("model %q: %w", model.Name(), err))
	}

	tokens, truncated := countTokens(model, role, e.Texts)
	if truncated > 0 {
		r.http.Response.Header.Set(truncatedHeader, strconv.Itoa(truncated))
	}

	r.text(jsonContentType)
	r.uncompressed = true // for short texts, compression would add a tenth to the work of the encoder
	r.out = slices.Grow(r.out, e.ResponseBytes(model.Dim()))
	r.out = e.AppendResponse(r.out, model.Name(), vectors, tokens)
	return nil
}

var roles = map[string]embedding.Role{
	"":                embedding.AnyRole,
	rest.InputPassage: embedding.PassageRole,
	rest.InputQuery:   embedding.QueryRole,
}

// names returns the names of the models, the default one first.
func (a *embeddingsAPI) names() (names []string) {
	for _, m := range slices.Backward(a.models) {
		names = append(names, m.Name())
	}
	return names
}

// modelFor returns the model of a request. It never substitutes another model for an unknown one,
// because the client may have vectors of that model already.
func (a *embeddingsAPI) modelFor(e *rest.Embeddings) (*embedding.Identified, error) {
	at := len(a.models) - 1
	if e.Model != "" {
		at = slices.IndexFunc(a.models, func(m *embedding.Identified) bool { return strings.EqualFold(m.Name(), e.Model) })
	}
	if at < 0 {
		return nil, api.Refuse(api.KindNotFound, api.CodeModelNotFound, "the server has no model %q, expected one of %s",
			api.Excerpt(e.Model), strings.Join(a.names(), ", "))
	}

	model := a.models[at]
	if e.Dimensions != 0 && e.Dimensions != model.Dim() {
		return nil, api.Errorf(api.KindInvalid, "dimensions: model %q makes vectors of %d components, not %d",
			model.Name(), model.Dim(), e.Dimensions)
	}
	return model, nil
}

// reserveVectors waits for the memory of the vectors and the response. That comes before the work,
// so that no request is refused after it.
func reserveVectors(ctx context.Context, r *request, e *rest.Embeddings, dim int) error {
	memory := r.reserved.limiter.memory
	needed := 4*dim*len(e.Texts) + e.ResponseBytes(dim)
	if most := memory.RequestBytesMax(); needed > most {
		return api.Errorf(api.KindTooLarge, "the vectors of %d texts would take %d bytes of memory, at most %d are accepted: "+
			"send fewer texts at a time", len(e.Texts), needed, most)
	}

	// A batch holds its memory for minutes, so it must leave some for the writes of its vectors.
	spare := min(spareFactor*needed, memory.Bytes()/spareShare)
	if err := r.reserved.memory.Repeat(ctx, func() error { return r.reserved.takeResponse(needed + spare) }); err != nil {
		return err
	}
	return r.reserved.takeResponse(-spare)
}

// enter decides where the texts of a request wait, and returns the context for the model. The
// caller calls leave after the work.
func (a *embeddingsAPI) enter(ctx context.Context, model *embedding.Identified,
	texts []string) (_ context.Context, leave func(), err error) {
	size := 0
	for _, text := range texts {
		size += len(text)
	}

	if model.IsStatic() && size >= largeBodyBytes { // it has no queue, and computes in this goroutine
		return a.gate.Enter(ctx, admission.Upload)
	}

	ctx = admission.InSideLine(ctx)
	if size > shortTextsBytes {
		return ctx, func() {}, nil
	}
	if a.short.Add(1) > shortRequestsMax {
		a.short.Add(-1)
		return ctx, func() {}, nil
	}
	return admission.AsQuery(ctx), func() { a.short.Add(-1) }, nil
}

// countTokens returns how many tokens the model reads of all texts, and how many texts have more.
func countTokens(model *embedding.Identified, role embedding.Role, texts []string) (tokens, truncated int) {
	for _, text := range texts {
		read, cut := model.CountTokens(role, text)
		tokens += read
		if cut {
			truncated++
		}
	}
	return tokens, truncated
}

// isForOpenAI reports whether a request comes from a client of OpenAI, also if it matches no route.
func isForOpenAI(ctx *fasthttp.RequestCtx) bool {
	return bytes.HasPrefix(ctx.URI().PathOriginal(), []byte(openAIPath))
}

// writeOpenAIError is like writeErrorText for a client of OpenAI.
func writeOpenAIError(response *fasthttp.Response, buffer []byte, status int, e rest.Refusal) {
	kind := "invalid_request_error"
	switch {
	case status == fasthttp.StatusUnprocessableEntity: // OpenAI has only one status for wrong requests
		status = fasthttp.StatusBadRequest
	case status == fasthttp.StatusUnauthorized:
		kind, e.Code = "authentication_error", "invalid_api_key"
	case status == fasthttp.StatusForbidden:
		kind = "permission_error"
	case status == fasthttp.StatusTooManyRequests:
		kind, e.Code = "rate_limit_error", "rate_limit_exceeded"
	case status >= fasthttp.StatusInternalServerError:
		kind = "server_error"
	}

	response.SetStatusCode(status)
	response.Header.SetContentType(jsonContentType)
	response.SwapBody(rest.AppendOpenAIError(buffer[:0], e.Error, kind, e.Code))
}
