package rest

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// Warnings returns the warnings of a collection, as texts for users.
func Warnings(info *api.CollectionInfo) []string {
	var warnings []string
	c := &info.Config
	if info.TextsRefused != "" {
		warnings = append(warnings, "texts are refused: "+info.TextsRefused)
	}
	if paths := info.WithoutEffect(); len(paths) > 0 {
		warnings = append(warnings, "these settings are stored but have no effect in vectord: "+strings.Join(paths, ", "))
	}
	for _, name := range slices.Sorted(maps.Keys(c.Params.Vectors)) {
		recall := info.Recall[name]
		for _, text := range append(vectorWarnings(c, name), recallWarnings(&recall, c, name)...) {
			if name != "" {
				text = fmt.Sprintf("vectors %.64q: %s", name, text)
			}
			warnings = append(warnings, text)
		}
	}
	return warnings
}

// vectorWarnings returns a text for users about each setting of the vectors called name that works
// in another way than in Qdrant.
func vectorWarnings(c *api.CollectionConfig, name string) (warnings []string) {
	v := c.Params.Vectors[name]
	if v.Turbo() {
		warnings = append(warnings, fmt.Sprintf(
			"datatype %s is served by float32 vectors on disk, and by the codes of quantization_config in memory", v.Datatype))
	}
	if v.Multi != nil { // multivectors have no graph
		return warnings
	}
	if q, err := c.QuantizationOf(name); err == nil && q.Replaces != "" {
		codes := q.Codec + " codes"
		if q.Codec == api.CodecProduct {
			codes += fmt.Sprintf(" with the compression x%d", q.Compression)
		}
		warnings = append(warnings, fmt.Sprintf(
			"quantization_config: %s is served by vectord's %s, or by finer ones if recall_target needs them", q.Replaces, codes))
	}
	if h, err := c.HNSWOf(name); err == nil {
		warnings = append(warnings, graphWarnings(&h)...)
	}
	return warnings
}

// graphWarnings is vectorWarnings for the settings of a graph.
func graphWarnings(h *api.HNSWConfig) (warnings []string) {
	if h.M > 0 && h.M != h.Links() {
		warnings = append(warnings, fmt.Sprintf("hnsw_config: m %d is served by a graph with m %d", h.M, h.Links()))
	}
	if h.EfConstruct != h.Candidates() {
		warnings = append(warnings, fmt.Sprintf("hnsw_config: ef_construct %d is served by %d", h.EfConstruct, h.Candidates()))
	}
	if h.Memory.Cold(h.OnDisk) {
		warnings = append(warnings,
			"hnsw_config: on_disk and a cold memory move only the codes of the graph to disk: its links are always in memory")
	}
	return warnings
}

// recallWarnings returns a text for users about the cost of each remedy in r.Remedies, and one if
// searches miss the recall target nevertheless. name is the name of the vectors.
func recallWarnings(r *api.RecallState, c *api.CollectionConfig, name string) []string {
	var warnings []string
	for _, remedy := range r.Remedies {
		warnings = append(warnings, map[string]string{
			"int8_codes":  "smaller codes would lose neighbors of these vectors, so the graph has int8 codes, which take more memory",
			"finer_codes": "int8 codes would lose neighbors of these vectors, so the graph has codes of float32, which take four times the memory",
			"more_links":  "the usual graph would miss neighbors of these vectors, so this one has twice the links",
			"scan":        "no graph finds enough neighbors of these vectors, so searches compare all of them, which takes longer",
		}[remedy])
	}
	if r.CodesOnDisk == api.OnDiskForMemory {
		warnings = append(warnings, "the memory limit leaves no room for the index of these vectors, so most of it is on disk: "+
			"searches find the same points, but may be slower")
	}
	if h, err := c.HNSWOf(name); err == nil && h.EfSearch == 0 && r.Ratio != nil && *r.Ratio < h.RecallTarget-api.RecallTolerance {
		warnings = append(warnings, fmt.Sprintf("searches find only %.0f %% of the nearest points, and recall_target is %.0f %%: "+
			"finer codes would find more, see quantization_config", 100**r.Ratio, 100*h.RecallTarget))
	}
	return warnings
}
