// Package qdrant copies the collections of a server with Qdrant's REST API to a vectord server.
package qdrant

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/internal/transfer"
	"github.com/vectord/vectord/internal/suggest"
	"github.com/vectord/vectord/internal/terminal"
)

const (
	// migrationPageBytes is the largest desired page of points. After a larger page, the following
	// pages have half as many points. Larger pages are written in pieces of this size, because the
	// size of requests is limited.
	migrationPageBytes = 16 << 20

	// migrationSample is how many points of each collection are compared at the end, and
	// sampleRequest how many per request.
	migrationSample = 100
	sampleRequest   = 20

	// vectorTolerance is how much components may differ: by this value if they are between -1 and 1,
	// and by this share of their size if they are larger. Vectors of a Cosine collection differ
	// slightly, because they are normalized again when they are written.
	vectorTolerance = 1e-5

	migrationStateVersion  = 1
	migrationStateBytesMax = 64 << 20
)

// migration copies collections from a server with Qdrant's REST API to a vectord server. It
// consists of steps that can be repeated, so an interrupted migration can continue anywhere.
type migration struct {
	source, target *client.Client
	page           int // points per page
	state          *migrationState
	stdout, stderr io.Writer
	bar            *terminal.Progress
	labels         transfer.PassageLabels // of the collection that is being copied
}

// Options describe a copy. vectord import --help explains the flags of the same names.
type Options struct {
	From, FromAPIKey string
	URL              string // of the target; only the saved progress has it
	// Client returns a client of the target. attempts is as in client.Options.
	Client     func(attempts int) (*client.Client, error)
	Collection string // empty: all
	Batch      int    // points per page
	Resume     bool
}

// Copy copies collections with their settings, payload indexes, points and aliases. It writes its
// results to stdout, and its progress and notes to stderr. After an error, it saves the progress in
// the current directory.
func Copy(ctx context.Context, o Options, stdout, stderr io.Writer) error {
	target, err := o.Client(transfer.Attempts)
	if err != nil {
		return err
	}
	source, err := client.New(o.From, client.Options{APIKey: o.FromAPIKey, Attempts: transfer.Attempts})
	if err != nil {
		return fmt.Errorf("--from-qdrant: %w", err)
	}
	state, err := o.openMigration()
	if err != nil {
		return err
	}
	m := &migration{source: source, target: target, page: o.Batch, state: state, stdout: stdout, stderr: stderr,
		bar: terminal.NewProgress(stderr)}
	if err := m.run(transfer.ShowRetries(ctx, stderr), o.Collection); err != nil {
		m.bar.Clear()
		if saveErr := state.save(); saveErr != nil {
			return fmt.Errorf("%w (the progress could not be saved: %w)", err, saveErr)
		}
		return fmt.Errorf("%w (run the same command with --resume to continue; the progress is in %s)", err, state.path)
	}
	return state.remove()
}

// run copies collections to the target. only is the name of the collection to copy;
// empty means all collections.
func (m *migration) run(ctx context.Context, only string) error {
	var list struct {
		Collections []struct {
			Name string `json:"name"`
		} `json:"collections"`
	}
	if err := m.source.Do(ctx, http.MethodGet, "/collections", nil, &list); err != nil {
		return fmt.Errorf("list the collections of the source: %w", err)
	}
	var all, names []string
	for _, c := range list.Collections {
		all = append(all, c.Name)
		if only == "" || c.Name == only {
			names = append(names, c.Name)
		}
	}
	slices.Sort(names)
	if len(names) == 0 && only != "" {
		return fmt.Errorf("the source has no collection %q; it has: %s", only, cmp.Or(suggest.List(only, all), "none"))
	}
	var copied, failed []string
	for _, name := range names {
		err := m.collection(ctx, name)
		if err == nil {
			copied = append(copied, name)
			continue
		}
		err = fmt.Errorf("collection %q: %w", name, err)
		if ctx.Err() != nil || len(names) == 1 || !ofCollection(err) {
			return err
		}
		m.warn("%v", err)
		failed = append(failed, name)
	}
	if err := m.aliases(ctx, copied); err != nil || len(failed) == 0 {
		return err
	}
	return fmt.Errorf("%d of %d collections were not copied: %s", len(failed), len(names), strings.Join(failed, ", "))
}

