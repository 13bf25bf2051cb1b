package guard

import (
	"cmp"
	"reflect"

	"github.com/vectord/vectord/api"
)

// The limits that the HTTP API uses if a request names none.
const (
	defaultLimit      = 10
	defaultStateLimit = 100
)

// setDefaults gives the zero fields of a part of an argument their defaults. It leaves out the
// types whose defaults the engine and the scheduler know themselves, such as api.NewTask.
//
// Some settings of collections and queues may be 0, such as a queue's MaxInFlight. So a
// configuration that is already complete stays as it is.
func setDefaults(part any) {
	switch p := part.(type) {
	case *api.CollectionConfig:
		if p.Validate() != nil {
			defaults := api.DefaultCollectionConfig(0, 0)
			defaults.Params.Vectors = nil
			fillZeros(reflect.ValueOf(p).Elem(), reflect.ValueOf(defaults))
		}
	case *api.QueueConfig:
		if p.Check() != nil {
			fillZeros(reflect.ValueOf(p).Elem(), reflect.ValueOf(api.DefaultQueueConfig()))
		}
	case *api.MultiParams:
		p.Comparator = cmp.Or(p.Comparator, api.MaxSim)
	case *api.Query:
		p.Limit = cmp.Or(p.Limit, defaultLimit)
	case *api.Groups:
		p.Size = cmp.Or(p.Size, api.DefaultGroupSize)
	case *api.ScrollRequest:
		p.Limit = cmp.Or(p.Limit, defaultLimit)
	case *api.Facet:
		p.Limit = cmp.Or(p.Limit, defaultLimit)
	case *api.Matrix:
		p.Sample, p.Limit = cmp.Or(p.Sample, api.DefaultMatrixSample), cmp.Or(p.Limit, api.DefaultMatrixLimit)
	case *api.MapRequest:
		p.Limit = cmp.Or(p.Limit, api.MaxMapPoints)
	case *api.MemoryQuery:
		p.Limit, p.Select = cmp.Or(p.Limit, defaultLimit), orPayload(p.Select)
	case *api.MemoryList:
		p.Limit, p.Select = cmp.Or(p.Limit, defaultLimit), orPayload(p.Select)
	case *api.RouteRequest:
		p.Limit = cmp.Or(p.Limit, defaultLimit)
	case *api.StateList:
		p.Limit = cmp.Or(p.Limit, defaultStateLimit)
	}
}

// orPayload selects the payload, which has the text of a memory, unless s selects something.
func orPayload(s api.Selection) api.Selection {
	s.Payload = s.Payload || !s.Vectors
	return s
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
