package engine

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/storage"
)

// Vector names can be created and dropped at run time. Each name gets a number that no other name
// of the collection ever had. The rows of points still contain the number of a dropped name, so no
// other name may ever get this number. The vectors are deleted in the commit that drops the name.
// Points keep their slots and versions.

// numberNames assigns numbers to the vector names of a new collection.
func numberNames(config *api.CollectionConfig) map[string]uint16 {
	numbers := map[string]uint16{}
	names := slices.Concat(slices.Collect(maps.Keys(config.Params.Vectors)),
		slices.Collect(maps.Keys(config.Params.SparseVectors)))
	slices.Sort(names)
	for i, name := range names {
		numbers[name] = uint16(i)
	}
	return numbers
}

type (
	createVectorName = commands.CreateVectorName
	deleteVectorName = commands.DeleteVectorName
)

// CreateVectorName adds a vector name, for which no point has a vector yet. If the name already
// exists with the same settings, nothing changes.
func (co *Coordinator) CreateVectorName(ctx context.Context, name, vectorName string,
	v api.NewVectors) (api.UpdateResult, error) {
	col, err := co.catalog.Resolve(name)
	if err != nil {
		return api.UpdateResult{}, err
	}
	config, err := api.AddVectors(col.Config, vectorName, v)
	if err == nil {
		err = config.CheckChoices()
	}
	if err != nil {
		return api.UpdateResult{}, err
	}
	if err := co.checkMemory(col); err != nil {
		return api.UpdateResult{}, err
	}
	if v.Dense != nil {
		dense := *v.Dense
		co.reader.Models.Choose(&dense)
		v.Dense = &dense
	}
	return co.proposeField(ctx, col, commands.KindCreateVectorName,
		createVectorName{Collection: col.Name, Name: vectorName, Vectors: v})
}

// DeleteVectorName drops a vector name and deletes all its vectors.
func (co *Coordinator) DeleteVectorName(ctx context.Context, name, vectorName string) (api.UpdateResult, error) {
	col, err := co.catalog.Resolve(name)
	if err != nil {
		return api.UpdateResult{}, err
	}
	return co.proposeField(ctx, col, commands.KindDeleteVectorName, deleteVectorName{Collection: col.Name, Name: vectorName})
}

// createVectorName applies a createVectorName command.
func (a *Applier) createVectorName(c createVectorName) (value any, refusal, err error) {
	col := a.db.catalog.Collections[c.Collection]
	if col == nil {
		return nil, catalog.NoCollection(c.Collection), nil
	}
	if refusal := changeable(col, true); refusal != nil {
		return nil, refusal, nil
	}
	config, refusal := api.AddVectors(col.Config, c.Name, c.Vectors)
	if refusal != nil {
		return nil, refusal, nil
	}
	if _, ok := col.Numbers[c.Name]; ok {
		return nil, nil, nil // exists with the same settings
	}
	if col.NextNumber == math.MaxUint16 {
		return nil, api.Errorf(api.KindInvalid, "the collection has had %d vector names, the maximum",
			math.MaxUint16), nil
	}
	changed := *col
	numbers := maps.Clone(col.Numbers)
	if numbers == nil {
		numbers = map[string]uint16{}
	}
	numbers[c.Name] = changed.NextNumber
	changed.NextNumber++
	if err := a.reshape(&changed, config, numbers); err != nil {
		return nil, nil, err
	}
	spec := changed.SpecOf(numbers[c.Name])
	for _, s := range changed.Shards {
		s.AddName(spec)
	}
	a.db.catalog.Put(&changed)
	return nil, nil, nil
}

// deleteVectorName applies a deleteVectorName command.
func (a *Applier) deleteVectorName(c deleteVectorName) (value any, refusal, err error) {
	col := a.db.catalog.Collections[c.Collection]
	if col == nil {
		return nil, catalog.NoCollection(c.Collection), nil
	}
	if refusal := changeable(col, true); refusal != nil {
		return nil, refusal, nil
	}
	number, ok := col.Numbers[c.Name]
	if !ok {
		return nil, api.NoVectorName(c.Name), nil
	}
	if col.Change != nil && col.Change.From.Number == number {
		return nil, errChangingModel(col), nil
	}
	changed := *col
	numbers := maps.Clone(col.Numbers)
	delete(numbers, c.Name)
	if err := a.reshape(&changed, api.RemoveVectors(col.Config, c.Name), numbers); err != nil {
		return nil, nil, err
	}
	a.db.catalog.Put(&changed)
	for _, s := range changed.Shards {
		a.batch.DropVectors(storage.VectorSet{Shard: s.ID, Number: number})
		a.release = append(a.release, s.DropName(number))
	}
	return nil, nil, nil
}

// reshape gives a changed collection its new configuration and saves the collection's catalog
// entry.
func (a *Applier) reshape(changed *catalog.Collection, config api.CollectionConfig, numbers map[string]uint16) (err error) {
	if changed.Shape, err = a.db.shapes.Of(config, numbers); err != nil {
		return err
	}
	return a.putCollection(changed)
}