// ofCollection reports whether an error concerns only one collection, so that the others can still
// be copied.
func ofCollection(err error) bool {
	status := client.StatusOf(err)
	return errors.As(err, new(transfer.DifferenceError)) || status >= 400 && status < 500 && status != http.StatusUnauthorized
}

// warn prints a message about something that the copy lacks.
func (m *migration) warn(format string, args ...any) {
	m.bar.Clear()
	fmt.Fprintf(m.stderr, format+"\n", args...)
}

// migratedCollection is the progress of one collection.
type migratedCollection struct {
	Begun  bool              `json:"begun"`                // this migration created or adopted the target's collection
	Keys   int               `json:"shard_keys,omitempty"` // how many are copied; Next belongs to the following one
	Next   json.RawMessage   `json:"next"`                 // id of the next point to read; null: begin with the first
	Points uint64            `json:"points"`
	Copied bool              `json:"copied"` // all points are copied
	Done   bool              `json:"done"`   // all points are copied, and the sample is compared
	Sample []json.RawMessage `json:"sample"` // ids to compare, a uniform random sample of the points so far
}

func collectionPath(name, rest string) string { return "/collections/" + url.PathEscape(name) + rest }

// sourceCollection contains the parts of the source's collection info that are copied.
type sourceCollection struct {
	Config struct {
		Params       map[string]json.RawMessage `json:"params"`
		HNSW         map[string]json.RawMessage `json:"hnsw_config"`
		Optimizer    json.RawMessage            `json:"optimizer_config"`
		WAL          json.RawMessage            `json:"wal_config"`
		Quantization json.RawMessage            `json:"quantization_config"`
		StrictMode   json.RawMessage            `json:"strict_mode_config"`
		Metadata     json.RawMessage            `json:"metadata"`

		vectors api.VectorsParams // decoded from Params
	} `json:"config"`
	Fields map[string]struct {
		Type   json.RawMessage `json:"data_type"`
		Params json.RawMessage `json:"params"`
	} `json:"payload_schema"`

	models map[string]api.CollectionModel // with their fingerprints; only a vectord server has any
}

func (m *migration) collection(ctx context.Context, name string) error {
	progress := m.state.Collections[name]
	if progress == nil {
		progress = &migratedCollection{Next: json.RawMessage("null")}
		m.state.Collections[name] = progress
	}
	if progress.Done {
		fmt.Fprintf(m.stdout, "collection %q: %d points, done before\n", name, progress.Points)
		return nil
	}
	var source sourceCollection
	if err := m.source.Do(ctx, http.MethodGet, collectionPath(name, ""), nil, &source); err != nil {
		return err
	}
	if source.ofVectord() {
		info, err := m.source.CollectionWithFingerprints(ctx, name)
		if err != nil {
			return err
		}
		source.models = info.Models
	}
	if err := m.create(ctx, name, &source, progress); err != nil {
		return err
	}
	limit, err := m.pageOf(source.Config.StrictMode)
	if err != nil {
		return err
	}
	keys := []*api.ShardKey{nil}
	if string(source.Config.Params["sharding_method"]) == `"custom"` {
		if keys, err = m.createShardKeys(ctx, name); err != nil {
			return fmt.Errorf("shard keys: %w", err)
		}
	}
	if !progress.Copied {
		if err := m.copyAll(ctx, name, keys, limit, progress); err != nil {
			return err
		}
	}
	compared, err := m.compare(ctx, name, limit, progress)
	if err != nil {
		return err
	}
	if given(source.Config.StrictMode) { // set this last, because its limits may prevent copying
		if err := m.send(ctx, http.MethodPatch, collectionPath(name, ""), map[string]any{"strict_mode_config": source.Config.StrictMode}, nil); err != nil {
			return fmt.Errorf("set the strict mode: %w", err)
		}
	}
	progress.Done = true
	if err := m.state.save(); err != nil {
		return err
	}
	m.bar.Clear()
	fmt.Fprintf(m.stdout, "collection %q: %d points copied, counts agree, %d of them compared\n", name, progress.Points,
		compared)
	return nil
}

