package llm

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/vectord/vectord/api"
)

// tooLong matches the reasons for a text that will never fit. llama.cpp refuses such a text with
// status 500, and OpenAI with 429. Only the reason tells these responses from a temporary failure.
var tooLong = regexp.MustCompile(
	`(?i)\b(input|prompt)\b.{0,40}\b(is too (large|long)|is larger than|exceeds)|^request too large`)

// noCredit is the code with which OpenAI says that somebody must pay first. Its status is 429.
const noCredit = "insufficient_quota"

// invalidRequestError is a refusal that other options in the request may avoid.
type invalidRequestError struct {
	error
	param string // the field of the request that the endpoint blames; may be empty
}

func (e *invalidRequestError) Unwrap() error { return e.error }

// refusal returns the error for a response with another status than 200. It is an *attemptError if
// the same request may succeed later.
func (e *Endpoint) refusal(response *http.Response) error {
	body, _ := io.ReadAll(io.LimitReader(response.Body, errorBytes)) // part of a reason is better than none
	said := decodeRefusal(body)
	status, reason := response.StatusCode, e.presentable(said.reason)
	answer := " answers " + response.Status + ": " + reason
	switch {
	case status == http.StatusUnauthorized, status == http.StatusForbidden, status == http.StatusProxyAuthRequired:
		// The reason may quote a part of the key, so only the operator gets it.
		e.options.Logger.Warn("the "+e.options.What+" refuses the key", "model", e.options.Model, "reason", reason)
		return e.Errorf(api.KindInternal, " answers %s", response.Status)
	case status == http.StatusBadRequest, status == http.StatusUnprocessableEntity:
		return &invalidRequestError{e.Errorf(api.KindUnprocessable, "%s", answer), said.param}
	case status == http.StatusRequestEntityTooLarge, tooLong.MatchString(reason):
		return e.Errorf(api.KindUnprocessable, "%s", answer)
	case isTemporary(status) && said.code != noCredit && said.kind != noCredit:
		err := errors.New("the " + e.options.What + answer)
		return &attemptError{shown: err.Error(), cause: err, retryAfter: retryAfter(response.Header.Get("Retry-After"))}
	}
	err := e.Errorf(api.KindUnsupported, "%s", answer)
	e.options.Logger.Warn("a request to the "+e.options.What+" failed", "model", e.options.Model, "error", err)
	return err
}

func isTemporary(status int) bool {
	return status == http.StatusRequestTimeout || status == http.StatusTooManyRequests ||
		status >= 500 && status != http.StatusNotImplemented && status != http.StatusHTTPVersionNotSupported
}

// refusalBody has the fields of an error response. Each may be empty.
type refusalBody struct{ reason, kind, code, param string }

func decodeRefusal(body []byte) refusalBody {
	var fields map[string]any
	if json.Unmarshal(body, &fields) != nil {
		if text := strings.TrimSpace(string(body)); !strings.HasPrefix(text, "<") { // not a proxy's HTML page
			return refusalBody{reason: text}
		}
		return refusalBody{}
	}
	if inner, ok := fields["error"].(map[string]any); ok { // OpenAI, llama.cpp
		fields = inner
	}

	field := func(key string) string {
		text, _ := fields[key].(string)
		return text
	}
	reason := cmp.Or(field("message"), field("error"), field("detail")) // vLLM; Ollama and TEI; FastAPI
	return refusalBody{reason: reason, kind: field("type"), code: field("code"), param: field("param")}
}

// presentable shortens a reason to one line, and removes the key and the endpoint's host from it.
func (e *Endpoint) presentable(reason string) string {
	if e.options.Key != "" {
		reason = strings.ReplaceAll(reason, e.options.Key, "[key]")
	}
	if u, err := url.Parse(e.options.URL); err == nil {
		// A bare name such as "ollama" or "embeddings" is also an ordinary word.
		if strings.ContainsAny(u.Host, ".:") {
			reason = strings.ReplaceAll(reason, u.Host, "[host]")
		}
	}
	return shorten(cmp.Or(strings.Join(strings.Fields(reason), " "), "no reason is given"))
}

func shorten(text string) string {
	runes := []rune(text)
	if len(runes) > errorShown {
		return string(runes[:errorShown]) + "…"
	}
	return string(runes)
}
