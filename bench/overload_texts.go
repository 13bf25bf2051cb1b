package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
)

const (
	// An upload of texts has overloadPassages passages of overloadWords words. A query has
	// overloadQueryWords.
	overloadPassages   = 8
	overloadWords      = 200
	overloadQueryWords = 8

	// serialMark begins each text. A random number replaces it, so that the server's cache never has
	// the text.
	serialMark = "############"
)

var overloadVocabulary = strings.Fields("river window paper market doctor winter garden invoice flight hotel train rain")

// prepareTexts creates the collection for texts if it is missing, and encodes the requests.
func (r *overloadRun) prepareTexts(ctx context.Context) error {
	collection, tenant, isPart := api.SplitTenant(r.Collection)
	collection += "-texts"
	if isPart {
		collection = api.OfTenant(collection, tenant)
	}

	_, err := r.Client.Collections().Info(ctx, collection)
	if client.StatusOf(err) == http.StatusNotFound {
		err = r.createForTexts(ctx, collection)
	}
	if err != nil {
		return err
	}
	for i := range overloadBodies {
		var points []string
		for j := range overloadPassages {
			points = append(points, fmt.Sprintf(`{"id":%d,"vector":{"text":%q}}`, i*overloadPassages+j, randomText(overloadWords)))
		}
		err := errors.Join(
			r.add(overloadTextSearch, http.MethodPost, collection, "/query?",
				fmt.Appendf(nil, `{"query":{"text":%q}}`, randomText(overloadQueryWords))),
			r.add(overloadTextWrite, http.MethodPut, collection, "?wait=true&",
				fmt.Appendf(nil, `{"points":[%s]}`, strings.Join(points, ","))))
		if err != nil {
			return err
		}
	}
	return nil
}

// createForTexts creates a collection for the server's last dense model, which is the operator's
// own one if there is any.
func (r *overloadRun) createForTexts(ctx context.Context, collection string) error {
	models, err := r.Client.Collections().TextModels(ctx)
	if err != nil {
		return err
	}
	for _, m := range slices.Backward(models) {
		if m.Size > 0 {
			return r.create(ctx, collection, m.Size)
		}
	}
	return errors.New("the server has no model for dense vectors")
}

func randomText(words int) string {
	text := []string{serialMark}
	for range words {
		text = append(text, overloadVocabulary[rand.IntN(len(overloadVocabulary))])
	}
	return strings.Join(text, " ")
}

// withNewTexts returns a copy of an encoded request, with texts that were never sent before.
func withNewTexts(request []byte) []byte {
	return bytes.ReplaceAll(request, []byte(serialMark), fmt.Appendf(nil, "%0*d", len(serialMark), rand.Int64N(1e12)))
}