// pageOf returns how many points to read per page, given the collection's strict mode.
func (m *migration) pageOf(strictMode json.RawMessage) (int, error) {
	var strict struct {
		Enabled       bool `json:"enabled"`
		MaxQueryLimit int  `json:"max_query_limit"`
	}
	if given(strictMode) {
		if err := json.Unmarshal(strictMode, &strict); err != nil {
			return 0, fmt.Errorf("strict_mode_config: %w", err)
		}
	}
	if strict.Enabled && strict.MaxQueryLimit > 0 {
		return min(m.page, strict.MaxQueryLimit), nil
	}
	return m.page, nil
}

// create creates the collection and its payload indexes. If the collection already exists, it must
// be empty.
func (m *migration) create(ctx context.Context, name string, source *sourceCollection, progress *migratedCollection) error {
	if !progress.Begun {
		var response struct {
			Exists bool `json:"exists"`
		}
		if err := m.target.Do(ctx, http.MethodGet, collectionPath(name, "/exists"), nil, &response); err != nil {
			return err
		}
		if response.Exists {
			n, err := m.target.Points().Count(ctx, name, api.CountRequest{})
			if err != nil {
				return err
			}
			if n > 0 {
				return transfer.Differs("the target already has it, with %d points: delete it there, or continue with --resume", n)
			}
		} else if err := m.createLike(ctx, name, source); err != nil {
			return fmt.Errorf("create it (you can also create it yourself; an empty collection is used unchanged): %w", err)
		}
		progress.Begun = true
		if err := m.state.save(); err != nil {
			return err
		}
	}
	if err := m.checkModels(ctx, name, source); err != nil {
		return err
	}
	for _, field := range slices.Sorted(maps.Keys(source.Fields)) {
		schema := source.Fields[field].Type
		if given(source.Fields[field].Params) {
			schema = source.Fields[field].Params
		}
		index := func(schema json.RawMessage) error {
			body := map[string]any{"field_name": field, "field_schema": schema}
			return m.send(ctx, http.MethodPut, collectionPath(name, "/index?wait=true"), body, nil)
		}
		err := index(schema)
		if err != nil && ofCollection(err) {
			m.warn("collection %q: the payload index on %q has the default parameters, because the target refuses its own: %v",
				name, field, err)
			err = index(source.Fields[field].Type)
		}
		if err != nil {
			return fmt.Errorf("payload index on %q: %w", field, err)
		}
	}
	return nil
}

// checkModels returns an error if the target embeds texts with another model than the source. That
// happens if the collection existed, or the source has changed its model before a --resume. It sets
// m.labels.
func (m *migration) checkModels(ctx context.Context, name string, source *sourceCollection) error {
	info, err := m.target.CollectionWithFingerprints(ctx, name)
	if err != nil {
		return err
	}
	m.bar.Clear()
	m.labels, err = transfer.CompareModels(m.stderr, name, source.vectorNames(), info.Config.Params.Vectors, info.Models, source.models)
	if err != nil {
		return fmt.Errorf("%w: delete it in the target, and start over", err)
	}
	return nil
}

// createShardKeys gives the target the shard keys of the source, and returns them in a fixed order.
func (m *migration) createShardKeys(ctx context.Context, name string) (keys []*api.ShardKey, err error) {
	wanted, err := transfer.ShardKeys(ctx, m.source, name)
	if err != nil {
		return nil, err
	}
	existing, err := m.target.Collections().ShardKeys(ctx, name)
	for i := 0; i < len(wanted) && err == nil; i++ {
		k := &wanted[i]
		keys = append(keys, &k.Key)
		if !slices.Contains(existing, k.Key) {
			err = m.target.Collections().CreateShardKey(ctx, name, api.NewShardKey{Key: k.Key, Shards: min(k.Shards, api.MaxShards)})
		}
	}
	return keys, err
}

