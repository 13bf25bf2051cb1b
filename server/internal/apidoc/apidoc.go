// Package apidoc writes the OpenAPI description of the server's routes.
package apidoc

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/wire"
)

// Route is a route of the server.
type Route struct {
	Method, Path string
	Needs        auth.Permission
	OfTeams      bool // the route also exists below teamPath
}

// teamPath is the prefix of the routes that exist for each team.
const teamPath = "/teams/{team}"

// Content types in the description, without parameters.
const (
	jsonContentType  = "application/json"
	plainContentType = "text/plain"
	fileContentType  = "application/octet-stream"
	formContentType  = "multipart/form-data"
	eventContentType = "text/event-stream"
	anyContentType   = "*/*"
)

// components contains the schemas and parameters that operations refer to.
//
//go:embed openapi.json
var components []byte

// Describe returns the OpenAPI description of the server. It also contains operations that have no
// route, so that a test can find them.
func Describe(routes []Route) []byte {
	var doc map[string]any
	if err := json.Unmarshal(components, &doc); err != nil {
		panic(fmt.Sprintf("openapi.json: %v", err))
	}
	doc["openapi"] = "3.1.0"
	doc["info"] = map[string]any{
		"title": "vectord", "version": api.Version, "license": map[string]any{"name": "Apache-2.0", "identifier": "Apache-2.0"},
		"description": "A vector database that Qdrant's clients can use. docs/reference explains the fields and shows each operation.",
	}
	served := map[string]Route{}
	for _, rt := range routes {
		served[rt.Method+" "+rt.Path] = rt
	}
	paths := map[string]map[string]any{}
	for name, o := range operations {
		rt := served[name]
		rt.Method, rt.Path, _ = strings.Cut(name, " ")
		if paths[rt.Path] == nil {
			paths[rt.Path] = map[string]any{}
		}
		paths[rt.Path][strings.ToLower(rt.Method)] = o.describe(&rt)
	}
	doc["paths"] = paths
	out, err := json.Marshal(doc)
	if err != nil {
		panic(fmt.Sprintf("describe the API: %v", err))
	}
	return out
}

// queryParameters has the names of the query parameters of each operation that only vectord has.
var queryParameters = sync.OnceValue(func() map[string][]string {
	var doc struct {
		Components struct {
			Parameters map[string]struct{ Name, In string }
		}
	}
	if err := json.Unmarshal(components, &doc); err != nil {
		panic(fmt.Sprintf("openapi.json: %v", err))
	}
	all := map[string][]string{}
	for operation, o := range operations {
		if !o.own && !slices.Contains(ownTags, o.tag) {
			continue
		}
		names := []string{}
		for parameter := range strings.FieldsSeq(o.params + " " + everyParams) {
			if p := doc.Components.Parameters[parameter]; p.In == "query" && !slices.Contains(names, p.Name) {
				names = append(names, p.Name)
			}
		}
		all[operation] = names
	}
	return all
})

// QueryParameters returns the names of the query parameters of an operation. It returns nil for
// operations that clients of other servers use, too, because these may send more parameters.
func QueryParameters(method, path string) []string { return queryParameters()[method+" "+path] }

// describe returns the OpenAPI description of the operation.
func (o *operation) describe(rt *Route) map[string]any {
	security := []any{map[string]any{"api-key": []any{}}, map[string]any{"bearer": []any{}}}
	if rt.Needs == auth.Open {
		security = []any{}
	}
	parameters := []any{}
	for segment := range strings.SplitSeq(rt.Path, "/") {
		if name, ok := strings.CutPrefix(segment, "{"); ok {
			parameters = append(parameters, component("parameters", strings.TrimSuffix(name, "}")))
		}
	}
	for name := range strings.FieldsSeq(o.params) {
		parameters = append(parameters, component("parameters", name))
	}
	out := map[string]any{
		"operationId": operationID(rt), "tags": []any{o.tag}, "summary": o.summary, "description": "Needs the permission " + rt.Needs.String() + ".",
		"security": security, "parameters": parameters, "responses": o.responses(rt),
	}
	if rt.OfTeams {
		out["servers"] = []any{
			map[string]any{"url": "/", "description": "The cluster's own tasks."},
			map[string]any{"url": teamPath, "description": "The tasks of a team.",
				"variables": map[string]any{"team": map[string]any{"default": "a"}}},
		}
	}
	if o.body != "" {
		kind := jsonContentType
		switch o.body {
		case "UploadSnapshot":
			kind = formContentType
		case "AnyContent":
			kind = anyContentType
		}
		forms := content(kind, component("schemas", o.body))
		if o.body == "Upsert" {
			forms[wire.UpsertType] = map[string]any{"schema": map[string]any{"type": "string", "format": "binary"}}
		}
		out["requestBody"] = map[string]any{"required": true, "content": forms}
	}
	return out
}

