package api

import (
	"cmp"
	"reflect"
)

// This file has the defaults of requests. A Database calls SetDefaults on its copy of each
// argument, and of the structs inside it. Some types are missing here, such as NewTask, because
// their defaults depend on a queue or a collection.

// The limits of requests that name none.
const (
	DefaultLimit      = 10
	DefaultStateLimit = 100
)

// SetDefaults gives the zero fields their defaults, unless the configuration is complete.
func (c *CollectionConfig) SetDefaults() {
	if c.Validate() != nil {
		defaults := DefaultCollectionConfig(0, 0)
		defaults.Params.Vectors = nil
		fillZeros(reflect.ValueOf(c).Elem(), reflect.ValueOf(defaults))
	}
}

// SetDefaults gives the zero fields their defaults, unless the configuration is complete.
func (c *QueueConfig) SetDefaults() {
	if c.Check() != nil {
		fillZeros(reflect.ValueOf(c).Elem(), reflect.ValueOf(DefaultQueueConfig()))
	}
}

// fillZeros copies the fields of defaults that are zero in the struct v, also in nested structs.
func fillZeros(v, defaults reflect.Value) {
	for i := range v.NumField() {
		switch field := v.Field(i); {
		case field.IsZero():
			field.Set(defaults.Field(i))
		case field.Kind() == reflect.Struct:
			fillZeros(field, defaults.Field(i))
		}
	}
}

// SetDefaults chooses MaxSim.
func (p *MultiParams) SetDefaults() { p.Comparator = cmp.Or(p.Comparator, MaxSim) }

// SetDefaults chooses DefaultLimit, and lowers a limit or an offset to MaxLimit.
func (q *Query) SetDefaults() { q.Limit, q.Offset = limitOf(q.Limit), min(q.Offset, MaxLimit) }

// limitOf returns DefaultLimit for 0. Programs ask for everything with a huge limit.
func limitOf(limit int) int { return min(cmp.Or(limit, DefaultLimit), MaxLimit) }

// SetDefaults chooses DefaultLimit groups of DefaultGroupSize, and lowers both to MaxLimit.
func (g *Groups) SetDefaults() {
	g.Query.SetDefaults()
	g.Size = min(cmp.Or(g.Size, DefaultGroupSize), MaxLimit)
}

// SetDefaults chooses DefaultLimit.
func (r *ScrollRequest) SetDefaults() { r.Limit = limitOf(r.Limit) }

// SetDefaults chooses DefaultLimit.
func (f *Facet) SetDefaults() { f.Limit = limitOf(f.Limit) }

// SetDefaults chooses DefaultMatrixSample and DefaultMatrixLimit, and lowers a limit to MaxLimit.
func (m *Matrix) SetDefaults() {
	m.Sample, m.Limit = cmp.Or(m.Sample, DefaultMatrixSample), min(cmp.Or(m.Limit, DefaultMatrixLimit), MaxLimit)
}

// SetDefaults chooses MaxMapPoints.
func (m *MapRequest) SetDefaults() { m.Limit = cmp.Or(m.Limit, MaxMapPoints) }

// SetDefaults chooses DefaultLimit, and selects the payload, which has the fields of a Memory.
func (q *MemoryQuery) SetDefaults() { q.Limit, q.Select.Payload = cmp.Or(q.Limit, DefaultLimit), true }

// SetDefaults chooses DefaultLimit, and selects the payload, which has the fields of a Memory.
func (l *MemoryList) SetDefaults() { l.Limit, l.Select.Payload = cmp.Or(l.Limit, DefaultLimit), true }

// SetDefaults chooses DefaultStateLimit.
func (l *StateList) SetDefaults() { l.Limit = cmp.Or(l.Limit, DefaultStateLimit) }

// SetDefaults chooses DefaultContentType.
func (w *StateWrite) SetDefaults() { w.ContentType = cmp.Or(w.ContentType, DefaultContentType) }

// SetDefaults chooses the transport "pull".
func (c *AgentConfig) SetDefaults() { c.Transport = cmp.Or(c.Transport, "pull") }