// createLike creates a collection with the source's settings. If the target refuses them, it uses
// the default settings.
func (m *migration) createLike(ctx context.Context, name string, source *sourceCollection) error {
	if err := source.decodeVectors(); err != nil {
		return err
	}
	err := m.send(ctx, http.MethodPut, collectionPath(name, ""), settingsOf(source), nil)
	if err == nil || !ofCollection(err) {
		return err
	}
	m.warn("collection %q: it has the default settings, because the target refuses its own: %v", name, err)
	vectors := api.VectorsParams{}
	for name, v := range source.Config.vectors {
		vectors[name] = api.VectorParams{Size: v.Size, Distance: v.Distance, Datatype: v.Datatype, Multi: v.Multi}
	}
	return m.send(ctx, http.MethodPut, collectionPath(name, ""),
		map[string]any{"vectors": vectors, "sparse_vectors": source.Config.Params["sparse_vectors"],
			"sharding_method": source.Config.Params["sharding_method"], "models": source.models}, nil)
}

// vectorNames returns the names of the dense vectors, even if their settings cannot be decoded.
func (c *sourceCollection) vectorNames() []string {
	var named map[string]struct{}
	if vectors := c.Config.Params["vectors"]; given(vectors) && json.Unmarshal(vectors, &named) != nil {
		return []string{""} // its size is a number, and no object
	}
	return slices.Sorted(maps.Keys(named))
}

// decodeVectors decodes the settings of the dense vectors.
func (c *sourceCollection) decodeVectors() (err error) {
	config := &c.Config
	if !given(config.Params["vectors"]) {
		return nil
	}
	if err := json.Unmarshal(config.Params["vectors"], &config.vectors); err != nil {
		return fmt.Errorf("vectors: %w", err)
	}
	for name, v := range config.vectors {
		if c.ofVectord() && string(v.Quantization) == "null" {
			v.Quantization = json.RawMessage(api.QuantizationDisabled)
			config.vectors[name] = v
		}
	}
	config.Params["vectors"], err = json.Marshal(config.vectors)
	return err
}

// ofVectord reports whether the source is a vectord server. It shows disabled quantization as null.
func (c *sourceCollection) ofVectord() bool {
	_, ok := c.Config.HNSW["recall_target"]
	return ok
}

// settingsOf returns the body that creates a collection like the source's.
func settingsOf(source *sourceCollection) map[string]any {
	c := &source.Config
	body := map[string]any{}
	set := func(name string, value json.RawMessage) {
		if given(value) {
			body[name] = value
		}
	}
	for _, name := range []string{"vectors", "sparse_vectors", "shard_number", "sharding_method", "on_disk_payload",
		"payload", "id_tracker"} {
		set(name, c.Params[name])
	}
	if len(c.HNSW) > 0 {
		body["hnsw_config"] = c.HNSW
	}
	set("optimizers_config", c.Optimizer)
	set("wal_config", c.WAL)
	set("quantization_config", c.Quantization)
	set("metadata", c.Metadata)
	if len(source.models) > 0 {
		body["models"] = source.models
	}
	if source.ofVectord() && !given(c.Quantization) {
		body["quantization_config"] = json.RawMessage(api.QuantizationDisabled)
	}
	return body
}

func given(v json.RawMessage) bool { return len(v) > 0 && string(v) != "null" }

// send sends a request to the target.
func (m *migration) send(ctx context.Context, method, path string, body, result any) error {
	b, err := json.Marshal(body)
	if err != nil {
		return err
	}
	return m.target.Do(ctx, method, path, b, result)
}

// sourcePoint is a point in the JSON form of the API.
type sourcePoint struct {
	ID      json.RawMessage `json:"id"`
	Vector  json.RawMessage `json:"vector,omitempty"`
	Payload json.RawMessage `json:"payload,omitempty"`
	Expires json.RawMessage `json:"expires_at,omitempty"`
	Key     *api.ShardKey   `json:"shard_key,omitempty"`
}

