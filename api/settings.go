package api

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// This file has the rules for single settings of a collection, in two tables. They name a setting
// by the last two parts of its JSON path, so a rule for hnsw_config also holds for the hnsw_config
// of one vector name. The parameters of all payload indexes are below "field".

// Residency is the value of a setting "memory": it says whether a part of a collection is kept in
// memory. All parts are also stored on disk.
type Residency string

// The residencies. vectord treats cached and pinned alike: in memory while there is room. The empty
// value leaves the choice to the older settings on_disk and always_ram.
const (
	ResidencyCold   Residency = "cold"
	ResidencyCached Residency = "cached"
	ResidencyPinned Residency = "pinned"
)

var residencies = []string{string(ResidencyCold), string(ResidencyCached), string(ResidencyPinned)}

// Cold reports whether a part is kept out of memory. onDisk decides if r is empty.
func (r Residency) Cold(onDisk bool) bool { return r == ResidencyCold || r == "" && onDisk }

// hints lists the settings that vectord stores and returns although they have no effect. Each has
// the JSON of the value that is not worth a warning, because it is the default or describes what
// vectord does anyway. "": all values are worth one.
var hints = map[string]string{
	"config.rescoring_strategy":       `"auto"`,
	"params.write_consistency_factor": "1",
	"params.read_fan_out_factor":      "0",
	"params.read_fan_out_delay_ms":    "0",
	"params.on_disk_payload":          "true",
	"payload.memory":                  `"cold"`,
	"id_tracker.memory":               `"pinned"`,

	"hnsw_config.full_scan_threshold":  "10000",
	"hnsw_config.max_indexing_threads": "0",
	"hnsw_config.inline_storage":       "false",
	"hnsw_config.indexing_algorithm":   `"auto"`,
	"hnsw_config.indexing_effort":      "",
	"hnsw_config.payload_m":            "0", // unless it takes the place of m

	"optimizer_config.deleted_threshold":        "0.2",
	"optimizer_config.vacuum_min_vector_number": "1000",
	"optimizer_config.default_segment_number":   "0",
	"optimizer_config.max_segment_size":         "",
	"optimizer_config.memmap_threshold":         "",
	"optimizer_config.flush_interval_sec":       "5",
	"optimizer_config.max_optimization_threads": "",
	"optimizer_config.prevent_unoptimized":      "false",

	"wal_config.wal_capacity_mb":    "32",
	"wal_config.wal_segments_ahead": "0",
	"wal_config.wal_retain_closed":  "1",

	"index.full_scan_threshold": "", // the index of sparse vectors
	"index.on_disk":             "false",
	"index.memory":              `"pinned"`,
	"index.datatype":            `"float32"`,

	"field.is_principal":    "false",
	"field.lookup":          "true",
	"field.range":           "true",
	"field.prefix":          "true",
	"field.phrase_matching": "true",
	"field.enable_hnsw":     "true",
	"field.on_disk":         "false",
	"field.memory":          `"pinned"`,
}

// choices lists the settings whose value is one of a few names.
var choices = map[string]struct {
	values []string
	// refused lists the values that the subject does not support. Qdrant refuses them too.
	subject string
	refused []string
}{
	"config.rescoring_strategy":      {values: []string{"auto", "by_segment", "by_shard"}},
	"hnsw_config.indexing_algorithm": {values: []string{"auto", "hnsw"}},
	"hnsw_config.indexing_effort":    {values: []string{"low", "medium", "high", "xhigh"}},
	"hnsw_config.memory":             {values: residencies},
	"scalar.memory":                  {values: residencies},
	"binary.memory":                  {values: residencies},
	"product.memory":                 {values: residencies},
	"turbo.memory":                   {values: residencies},
	"id_tracker.memory":              {values: residencies},
	"index.memory":                   {values: residencies},
	"vectors.memory":                 {residencies, "dense vectors", []string{string(ResidencyPinned)}},
	"payload.memory":                 {residencies, "payloads", []string{string(ResidencyPinned)}},
	"index.datatype":                 {datatypes, "sparse vectors", turboDatatypes},
}

// CheckChoices returns an error if a setting has a value that is not among its choices.
func (c *CollectionConfig) CheckChoices() error {
	for _, s := range c.settings() {
		choice, ok := choices[s.key]
		if !ok {
			continue
		}

		value := strings.Trim(s.value, `"`)
		if slices.Contains(choice.refused, value) {
			return Errorf(KindUnprocessable, "%s: %s do not support `%s`", s.path, choice.subject, value)
		}
		if err := checkEnum(s.path, value, choice.values); err != nil {
			return err
		}
	}
	return nil
}

