package rest

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"

	"github.com/vectord/vectord/api"
)

// fill gives every exported field in v that is zero a value.
func fill(v reflect.Value) {
	if !v.CanSet() {
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i))
		}
	case reflect.Pointer:
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		fill(v.Elem())
	case reflect.Map:
		if v.IsNil() {
			v.Set(reflect.MakeMap(v.Type()))
			v.SetMapIndex(reflect.ValueOf("some"), reflect.Zero(v.Type().Elem()))
		}
		for _, key := range v.MapKeys() {
			value := reflect.New(v.Type().Elem()).Elem()
			value.Set(v.MapIndex(key))
			fill(value)
			v.SetMapIndex(key, value)
		}
	case reflect.Slice:
		switch {
		case v.Type() == reflect.TypeFor[json.RawMessage]():
			if v.IsNil() {
				v.SetBytes([]byte(`{"m":8}`))
			}
		case v.IsNil():
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
			fill(v.Index(0))
		}
	default:
		if !v.IsZero() {
			return
		}
		switch {
		case v.CanInt():
			v.SetInt(9)
		case v.CanUint():
			v.SetUint(9)
		case v.CanFloat():
			v.SetFloat(0.75)
		case v.Kind() == reflect.Bool:
			v.SetBool(true)
		case v.Kind() == reflect.String:
			v.SetString("some")
		}
	}
}

// empty returns the paths of the exported fields in v that are zero.
func empty(v reflect.Value, path string) (paths []string) {
	if v.IsZero() {
		return []string{path}
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			if field := v.Type().Field(i); field.IsExported() {
				paths = append(paths, empty(v.Field(i), path+"."+field.Name)...)
			}
		}
	case reflect.Pointer:
		return empty(v.Elem(), path)
	case reflect.Map:
		for _, key := range v.MapKeys() {
			paths = append(paths, empty(v.MapIndex(key), path+"."+key.String())...)
		}
	}
	return paths
}

// TestEveryField sets every field of a value, writes the value and reads it again. So a field that
// is added to a type and forgotten in its JSON is found.
func TestEveryField(t *testing.T) {
	same := func(got, want any, err error, absent ...string) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		name := reflect.TypeOf(want).Name()
		if lost := empty(reflect.ValueOf(got), name); !reflect.DeepEqual(lost, absent) {
			t.Errorf("lost: %q, want %q", lost, absent)
		} else if absent == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("%s was read as\n%+v, want\n%+v", name, got, want)
		}
	}
	quantization := json.RawMessage(`{"scalar":{"type":"int8"}}`)
	config := api.CollectionConfig{Quantization: quantization, Params: api.CollectionParams{ShardingMethod: api.ShardingCustom,
		Vectors: api.VectorsParams{"v": {Distance: api.Dot, Datatype: api.Float16, Quantization: quantization,
			Fingerprint: api.NewModelFingerprint([][]float32{{1}}), Multi: &api.MultiParams{Comparator: api.MaxSim}}},
		SparseVectors: map[string]api.SparseParams{"s": {Modifier: api.ModifierIDF, Index: json.RawMessage(`{"on_disk":true}`)}}}}
	fill(reflect.ValueOf(&config).Elem())
	body, err := MarshalCollection(&config)
	if err != nil {
		t.Fatal(err)
	}
	read, err := ReadCollection(body)
	same(read, config, err, "CollectionConfig.Params.Vectors.v.Next") // only a change of the model sets it

	info := api.CollectionInfo{Config: config}
	fill(reflect.ValueOf(&info).Elem())
	if body, err = Marshal(info); err != nil {
		t.Fatal(err)
	}
	var readInfo api.CollectionInfo
	err = Unmarshal(body, &readInfo)
	same(readInfo, info, err, "CollectionInfo.TextsRefused", // it becomes a warning
		"CollectionInfo.ShardPoints", "CollectionInfo.ShardKeys", "CollectionInfo.Placement", "CollectionInfo.Resharding", "CollectionInfo.VectorBytes",
		"CollectionInfo.PayloadBytes", "CollectionInfo.Config.Params.Distributed", "CollectionInfo.IndexBytes")

	hit := api.Hit{Record: api.Record{ID: api.NumberID(1), Payload: []byte(`{"a":1}`),
		Vectors: api.Unnamed([]float32{1}), Order: &api.OrderValue{Int: 5}}, Score: 0.5}
	hit.Version, hit.Expires, hit.ShardKey = 2, 3000, &api.ShardKey{Number: 7}
	hit.Prefetch = []*api.PrefetchScore{nil, {}, {Score: new(float32(2)), Prefetch: []*api.PrefetchScore{{Score: new(float32(0))}, nil}}}
	all := Everything()
	var readHit api.Hit
	err = Unmarshal(AppendHit(nil, &hit, &all), &readHit)
	if err != nil || !reflect.DeepEqual(readHit, hit) {
		t.Errorf("a hit was read as\n%+v, want\n%+v, %v", readHit, hit, err)
	}
}

// TestDisabledQuantization checks that a client can create a collection like one whose
// configuration it has read.
func TestDisabledQuantization(t *testing.T) {
	info := api.CollectionInfo{Config: api.DefaultCollectionConfig(2, api.Dot)}
	info.Config.Quantization = json.RawMessage(api.QuantizationDisabled)
	info.Config.Params.Vectors[""] = api.VectorParams{Size: 2, Distance: api.Dot, Quantization: info.Config.Quantization}
	response, err := Marshal(info)
	if err != nil || bytes.Contains(response, []byte(api.QuantizationDisabled)) { // Qdrant's clients cannot read that
		t.Fatalf("%s: %v", response, err)
	}
	var read api.CollectionInfo
	if err := Unmarshal(response, &read); err != nil || !reflect.DeepEqual(read.Config, info.Config) {
		t.Errorf("read %+v, %v", read.Config, err)
	}
}