// name identifies the point in its collection.
func (p *sourcePoint) name() string {
	if p.Key == nil {
		return string(p.ID)
	}
	return fmt.Sprintf("%s of shard key %s", p.ID, p.Key)
}

func (p *sourcePoint) size() int {
	return len(p.ID) + len(p.Vector) + len(p.Payload) + len(p.Expires) + len(`{"id":,"vector":,"payload":,"expires_at":},`)
}

type sourcePage struct {
	Points []sourcePoint   `json:"points"`
	Next   json.RawMessage `json:"next_page_offset"`
}

// copyAll copies the points that are not copied yet, one shard key after the other, because Qdrant
// returns an id only once for several keys. The key is nil if the collection has none.
func (m *migration) copyAll(ctx context.Context, name string, keys []*api.ShardKey, limit int, progress *migratedCollection) error {
	total, err := m.source.Points().Count(ctx, name, api.CountRequest{})
	for err == nil && progress.Keys < len(keys) {
		err = m.copy(ctx, name, keys[progress.Keys], limit, total, progress)
	}
	if err != nil {
		return err
	}
	progress.Copied = true
	return m.state.save()
}

// copy copies the points of one key. It reads the next page while it writes the current one, and
// keeps only these two in memory.
func (m *migration) copy(ctx context.Context, name string, key *api.ShardKey, limit, total int, progress *migratedCollection) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pages := make(chan sourcePage)
	failed, next := make(chan error, 1), progress.Next
	go func() {
		defer close(pages)
		failed <- m.read(ctx, name, key, limit, next, pages)
	}()
	begin, before := time.Now(), progress.Points
	saved := begin
	for page := range pages {
		if err := m.write(ctx, name, key, page.Points); err != nil {
			return err
		}
		for i := range page.Points {
			progress.add(page.Points[i].ID)
		}
		progress.Next = page.Next
		if !given(page.Next) {
			progress.Keys++
		}
		if now := time.Now(); now.Sub(saved) >= transfer.SaveInterval {
			saved = now
			if err := m.state.save(); err != nil {
				return err
			}
		}
		m.bar.Show(fmt.Sprintf("%s %s: %d of %d points, %.0f/s",
			terminal.Bar(float64(progress.Points)/float64(max(total, 1))), name, progress.Points, total,
			float64(progress.Points-before)/time.Since(begin).Seconds()))
	}
	return <-failed
}

// add counts a point and may add it to the sample (reservoir sampling; Vitter, 1985).
func (p *migratedCollection) add(id json.RawMessage) {
	p.Points++
	if len(p.Sample) < migrationSample {
		p.Sample = append(p.Sample, bytes.Clone(id))
	} else if i := rand.Uint64N(p.Points); i < migrationSample {
		p.Sample[i] = bytes.Clone(id)
	}
}

// read reads the source's points in pages of at most limit points, and sends them to the channel
// pages. It begins with the point whose id is next.
func (m *migration) read(ctx context.Context, name string, key *api.ShardKey, limit int, next json.RawMessage, pages chan<- sourcePage) error {
	for {
		body, err := json.Marshal(map[string]any{"limit": limit, "offset": next, "shard_key": key,
			"with_payload": true, "with_vector": true})
		if err != nil {
			return err
		}
		var page sourcePage
		if err := m.source.Do(ctx, http.MethodPost, collectionPath(name, "/points/scroll"), body, &page); err != nil {
			return fmt.Errorf("read from the source: %w", err)
		}
		size := 0
		for i := range page.Points {
			size += page.Points[i].size()
		}
		if size > migrationPageBytes {
			limit = max(limit/2, 1)
		}
		next = page.Next
		select {
		case pages <- page:
		case <-ctx.Done():
			return ctx.Err()
		}
		if !given(next) {
			return nil
		}
	}
}

