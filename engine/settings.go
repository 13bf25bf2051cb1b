package engine

import (
	"maps"
	"reflect"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/internal/text"
)

// Programs before settingsVersion drop some settings from a command, and refuse others. Until that
// version is active, the Coordinator refuses both kinds, so that no client loses a setting. Apply
// does exactly what those programs do, because a member of a ledger may propose anything.

// requireSettings returns an error if the active version lacks a setting of the configuration.
func (g *versionGate) requireSettings(config *api.CollectionConfig) error {
	if reflect.DeepEqual(withOlderSettings(*config), *config) {
		return g.requireSubstitutes(config)
	}
	return g.require(settingsVersion)
}

// requireSubstitutes returns an error if the active version refuses the codes or a datatype of the
// configuration.
func (g *versionGate) requireSubstitutes(config *api.CollectionConfig) error {
	if err := g.require(settingsVersion); err != nil && config.HasSubstitutes() {
		return err
	}
	return nil
}

// requireField returns an error if the active version refuses the parameters of a payload index.
func (g *versionGate) requireField(schema api.FieldSchema) error {
	if payloadindex.Tokenizer(schema) == text.Code {
		return g.require(settingsVersion)
	}
	if scoring, _ := schema.Scoring(); scoring { // checkField reports the error
		return g.require(queriesVersion)
	}
	return nil
}

// withOlderSettings returns a configuration without the settings that programs before
// settingsVersion drop. They keep all settings that are stored as raw JSON.
func withOlderSettings(c api.CollectionConfig) api.CollectionConfig {
	c.RescoringStrategy, c.Params.ParamsHints = "", api.ParamsHints{}
	c.HNSW.Memory, c.HNSW.InlineStorage, c.HNSW.IndexingAlgorithm, c.HNSW.IndexingEffort = "", nil, "", ""
	c.Optimizer.PreventUnoptimized, c.WAL.RetainClosed = nil, nil
	c.Params.Vectors = maps.Clone(c.Params.Vectors)
	for name, v := range c.Params.Vectors {
		v.Memory = ""
		c.Params.Vectors[name] = v
	}
	return c
}

// checkUpdate returns an error if an update would give a collection settings that requests may not
// choose. Apply checks the rest.
func (co *Coordinator) checkUpdate(name string, u api.CollectionUpdate) error {
	col, err := co.catalog.Resolve(name)
	if err != nil || col.Name != name { // updates take no alias
		return catalog.NoCollection(name)
	}
	if err := co.db.version.require(settingsVersion); err != nil && u.WriteConsistencyFactor != nil {
		return err
	}
	config, err := api.UpdateConfig(col.Config, u)
	if err != nil {
		return err
	}
	return co.checkChange(&col.Config, &config)
}

// checkChange returns an error if a request may not change a configuration in this way.
func (co *Coordinator) checkChange(before, after *api.CollectionConfig) error {
	if err := after.CheckChoices(before); err != nil {
		return err
	}
	return co.db.version.requireSettings(after)
}
