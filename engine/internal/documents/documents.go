// Package documents keeps named texts as the points of a collection.
//
// A document is one point without a vector, its head, and one point for each passage. The passages
// belong to a revision, which is a hash of all that they contain. The head names the current
// revision, and passages of other revisions do not count.
//
// A new passage gets the vector of any passage with the same text. Otherwise it is stored without
// one, and the engine embeds it in the background. Searches find it by its words meanwhile. Only a
// static model embeds it at once.
//
// A large document fits neither in one command nor in one shard. So a write has three steps: it
// stores the passages of the new revision, replaces the head, and deletes all other passages. Only
// the second step changes what searches find, and it changes a single point. If a write is
// interrupted, it leaves passages that do not count. The next write of the document uses or deletes
// them. Store.Search explains how searches avoid such passages.
//
// Invariant: while a head exists, all passages of its revision exist. This needs one writer for
// each document at a time, so the leader does all writes and locks their names.
//
// Tenants may use the same names, so their ids and revisions also depend on the tenant. A request
// without a tenant does not see their documents. A tenant does see a document that was stored
// without one, if its points are in the tenant's view. Storing that name makes it the tenant's.
package documents

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash"
	"maps"
	"slices"
	"strings"

	jsonv2 "github.com/go-json-experiment/json"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/reqctx"
)

// Points reads and writes the points of collections.
type Points interface {
	Write(ctx context.Context, collection string, ops []api.Operation, o api.WriteOptions) ([]api.UpdateResult, error)
	Retrieve(ctx context.Context, collection string, r api.RetrieveRequest) ([]api.Record, error)
	Scroll(ctx context.Context, collection string, r api.ScrollRequest) (api.ScrollPage, error)
	Count(ctx context.Context, collection string, r api.CountRequest) (int, error)
	Facet(ctx context.Context, collection string, f api.Facet) ([]api.FacetHit, error)
}

// Store has the documents of one collection, for one request.
type Store struct {
	Points     Points
	Collection *catalog.Collection
}

// The payload keys by which filters select heads and passages. They need keyword indexes.
const (
	KindKey     = "kind"
	NameKey     = "document"
	RevisionKey = "revision"
	HashKey     = "hash"
)

// The values of KindKey.
const (
	kindHead    = "document"
	kindPassage = "passage"
)

// head is the payload of the point that stands for a document. Its JSON is a storage format.
type head struct {
	Kind     string `json:"kind"`
	Document string `json:"document"`
	Revision string `json:"revision"`
	// Write is a random text. With it, a search notices that a revision has gone and come back.
	Write    string             `json:"write"`
	Format   api.DocumentFormat `json:"format"`
	Bytes    int                `json:"bytes"`
	Passages int                `json:"passages"`
	Updated  api.Datetime       `json:"updated_at"`
	Metadata json.RawMessage    `json:"metadata,omitempty"`
	// Expires is also the expiry of the head and the passages. So another time is another revision.
	Expires api.Timestamp `json:"expires_at,omitzero"`

	// The next fields are no part of the revision.

	// PassageMetadata is the metadata of the passages, if Metadata differs from it. See files.go.
	PassageMetadata json.RawMessage `json:"passage_metadata,omitempty"`
	SourceVersion   string          `json:"source_version,omitempty"` // see api.NewDocument
	Splitter        string          `json:"splitter,omitempty"`       // see splitterOf; only with SourceVersion

	ids     []api.PointID // the stored heads of the document, see headIDs
	version uint64        // of the first of them
}

// passage is the payload of a passage. Its JSON is a storage format. The default vector of the
// point embeds Text.
type passage struct {
	Kind string `json:"kind"`
	api.PassagePlace
	Text     string          `json:"text"`
	After    string          `json:"after,omitempty"`    // see passages.Passage
	Repeated int             `json:"repeated,omitempty"` // see passages.Passage
	Hash     string          `json:"hash"`               // of Text
	Metadata json.RawMessage `json:"metadata,omitempty"`
}

// Location says where the passage with a payload is.
func Location(payload []byte) string {
	var place api.PassagePlace
	_ = json.Unmarshal(payload, &place) // a client may have changed some of its fields
	return place.Location()
}

// hashOf returns 128 bits of a hash that nobody can make collide.
func hashOf(data []byte) string {
	hash := sha256.Sum256(data)
	return hex.EncodeToString(hash[:16])
}

// headIDs returns the ids that the head of a document may have. Writes use the first one, and it
// counts if both exist.
func (s Store) headIDs(name string) []api.PointID {
	id := hashedID("document " + name)
	return slices.Compact([]api.PointID{id.ForTenant(s.Collection.Tenant), id})
}

// revisionOf returns the revision of a document with this content.
func (s Store) revisionOf(content hash.Hash) string {
	prefix := ""
	if tenant := s.Collection.Tenant; tenant != "" {
		prefix = api.TenantRevisionPrefix
		content.Write([]byte(tenant))
	}
	return prefix + hex.EncodeToString(content.Sum(nil)[:16])
}