// write writes the points in pieces that fit into a request.
func (m *migration) write(ctx context.Context, name string, key *api.ShardKey, points []sourcePoint) (err error) {
	for i := range points {
		if points[i].Payload, err = m.labels.Replace(points[i].Payload); err != nil {
			return fmt.Errorf("point %s: %w", points[i].name(), err)
		}
	}
	for len(points) > 0 {
		n, size := 0, 0
		for n < len(points) && (n == 0 || size+points[n].size() <= migrationPageBytes) {
			if !given(points[n].Vector) {
				points[n].Vector = json.RawMessage("{}") // a point without vectors
			}
			points[n].Key = nil // the request names it once
			size += points[n].size()
			n++
		}
		body := map[string]any{"points": points[:n], "shard_key": key}
		if err := m.send(ctx, http.MethodPut, collectionPath(name, "/points?wait=true"), body, nil); err != nil {
			return fmt.Errorf("write to the target: %w", err)
		}
		points = points[n:]
	}
	return nil
}

// aliases creates the aliases of the copied collections.
func (m *migration) aliases(ctx context.Context, names []string) error {
	var list struct {
		Aliases []struct {
			Alias      string `json:"alias_name"`
			Collection string `json:"collection_name"`
		} `json:"aliases"`
	}
	if err := m.source.Do(ctx, http.MethodGet, "/aliases", nil, &list); err != nil {
		return fmt.Errorf("list the aliases of the source: %w", err)
	}
	actions := []any{}
	for _, a := range list.Aliases {
		if slices.Contains(names, a.Collection) {
			actions = append(actions, map[string]any{"create_alias": a})
		}
	}
	if len(actions) == 0 {
		return nil
	}
	if err := m.send(ctx, http.MethodPost, "/collections/aliases", map[string]any{"actions": actions}, nil); err != nil {
		return fmt.Errorf("create the aliases: %w", err)
	}
	fmt.Fprintf(m.stdout, "%d aliases\n", len(actions))
	return nil
}

// compare compares the target's collection with the source's: the number of points, and the points
// of the sample. It requests at most limit points at a time.
func (m *migration) compare(ctx context.Context, name string, limit int, progress *migratedCollection) (compared int, err error) {
	want, err := m.source.Points().Count(ctx, name, api.CountRequest{})
	if err != nil {
		return 0, err
	}
	got, err := m.target.Points().Count(ctx, name, api.CountRequest{})
	if err != nil {
		return 0, err
	}
	if got != want {
		return 0, transfer.Differs("the target has %d points, the source %d: was it written to meanwhile?", got, want)
	}
	for ids := range slices.Chunk(progress.Sample, min(sampleRequest, limit)) {
		body, err := json.Marshal(map[string]any{"ids": ids, "with_payload": true, "with_vector": true})
		if err != nil {
			return 0, err
		}
		var sides [2]map[string]sourcePoint
		for i, server := range []*client.Client{m.source, m.target} {
			var points []sourcePoint
			if err := server.Do(ctx, http.MethodPost, collectionPath(name, "/points"), body, &points); err != nil {
				return 0, err
			}
			sides[i] = make(map[string]sourcePoint, len(points))
			for _, p := range points {
				sides[i][p.name()] = p
			}
		}
		for id, want := range sides[0] {
			got, ok := sides[1][id]
			if !ok {
				return 0, transfer.Differs("point %s is missing in the target", id)
			}
			if want.Payload, err = m.labels.Replace(want.Payload); err == nil {
				err = samePoint(&got, &want)
			}
			if err != nil {
				return 0, fmt.Errorf("point %s: %w", id, err)
			}
			compared++
		}
	}
	return compared, nil
}