// checkEnum returns an error of KindInvalid, as Qdrant does, unless value is one of the choices.
func checkEnum(field, value string, choices []string) error {
	if slices.Contains(choices, value) {
		return nil
	}
	return Errorf(KindInvalid, "%s: expected one of %s, got %s", field, strings.Join(choices, ", "), Excerpt(value))
}

// WithoutEffect returns the JSON paths of the settings that are stored but have no effect. It omits
// settings with their default value.
func (info *CollectionInfo) WithoutEffect() (paths []string) {
	c := &info.Config
	all := c.settings()
	for _, name := range slices.Sorted(maps.Keys(info.Fields)) {
		all = appendSettings(all, "payload_schema."+name+".params.", "field", info.Fields[name].Params)
	}
	working := c.workingHints()
	for _, s := range all {
		if usual, ok := hints[s.key]; ok && s.value != usual && !working[s.key] {
			paths = append(paths, s.path)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.Params.Vectors)) {
		v := c.Params.Vectors[name]
		if v.Multi != nil && len(v.HNSW) > 0 { // multivectors have no graph
			paths = append(paths, vectorsPath(name)+"hnsw_config")
		}
		if v.Multi != nil && len(v.Quantization) > 0 {
			paths = append(paths, vectorsPath(name)+quantizationField)
		}
	}
	return paths
}

// workingHints returns the keys of the hints that have an effect because of other settings.
func (c *CollectionConfig) workingHints() map[string]bool {
	working := map[string]bool{}
	for name := range c.Params.Vectors {
		if h, err := c.HNSWOf(name); err == nil && h.M == 0 {
			working["hnsw_config.payload_m"] = true
		}
	}
	if strict := c.StrictMode; strict != nil && strict.Enabled != nil && *strict.Enabled {
		for _, param := range []string{"lookup", "range", "prefix", "phrase_matching"} {
			working["field."+param] = true // they decide which filters strict mode accepts
		}
	}
	return working
}

// setting is one value in a configuration.
type setting struct {
	path  string // in the configuration, such as "params.vectors.image.hnsw_config.m"
	key   string // in the tables, such as "hnsw_config.m"
	value string // JSON
}

// settings returns the settings of c, except for the strict mode and the user's metadata.
func (c *CollectionConfig) settings() []setting {
	common := *c
	common.Params.Vectors, common.Params.SparseVectors, common.StrictMode, common.Metadata = nil, nil, nil, nil
	all := appendSettings(nil, "", "config", &common)
	for _, name := range slices.Sorted(maps.Keys(c.Params.Vectors)) {
		all = appendSettings(all, vectorsPath(name), "vectors", c.Params.Vectors[name])
	}
	for _, name := range slices.Sorted(maps.Keys(c.Params.SparseVectors)) {
		all = appendSettings(all, "params.sparse_vectors."+name+".", "sparse_vectors", c.Params.SparseVectors[name])
	}
	return all
}

func vectorsPath(name string) string {
	if name == "" {
		return "params.vectors."
	}
	return "params.vectors." + name + "."
}

// settingsDepthMax is how deep appendSettings looks into objects. No setting is deeper, but users
// can store further JSON in some.
const settingsDepthMax = 3

// appendSettings appends all members of an object except null ones, and descends into nested
// objects. prefix begins their paths, and parent is the name of the object in the tables.
func appendSettings(dst []setting, prefix, parent string, object any) []setting {
	var walk func(prefix, parent string, raw json.RawMessage, depth int)
	walk = func(prefix, parent string, raw json.RawMessage, depth int) {
		var members map[string]json.RawMessage
		_ = json.Unmarshal(raw, &members) // other values have no members
		for _, name := range slices.Sorted(maps.Keys(members)) {
			value := members[name]
			if string(value) != "null" {
				dst = append(dst, setting{prefix + name, parent + "." + name, string(value)})
			}
			if value[0] == '{' && depth < settingsDepthMax {
				walk(prefix+name+".", name, value, depth+1)
			}
		}
	}
	raw, _ := json.Marshal(object) // fails only for configurations that Validate refuses
	walk(prefix, parent, raw, 1)
	return dst
}
