package memories

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// CreatedPath is the payload path of a memory's creation time. Lists of memories are ordered by
// this time.
const CreatedPath = "created_at"

// earliest is not later than any time in a payload.
var earliest, _ = api.ParseDatetime("0000-01-01")

// List implements Coordinator.ListMemories.
//
// Memories are ordered by creation time, newest first, and then by id. A write of many memories
// gives all of them the same time, so a page can end between two memories with equal times. For the
// next page, List therefore first reads the remaining memories with this time, ordered by id.
func (m *Memories) List(ctx context.Context, name string, l api.MemoryList) (page backend.MemoryPage, err error) {
	if err := l.Check(); err != nil {
		return page, err
	}
	col, err := m.view(name)
	if err != nil {
		return page, err
	}
	after, err := parsePosition(l.After)
	if err != nil {
		return page, err
	}
	l.Filter = schema.Both(l.Filter, m.withoutTenants(col, l.Filter))
	filter, err := m.filterOf(ctx, name, &api.MemoryQuery{Scope: l.Scope, AllUsers: l.AllUsers, Kind: l.Kind,
		Filter: l.Filter, AsOf: l.AsOf, IncludeSuperseded: l.IncludeSuperseded})
	if err != nil {
		return page, err
	}
	if l.Kind == "" && !l.IncludeMessages {
		filter = schema.Both(filter, &api.Filter{MustNot: []api.Condition{isMessage}})
	}
	r := listing{reader: m.reader, collection: name, missing: l.Limit + 1, selection: l.Select, filter: filter}
	if indexed, err := r.indexed(ctx); err != nil || !indexed {
		return page, err
	}
	if done, err := r.few(ctx, after); err != nil {
		return page, err
	} else if !done {
		if err := r.byIndex(ctx, after); err != nil {
			return page, err
		}
	}
	page.Memories = r.found
	if len(r.found) > l.Limit {
		page.Memories = r.found[:l.Limit]
		page.Next = positionOf(&page.Memories[l.Limit-1]).String()
	}
	for i := range page.Memories {
		page.Memories[i].Order = nil
		hideInternal(&page.Memories[i])
	}
	return page, nil
}

// listing collects a page of memories and the first memory of the next page.
type listing struct {
	reader     *query.Reader
	collection string
	filter     *api.Filter
	selection  api.Selection
	missing    int // how many memories are still wanted
	found      []api.Record
}

// indexed reports whether there is an index to list memories by. It returns an error if the
// collection has memories but no such index.
func (l *listing) indexed(ctx context.Context) (bool, error) {
	col, err := l.reader.Catalog.View(l.collection)
	if err != nil {
		return false, err
	}
	if d, err := col.Fields.On(CreatedPath, api.FieldDatetime); err != nil || d != nil {
		return d != nil, err
	}
	if some, err := l.reader.HasMatch(ctx, l.collection, AnyMemory()); err != nil || !some {
		return false, err
	}
	return false, ErrNoTimeIndex
}

// ErrNoTimeIndex is the error of List for a collection that has memories, but no index on their
// times.
var ErrNoTimeIndex = api.Errorf(api.KindInvalid, "memories are listed by a payload index of type datetime on `%s`, "+
	"and the collection has none: create it, or try again when the server has done so", CreatedPath)

// sortedMax is how many memories few sorts.
const sortedMax = 256

// few fills the page by sorting all matching memories, unless there are too many. The index on
// their times has the memories of all users, so it is slow for one user among many.
func (l *listing) few(ctx context.Context, after *position) (done bool, err error) {
	read := func(filter *api.Filter, selection api.Selection) (api.ScrollPage, error) {
		return l.reader.Scroll(reqctx.Composing(ctx), l.collection, api.ScrollRequest{Filter: filter, Limit: sortedMax, Select: selection})
	}
	col, err := l.reader.Catalog.View(l.collection)
	if err != nil {
		return false, err
	}
	if err := cmp.Or(col.Strict().Limit(l.missing), col.Strict().ReadFilter(l.filter)); err != nil && !reqctx.Composed(ctx) {
		return false, err
	}
	all, err := read(l.filter, api.Selection{Payload: true, Include: []string{CreatedPath}})
	if err != nil || all.Next != nil {
		return false, err
	}
	var places []position
	for i := range all.Points {
		var times struct {
			Created *api.Datetime `json:"created_at"`
		}
		if json.Unmarshal(all.Points[i].Payload, &times) != nil { // the index knows what to make of other values
			return false, nil
		}
		if place := (position{times.Created, all.Points[i].ID}); after == nil || after.compare(place) < 0 {
			places = append(places, place)
		}
	}
	slices.SortFunc(places, position.compare)
	places = places[:min(len(places), l.missing)]
	if len(places) == 0 {
		return true, nil
	}
	ids := make([]api.PointID, len(places))
	for i := range places {
		ids[i] = places[i].id
	}
	page, err := read(schema.Both(l.filter, &api.Filter{Must: []api.Condition{{HasID: &ids}}}), l.selection)
	if err != nil || len(page.Points) < len(ids) { // one has just been deleted, so the page would seem to be the last
		return false, err
	}
	for _, place := range places {
		record := page.Points[slices.IndexFunc(page.Points, func(r api.Record) bool { return r.ID == place.id })]
		if place.created != nil {
			record.Order = &api.OrderValue{Kind: api.OrderTime, Int: int64(*place.created)}
		}
		l.found = append(l.found, record)
	}
	return true, nil
}