// identityKeys are the parts of a passage that owns needs.
var identityKeys = []string{RevisionKey, "position"}

// owns reports whether a point is a passage of a document that the request can see. A client's
// point may have the same payload, but a tenant cannot give it the id of another's passage.
func (s Store) owns(id api.PointID, p *passage) bool {
	if p.Position == 0 { // an import or a client has left it out, so the id cannot be checked
		return len(p.Revision) == len(hashOf(nil)) && !s.amongTenants()
	}
	return id == s.passageID(p.Revision, p.Position)
}

// amongTenants reports whether the request has no tenant, but meets the points of tenants.
func (s Store) amongTenants() bool { return s.Collection.Tenant == "" && s.Collection.HasTenantField() }

func (s Store) passageID(revision string, position int) api.PointID {
	id := hashedID(fmt.Sprintf("passage %s %d", revision, position-1))
	if strings.HasPrefix(revision, api.TenantRevisionPrefix) {
		return id.ForTenant(s.Collection.Tenant)
	}
	return id
}

// hashedID returns a UUID of version 8.
func hashedID(s string) api.PointID {
	hash := sha256.Sum256([]byte(s))
	hash[6], hash[8] = hash[6]&0x0f|0x80, hash[8]&0x3f|0x80
	return api.UUIDID([16]byte(hash[:]))
}

// decode reads a payload. Clients can change it through the points API. After an error, v has the
// fields whose types are right.
func decode[T head | passage](r *api.Record) (v T, err error) {
	if jsonv2.Unmarshal(r.Payload, &v) == nil {
		return v, nil
	}

	// This decoder is slower, but goes on after an error.
	if err := json.Unmarshal(r.Payload, &v); err != nil {
		return v, api.Errorf(api.KindConflict, "point %s of a document has an unexpected payload, delete it: %v", r.ID, err)
	}
	return v, nil
}

// heads returns the heads of those documents that exist. If keys are given, it reads only these.
func (s Store) heads(ctx context.Context, names []string, keys ...string) (map[string]head, error) {
	found := make(map[string]head, len(names))
	if len(names) == 0 {
		return found, nil
	}
	var ids []api.PointID
	for _, name := range names {
		ids = append(ids, s.headIDs(name)...)
	}
	records, err := s.Points.Retrieve(ctx, s.Collection.FullName(), api.RetrieveRequest{IDs: ids, Select: api.Selection{Payload: true, Include: keys}})
	for i := 0; i < len(records) && err == nil; i++ {
		var h head
		h, err = decode[head](&records[i])
		h.version = records[i].Version
		if first, ok := found[h.Document]; ok {
			h = first
		}
		h.ids = append(h.ids, records[i].ID)
		found[h.Document] = h
	}
	return found, err
}

// pageSize is how many points a scan reads at a time.
const pageSize = 1_000

// scan calls fn for the points that match a filter, with some keys of their payloads. It skips
// points whose keys have other types, because clients have written these.
func scan[T head | passage](ctx context.Context, s Store, f *api.Filter, keys []string, fn func(api.PointID, T)) error {
	ctx = reqctx.Composing(reqctx.WithoutResponseBudget(ctx)) // only one page is in memory
	r := api.ScrollRequest{Limit: pageSize, Filter: f, Select: api.Selection{Payload: true, Include: keys}}
	for {
		page, err := s.Points.Scroll(ctx, s.Collection.FullName(), r)
		if err != nil {
			return err
		}
		for i := range page.Points {
			if v, err := decode[T](&page.Points[i]); err == nil {
				fn(page.Points[i].ID, v)
			}
		}
		if r.Offset = page.Next; r.Offset == nil {
			return nil
		}
	}
}

// countBy counts the points that match a filter by their values of NameKey or RevisionKey. Unless
// among is nil, the caller needs only these values. They must be ascending and distinct.
func (s Store) countBy(ctx context.Context, key string, among []string, f *api.Filter) (map[string]int, error) {
	counts := map[string]int{}
	if !s.indexesKeywords(key) {
		return counts, scan(ctx, s, f, []string{key}, func(_ api.PointID, p passage) {
			counts[cmp.Or(p.Document, p.Revision)]++ // it has only one of them
		})
	}

	hits, err := s.facet(ctx, api.Facet{Key: key, Filter: f, Limit: api.MaxLimit, Keywords: &api.Keywords{Among: among}})
	for _, h := range hits {
		counts[h.Value.String] = h.Count
	}
	return counts, err
}

// indexesKeywords reports whether a key has a keyword index, or will have one soon.
func (s Store) indexesKeywords(key string) bool {
	index := s.Collection.Fields.ByName(key)
	return index != nil && index.Schema.Type == api.FieldKeyword && index.Problem == ""
}

