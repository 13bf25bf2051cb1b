package rest

import (
	"fmt"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
)

// Warnings returns the warnings of a collection, as texts for users.
func Warnings(info *api.CollectionInfo) []string {
	warnings := settingsWarnings(&info.Config)
	for _, name := range slices.Sorted(maps.Keys(info.Recall)) {
		recall := info.Recall[name]
		warnings = append(warnings, recallWarnings(&recall, &info.Config, name)...)
	}
	return warnings
}

// settingsWarnings returns a text for users about each setting that does not have its full effect.
// docs/internals/decisions/storage.md explains what decides where data is kept.
func settingsWarnings(c *api.CollectionConfig) []string {
	var warnings []string
	if !c.Params.OnDiskPayload {
		warnings = append(warnings,
			"on_disk_payload: false has no effect: payloads are on disk, and blocks of them in the cache of storage")
	}
	if c.HNSW.OnDisk {
		warnings = append(warnings, graphWarning("hnsw_config"))
	}
	for _, name := range slices.Sorted(maps.Keys(c.Params.Vectors)) {
		if h, err := c.HNSWOf(name); err == nil && h.OnDisk && !c.HNSW.OnDisk {
			warnings = append(warnings, graphWarning("hnsw_config of the vectors "+fmt.Sprintf("%.64q", name)))
		}
	}
	return warnings
}

// recallWarnings returns a text for users about the cost of each remedy in r.Remedies, and one if
// searches miss the recall target nevertheless. name is the name of the vectors.
func recallWarnings(r *api.RecallState, c *api.CollectionConfig, name string) []string {
	var warnings []string
	for _, remedy := range r.Remedies {
		warnings = append(warnings, map[string]string{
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
	if name != "" {
		for i := range warnings {
			warnings[i] = "vectors " + fmt.Sprintf("%.64q", name) + ": " + warnings[i]
		}
	}
	return warnings
}

func graphWarning(field string) string {
	return field + ".on_disk: true moves only the codes of the graph to disk: its links are always in memory"
}