// byIndex fills the page in the order of the index.
func (l *listing) byIndex(ctx context.Context, after *position) error {
	if after == nil || after.created != nil {
		if err := l.dated(ctx, after); err != nil {
			return err
		}
		after = nil
	}
	return l.sameTime(ctx, nil, after)
}

// dated adds memories that have a creation time. If a position is given, dated skips all memories
// up to it.
func (l *listing) dated(ctx context.Context, after *position) error {
	order := &api.OrderBy{Key: CreatedPath, Descending: true}
	if after != nil {
		if err := l.sameTime(ctx, after.created, after); err != nil {
			return err
		}
		order.StartFrom = &api.OrderValue{Kind: api.OrderTime, Int: int64(*after.created) - 1}
	}
	return l.scroll(ctx, api.ScrollRequest{Filter: l.filter, OrderBy: order})
}

// sameTime adds the memories with the given creation time, ordered by id. If created is nil, it
// adds the memories without a creation time. If a position is given, sameTime skips all memories up
// to it.
func (l *listing) sameTime(ctx context.Context, created *api.Datetime, after *position) error {
	f := *l.filter
	if created != nil {
		f.Must = append(f.Must[:len(f.Must):len(f.Must)],
			OnField(CreatedPath, api.FieldCondition{Datetime: &api.DatetimeRange{GTE: created, LTE: created}}))
	} else {
		f.MustNot = append(f.MustNot[:len(f.MustNot):len(f.MustNot)],
			OnField(CreatedPath, api.FieldCondition{Datetime: &api.DatetimeRange{GTE: new(earliest)}}))
	}
	request := api.ScrollRequest{Filter: &f}
	if after != nil {
		// The offset is inclusive, so exclude the memory at the position itself.
		f.MustNot = append(f.MustNot, api.Condition{HasID: &[]api.PointID{after.id}})
		request.Offset = &after.id
	}
	first := len(l.found)
	err := l.scroll(ctx, request)
	if created != nil {
		for i := range l.found[first:] {
			l.found[first+i].Order = &api.OrderValue{Kind: api.OrderTime, Int: int64(*created)}
		}
	}
	return err
}

// scroll adds up to l.missing memories, in the order of the request.
func (l *listing) scroll(ctx context.Context, request api.ScrollRequest) error {
	if l.missing == 0 {
		return nil
	}
	request.Limit, request.Select = l.missing, l.selection
	page, err := l.reader.Scroll(ctx, l.collection, request)
	l.found = append(l.found, page.Points...)
	l.missing -= len(page.Points)
	return err
}

// position is the place of a memory in a list. Clients get it as a text and return it unchanged.
type position struct {
	created *api.Datetime // nil: the memory has no creation time
	id      api.PointID
}

func positionOf(r *api.Record) position {
	p := position{id: r.ID}
	if r.Order != nil {
		p.created = new(api.Datetime(r.Order.Int))
	}
	return p
}

// compare orders the newest first, and those without a time last.
func (p position) compare(q position) int {
	oldest := new(api.Datetime(math.MinInt64))
	return cmp.Or(cmp.Or(q.created, oldest).Compare(*cmp.Or(p.created, oldest)), p.id.Compare(q.id))
}

// String returns the time in microseconds and the id.
func (p position) String() string {
	if p.created == nil {
		return "/" + p.id.String()
	}
	return strconv.FormatInt(int64(*p.created), 10) + "/" + p.id.String()
}

func parsePosition(s string) (*position, error) {
	if s == "" {
		return nil, nil
	}
	var p position
	created, id, _ := strings.Cut(s, "/")
	micros, err := strconv.ParseInt(created, 10, 64)
	if created == "" {
		err = nil
	} else {
		p.created = new(api.Datetime(micros))
	}
	if err == nil {
		p.id, err = api.ParsePointID(id)
	}
	if err != nil {
		return nil, api.Errorf(api.KindUnprocessable,
			"after: got %.80q, expected the next_after of the page before", s)
	}
	return &p, nil
}
