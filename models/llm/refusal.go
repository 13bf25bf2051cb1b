package llm

import (
	"bytes"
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

var (
	// tooLong matches reasons which say that a text will never fit. llama.cpp gives such a reason with
	// status 500, and OpenAI with 429.
	tooLong = regexp.MustCompile(
		`(?i)\b(input|prompt)\b.{0,40}\b(is too (large|long)|is larger than|exceeds)|^request too large`)
	// noCredit is the code with which OpenAI says that somebody must pay first. Its status is 429.
	noCredit = []byte(`"insufficient_quota"`)
)

// refusal returns the error for a response with another status than 200. It is an *attemptError if
// the same request may succeed later.
func (e *Endpoint) refusal(response *http.Response) error {
	body, _ := io.ReadAll(io.LimitReader(response.Body, errorBytes)) // part of a reason is better than none
	status, reason := response.StatusCode, e.presentable(reasonIn(body))
	answer := " answers " + response.Status + ": " + reason
	switch {
	case status == http.StatusUnauthorized, status == http.StatusForbidden, status == http.StatusProxyAuthRequired:
		// The reason may quote a part of the key, so only the operator gets it.
		e.options.Logger.Warn("the "+e.options.What+" refuses the key", "model", e.options.Model, "reason", reason)
		return e.Errorf(api.KindInternal, " answers %s", response.Status)
	case status == http.StatusBadRequest, status == http.StatusRequestEntityTooLarge,
		status == http.StatusUnprocessableEntity, tooLong.MatchString(reason):
		return e.Errorf(api.KindUnprocessable, "%s", answer)
	case isTemporary(status) && !bytes.Contains(body, noCredit):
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

// reasonIn returns the message in the body of an error response, or "" if there is none.
func reasonIn(body []byte) string {
	var fields map[string]any
	if json.Unmarshal(body, &fields) != nil {
		if text := strings.TrimSpace(string(body)); !strings.HasPrefix(text, "<") { // not a proxy's HTML page
			return text
		}
		return ""
	}
	if inner, ok := fields["error"].(map[string]any); ok { // OpenAI, llama.cpp
		fields = inner
	}
	for _, key := range []string{"message", "error", "detail"} { // vLLM; Ollama and TEI; FastAPI
		if text, ok := fields[key].(string); ok && text != "" {
			return text
		}
	}
	return ""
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