// facet runs a facet that the limits for clients do not apply to.
func (s Store) facet(ctx context.Context, f api.Facet) ([]api.FacetHit, error) {
	ctx = reqctx.Composing(reqctx.WithoutResponseBudget(ctx))
	return s.Points.Facet(ctx, s.Collection.FullName(), f)
}

// eachWithHash calls fn for passages that match a filter and have one of the hashes. When fn
// returns false, it needs no more passages with that hash. Thousands of files may share a passage.
// parts must include identityKeys.
func (s Store) eachWithHash(ctx context.Context, f *api.Filter, hashes []string, parts api.Selection,
	fn func(*api.Record, passage) bool) error {
	ctx = reqctx.Composing(reqctx.WithoutResponseBudget(ctx))
	hashes = slices.Compact(slices.Sorted(slices.Values(hashes)))
	for r := (api.ScrollRequest{Limit: batchMax, Select: parts}); len(hashes) > 0; {
		r.Filter = schema.Both(f, &api.Filter{Must: []api.Condition{oneOf(HashKey, hashes)}})
		page, err := s.Points.Scroll(ctx, s.Collection.FullName(), r)
		if err != nil {
			return err
		}
		for i := range page.Points {
			p, err := decode[passage](&page.Points[i])
			if !s.owns(page.Points[i].ID, &p) {
				continue
			}
			if err != nil {
				return err
			}
			if at, wanted := slices.BinarySearch(hashes, p.Hash); wanted && !fn(&page.Points[i], p) {
				hashes = slices.Delete(hashes, at, at+1)
			}
		}
		if r.Offset = page.Next; r.Offset == nil {
			break
		}
	}
	return nil
}

// indexesHashes reports whether eachWithHash is cheap without a narrow filter.
func (s Store) indexesHashes() bool { return s.Collection.Fields.ByName(HashKey) != nil }

// selected returns a filter for the heads or the passages of the documents with a prefix.
func selected(kind, prefix string) *api.Filter {
	f := &api.Filter{Must: []api.Condition{api.Equals(KindKey, kind)}}
	if prefix != "" {
		f.Must = append(f.Must, memories.OnField(NameKey, api.FieldCondition{Match: &api.Match{Prefix: &prefix}}))
	}
	return f
}

// passagesOf returns a filter for the passages of all revisions of some documents.
func passagesOf(names []string) *api.Filter {
	f := selected(kindPassage, "")
	f.Must = append(f.Must, oneOf(NameKey, names))
	return f
}

func oneOf(key string, values []string) api.Condition {
	scalars := make([]api.Scalar, len(values))
	for i, v := range values {
		scalars[i] = api.Scalar{Kind: api.ScalarString, String: v}
	}
	return memories.OnField(key, api.FieldCondition{Match: &api.Match{Any: &scalars}})
}

// Delete returns the operations that delete documents, and how many of them exist. The caller locks
// the names, and passes the operations to Commit.
func (s Store) Delete(ctx context.Context, names []string) (ops []api.Operation, existing int, err error) {
	heads, passages, err := s.stored(ctx, names)
	if err != nil {
		return nil, 0, err
	}
	var ids []api.PointID
	for _, h := range heads {
		ids = append(ids, h.ids...)
	}
	return append(api.Delete(ids...), api.Delete(slices.Collect(maps.Keys(passages))...)...), len(heads), nil
}

// stored returns the heads of some documents, and the ids of the passages of all their revisions.
// It reads the keys of the heads that it needs itself, and the given ones.
func (s Store) stored(ctx context.Context, names []string, keys ...string) (heads map[string]head, passages map[api.PointID]bool, err error) {
	if heads, err = s.heads(ctx, names, append(keys, NameKey, RevisionKey, "passages")...); err != nil {
		return nil, nil, err
	}
	passages, doubtful := map[api.PointID]bool{}, map[api.PointID]bool{}
	err = scan(ctx, s, passagesOf(names), identityKeys, func(id api.PointID, p passage) {
		if s.owns(id, &p) {
			passages[id] = true
		} else if p.Position == 0 {
			doubtful[id] = true
		}
	})
	for _, h := range heads { // they tell the ids of passages without positions
		for i := 0; len(doubtful) > 0 && i < min(h.Passages, api.MaxDocumentPassages); i++ {
			if id := s.passageID(h.Revision, i+1); doubtful[id] {
				passages[id] = true
			}
		}
	}
	return heads, passages, err
}

// Commit applies the operations of Delete or Write.Finish, which first change heads and then delete
// passages. An operation begins only when all shards have applied the one before it.
func (s Store) Commit(ctx context.Context, ops []api.Operation) error {
	ops = slices.DeleteFunc(ops, func(op api.Operation) bool { return len(op.Points)+len(op.IDs) == 0 })
	if len(ops) == 0 {
		return nil
	}
	_, err := s.Points.Write(ctx, s.Collection.FullName(), ops, api.WriteOptions{})
	return err
}
