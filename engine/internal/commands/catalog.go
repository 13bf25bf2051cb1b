package commands

import "github.com/vectord/vectord/api"

// These are the bodies of the catalog commands that a ledger accepts. Describe decodes them as
// Apply does.

// CreateCollection is the body of KindCreateCollection.
type CreateCollection struct {
	Name   string               `json:"name"`
	Config api.CollectionConfig `json:"config"`
	Nodes  [][]uint64           `json:"nodes,omitempty"` // the nodes of each shard, if the collection is distributed
	// DistributesKeys replaces Nodes for a collection with shard keys, which has no shards at first.
	DistributesKeys bool `json:"distributes_keys,omitempty"`
}

// UpdateCollection is the body of KindUpdateCollection.
type UpdateCollection struct {
	Name   string               `json:"name"`
	Update api.CollectionUpdate `json:"update"`
}

// DeleteCollection is the body of KindDeleteCollection.
type DeleteCollection struct {
	Name string `json:"name"`
}

// UpdateAliases is the body of KindUpdateAliases.
type UpdateAliases struct {
	Actions []api.AliasAction `json:"actions"`
}

// CreateField is the body of KindCreateField.
type CreateField struct {
	Collection string          `json:"collection"`
	Name       string          `json:"name"`
	Schema     api.FieldSchema `json:"schema"`
	// TokensVersion is the text.TokensVersion of the proposer. A replica that applies the
	// command after an upgrade thus gets the same stale index as one that has applied it before.
	TokensVersion int `json:"stopwords_version,omitempty"`
	// IfStale limits the command to replacing a stale index with this name and schema. So it cannot
	// undo what a client has done to the index meanwhile.
	IfStale bool `json:"if_stale,omitempty"`
	// Strict says that the collection's strict mode may refuse the index.
	Strict bool `json:"strict,omitempty"`
	// Optional says that the command does nothing if the collection has no room for the index, or
	// does not need it. It needs no second index on a field, and no second tenant field.
	Optional bool `json:"optional,omitempty"`
}

// DeleteField is the body of KindDeleteField.
type DeleteField struct {
	Collection string `json:"collection"`
	Name       string `json:"name"`
}

// CreateVectorName is the body of KindCreateVectorName.
type CreateVectorName struct {
	Collection string         `json:"collection"`
	Name       string         `json:"name"`
	Vectors    api.NewVectors `json:"vectors"`
}

// DeleteVectorName is the body of KindDeleteVectorName.
type DeleteVectorName struct {
	Collection string `json:"collection"`
	Name       string `json:"name"`
}