// samePoint returns an error that describes how two points differ, or nil.
func samePoint(got, want *sourcePoint) error {
	var values [4]any
	for i, raw := range []json.RawMessage{got.Payload, want.Payload, got.Vector, want.Vector} {
		if !given(raw) {
			raw = json.RawMessage("{}")
		}
		d := json.NewDecoder(bytes.NewReader(raw))
		d.UseNumber()
		if err := d.Decode(&values[i]); err != nil {
			return err
		}
	}
	if !sameValue(values[0], values[1], sameNumber) {
		return transfer.Differs("the payload is %.200s in the target and %.200s in the source", got.Payload, want.Payload)
	}
	if !sameValue(named(values[2]), named(values[3]), closeNumber) {
		return transfer.Differs("the vector is %.200s in the target and %.200s in the source", got.Vector, want.Vector)
	}
	return nil
}

// named returns vectors as a map by name. The default vector has the name "".
func named(vectors any) any {
	if _, ok := vectors.(map[string]any); ok {
		return vectors
	}
	return map[string]any{"": vectors}
}

// sameValue compares two JSON values. The function same compares numbers.
func sameValue(a, b any, same func(a, b json.Number) bool) bool {
	switch a := a.(type) {
	case json.Number:
		b, ok := b.(json.Number)
		return ok && same(a, b)
	case []any:
		b, ok := b.([]any)
		return ok && slices.EqualFunc(a, b, func(x, y any) bool { return sameValue(x, y, same) })
	case map[string]any:
		b, ok := b.(map[string]any)
		return ok && maps.EqualFunc(a, b, func(x, y any) bool { return sameValue(x, y, same) })
	}
	return a == b
}

// sameNumber compares integers digit by digit, and other numbers as float64.
func sameNumber(a, b json.Number) bool {
	if a == b {
		return true
	}
	if !strings.ContainsAny(string(a), ".eE") && !strings.ContainsAny(string(b), ".eE") {
		return false
	}
	x, errX := a.Float64()
	y, errY := b.Float64()
	return errX == nil && errY == nil && x == y
}

func closeNumber(a, b json.Number) bool {
	x, errX := a.Float64()
	y, errY := b.Float64()
	return errX == nil && errY == nil && math.Abs(x-y) <= vectorTolerance*max(1, math.Abs(x), math.Abs(y))
}

// migrationState is the saved progress of a migration. Its file lies in the current directory.
type migrationState struct {
	path string

	Version     int                            `json:"version"`
	From        string                         `json:"from"`
	URL         string                         `json:"url"`
	Only        string                         `json:"only"`
	Collections map[string]*migratedCollection `json:"collections"`
}

// openMigration returns the state of a new migration or, with --resume, the saved state of the
// interrupted one.
func (o *Options) openMigration() (*migrationState, error) {
	from, err := url.Parse(o.From)
	if err != nil {
		return nil, fmt.Errorf("--from-qdrant: %w", err)
	}
	path := strings.NewReplacer(":", "_", "[", "", "]", "").Replace(from.Host) + transfer.ProgressSuffix
	state := &migrationState{path: path, Version: migrationStateVersion, From: o.From, URL: o.URL,
		Only: o.Collection, Collections: map[string]*migratedCollection{}}
	if !o.Resume {
		if _, err := os.Stat(path); err == nil {
			return nil, fmt.Errorf("%s is the progress of an interrupted migration: continue it with --resume, or remove the file to start over", path)
		}
		return state, nil
	}
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("--resume: no migration from %s was interrupted in this directory (there is no %s)",
			o.From, path)
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var kept migrationState
	if err := json.NewDecoder(io.LimitReader(f, migrationStateBytesMax)).Decode(&kept); err != nil {
		return nil, fmt.Errorf("--resume: %s is damaged, remove it and start over: %w", path, err)
	}
	begun := kept.Collections
	kept.path, kept.Collections = path, state.Collections
	if !reflect.DeepEqual(&kept, state) || begun == nil {
		return nil, fmt.Errorf("--resume: %s belongs to a migration of other collections or into another server, %s; repeat that one", path, kept.URL)
	}
	state.Collections = begun
	return state, nil
}

func (s *migrationState) save() error { return transfer.SaveJSON(s.path, s) }

func (s *migrationState) remove() error { return transfer.RemoveFile(s.path) }