func (o *operation) responses(rt *Route) map[string]any {
	text := map[string]any{"type": "string"}
	result := text
	if list, ok := strings.CutPrefix(o.result, "[]"); ok {
		result = map[string]any{"type": "array", "items": component("schemas", list)}
	} else if o.result != "" {
		result = component("schemas", o.result)
	}
	success := content(o.bare, result)
	if o.bare == "" {
		success = content(jsonContentType, map[string]any{
			"type": "object", "required": []any{"result", "status", "time"}, "properties": map[string]any{
				"result": result, "missing_shards": map[string]any{"type": "array", "items": map[string]any{"type": "integer"}, "description": "The shards that did not answer; only with allow_missing_shards."},
				"ledger_entries": map[string]any{"type": "array", "items": map[string]any{"type": "integer"}, "description": "The entries that the request has written; only from members of a ledger."},
				"status":         map[string]any{"const": "ok"}, "time": map[string]any{"type": "number", "description": "Seconds."}},
		})
	}
	if strings.Contains(o.params, "profile_debug") {
		success[plainContentType] = map[string]any{"schema": text}
	}
	refused, failed := content(jsonContentType, component("schemas", "Error")),
		content(jsonContentType, component("schemas", "Error"))
	if rt.Needs != auth.Open { // a wrong key is answered with plain text
		refused[plainContentType] = map[string]any{"schema": text}
	} else if o.bare == plainContentType { // a failed probe is answered with plain text, too
		failed[plainContentType] = map[string]any{"schema": text}
	}
	if o.tag == tagOpenAI {
		refused = content(jsonContentType, component("schemas", "OpenAIError"))
		failed = refused
	}
	out := map[string]any{
		"200": map[string]any{"description": "Done.", "content": success},
		"4XX": map[string]any{"description": "Refused.", "content": refused},
		"5XX": map[string]any{"description": "Failed.", "content": failed},
	}
	if o.bare == anyContentType || strings.Contains(o.params, "if_none_match") && rt.Needs == auth.Read {
		out["304"] = map[string]any{"description": "The client already has the latest version."}
	}
	if o.tag == tagSnapshots && strings.HasPrefix(o.params, "wait") {
		out["202"] = map[string]any{"description": "Accepted and running in the background, with wait=false.",
			"content": content(jsonContentType, component("schemas", "Accepted"))}
	}
	if o.result == "Purge" && o.params != "" {
		out["202"] = map[string]any{"description": "Accepted and running in the background, with wait=false.", "content": success}
	}
	if o.body == "Evaluation" { // errors have the form of OpenFeature, unless the request was not admitted
		refused[jsonContentType] = map[string]any{"schema": map[string]any{"anyOf": []any{
			component("schemas", "EvaluationFailure"), component("schemas", "Error")}}}
	}
	if rt.Path == "/mcp" { // errors are JSON-RPC or plain text
		refused[jsonContentType], refused[plainContentType] = map[string]any{}, map[string]any{"schema": text}
		out["202"] = map[string]any{"description": "The notification was accepted."}
	}
	return out
}

// operationID builds an id from the method and the path, such as getCollectionsNameExists.
func operationID(rt *Route) string {
	var b strings.Builder
	b.WriteString(strings.ToLower(rt.Method))
	for word := range strings.FieldsFuncSeq(rt.Path, func(r rune) bool { return strings.ContainsRune("/{}.", r) }) {
		b.WriteString(strings.ToUpper(word[:1]) + word[1:])
	}
	return b.String()
}

func component(kind, name string) map[string]any {
	return map[string]any{"$ref": "#/components/" + kind + "/" + name}
}

func content(kind string, schema map[string]any) map[string]any {
	return map[string]any{kind: map[string]any{"schema": schema}}
}
