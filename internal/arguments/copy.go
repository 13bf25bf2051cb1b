// Package arguments prepares the arguments of an api.Database, so that a DB and a client treat them
// alike: it copies them, gives zero fields their defaults, and refuses values that no protocol can
// express.
package arguments

import (
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
)

// The engine normalizes vectors in place, and the scheduler keeps the payloads of tasks and shares
// them between readers. So arguments and results are copied. The copies use reflection, so that
// they also cover the fields that package api will get.

// depthMax limits how deep pointers, slices and structs may nest in an argument. It is far more
// than the deepest valid filter needs, and stops a filter that contains itself.
const depthMax = 1_000

// Clone returns a copy of v that shares no changeable memory with it.
func Clone[T any](v T) T {
	_ = detach(reflect.ValueOf(&v).Elem(), 0, nil) // only an argument can be nested too deep
	return v
}

// Accept replaces the values to which args point by copies, which it completes and checks.
func Accept(args ...any) error {
	for _, arg := range args {
		if err := detach(reflect.ValueOf(arg).Elem(), 0, acceptPart); err != nil {
			return err
		}
	}
	return nil
}

func acceptPart(v reflect.Value) error {
	switch {
	case v.Kind() == reflect.String && !utf8.ValidString(v.String()):
		return api.Errorf(api.KindInvalid, "%q is not valid UTF-8", api.Excerpt(v.String()))
	case v.CanFloat() && (math.IsNaN(v.Float()) || math.IsInf(v.Float(), 0)):
		return api.Errorf(api.KindInvalid, "%v is not a finite number", v.Float())
	case v.Type() == reflect.TypeFor[api.Timestamp]() && (v.Int() < 0 || v.Int() > int64(api.MaxTimestamp)):
		return api.Errorf(api.KindUnprocessable, "%d is not a time in milliseconds since 1970", v.Int())
	case v.Type() == reflect.TypeFor[api.Datetime]():
		_, err := api.Datetime(v.Int()).MarshalJSON()
		return err
	case v.Type() == reflect.TypeFor[json.RawMessage]():
		v.SetBytes(nilIfEmpty(v.Bytes()))
		return checkJSON(v.Bytes())
	case v.Kind() == reflect.Struct:
		part := v.Addr().Interface()
		if p, ok := part.(interface{ SetDefaults() }); ok {
			p.SetDefaults()
		}
		return check(part)
	}
	return nil
}

// detach replaces all memory to which v refers by copies. Unless visit is nil, detach calls it for
// each copied part, the inner parts first. It keeps nil and empty apart, and leaves unexported
// fields and interfaces as they are.
func detach(v reflect.Value, depth int, visit func(reflect.Value) error) (err error) {
	if depth++; depth > depthMax {
		return api.Errorf(api.KindInvalid, "an argument is nested too deep, or contains itself")
	}
	switch v.Kind() {
	case reflect.Pointer:
		err = detachPointer(v, depth, visit)
	case reflect.Slice:
		err = detachSlice(v, depth, visit)
	case reflect.Map:
		err = detachMap(v, depth, visit)
	case reflect.Struct:
		err = detachFields(v, depth, visit)
	}
	if err != nil || visit == nil {
		return err
	}
	return visit(v)
}

func detachPointer(v reflect.Value, depth int, visit func(reflect.Value) error) error {
	// A search fills in these two types for the caller.
	if v.IsNil() || v.Type() == reflect.TypeFor[*api.Explanation]() || v.Type() == reflect.TypeFor[*api.QueryFailure]() {
		return nil
	}
	own := reflect.New(v.Type().Elem())
	own.Elem().Set(v.Elem())
	v.Set(own)
	return detach(own.Elem(), depth, visit)
}

func detachSlice(v reflect.Value, depth int, visit func(reflect.Value) error) error {
	if v.IsNil() {
		return nil
	}
	own := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
	reflect.Copy(own, v)
	v.Set(own)
	if v.Type().Elem().Kind() <= reflect.Complex128 { // the kinds up to this one are numbers and bool
		return nil
	}
	for i := range own.Len() {
		if err := detach(own.Index(i), depth, visit); err != nil {
			if depth == 1 { // no field names the slice
				return fmt.Errorf("%s[%d]: %w", v.Type().Elem().Name(), i, err)
			}
			return fmt.Errorf("[%d]: %w", i, err)
		}
	}
	return nil
}

func detachMap(v reflect.Value, depth int, visit func(reflect.Value) error) error {
	if v.IsNil() {
		return nil
	}
	own := reflect.MakeMapWithSize(v.Type(), v.Len())
	for key, value := range v.Seq2() {
		element := reflect.New(value.Type()).Elem()
		element.Set(value)
		if err := detach(element, depth, visit); err != nil {
			return fmt.Errorf("[%#v]: %w", key, err)
		}
		own.SetMapIndex(key, element)
	}
	v.Set(own)
	return nil
}

func detachFields(v reflect.Value, depth int, visit func(reflect.Value) error) error {
	for i := range v.NumField() {
		if !v.Field(i).CanSet() {
			continue
		}
		if err := detach(v.Field(i), depth, visit); err != nil {
			return fmt.Errorf("%s: %w", v.Type().Field(i).Name, err)
		}
	}
	return nil
}
