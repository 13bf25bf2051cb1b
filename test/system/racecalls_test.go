package system

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// A scene is a state of the server, and calls that change it. TestSettingsRace races each pair of
// these calls.
//
// A call is a line with a method, a path of the API's description, perhaps a header, and perhaps a
// body. In scenes of the Go library, it is a key of libraryCalls. Each trial replaces all words in
// braces, such as {queue}, with a name of its own, so that trials can share a server.
type scene struct {
	name    string
	on      setup
	given   []string // make the state
	calls   []string
	reads   []string // show the state afterwards
	cleanup []string
	// costly says that a trial starts processes or Raft groups, so the scene gets fewer rounds.
	costly bool
}

// setup is a set of kinds of servers.
type setup int

const (
	onSingle setup = 1 << iota
	onCluster
	onLibrary
	onServers = onSingle | onCluster
)

// unraced has the routes that need the permission to maintain or manage, and are in no scene.
var unraced = map[string]string{
	"POST /tasks/change":                        "changes tasks",
	"POST /tasks/restore":                       "changes tasks",
	"POST /tasks/{task}/rerun":                  "changes a task",
	"POST /queues/{queue}/dead_letters/redrive": "changes tasks",
	"POST /queues/{queue}/examples/forget":      "deletes learned data",
	"POST /queues/{queue}/examples/restore":     "adds learned data",
	"POST /purge":                               "erases deleted data",
	"DELETE /issues":                            "has no effect",
	"POST /demo":                                "loads data by many calls",
	"DELETE /demo":                              "deletes data by many calls",

	"PUT /quota":                  "replaces the whole quota, and reads nothing before",
	"PUT /tenants/{tenant}/quota": "replaces the whole quota, and reads nothing before",

	"POST /snapshots":                                 "writes a file",
	"DELETE /snapshots/{snapshot}":                    "deletes a file",
	"POST /collections/{name}/snapshots":              "writes a file",
	"DELETE /collections/{name}/snapshots/{snapshot}": "deletes a file",
	"PUT /collections/{name}/snapshots/recover":       "replaces a collection, whatever its settings are",
	"POST /collections/{name}/snapshots/upload":       "replaces a collection, whatever its settings are",

	"POST /clock/repair":                  "concerns the whole cluster, so trials cannot share one",
	"POST /clock/confirm":                 "concerns the whole cluster, so trials cannot share one",
	"POST /clock/advance":                 "needs a manual clock, which no cluster has",
	"POST /clock/crash-test":              "needs a manual clock, which no cluster has",
	"POST /cluster/leader":                "concerns the whole cluster, so trials cannot share one",
	"DELETE /cluster/peer/{peer}":         "concerns the whole cluster, so trials cannot share one",
	"DELETE /cluster/peer/{peer}/removal": "concerns the whole cluster, so trials cannot share one",
	"POST /teams/{team}/move":             "is refused with 409 if the placement has changed meanwhile",
	"POST /teams/{team}/recover":          "needs a team that has lost its majority",
}

const (
	createQueue = `PUT /queues/{queue} {"max_attempts": 7}`
	getQueue    = `GET /queues/{queue}`
	deleteQueue = `DELETE /queues/{queue}`

	createAgent = `PUT /agents/{agent} {"queues": ["{queue}"], "capacity": 2}`
	deleteAgent = `DELETE /agents/{agent}`

	secrets       = `"secrets": ["whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"]`
	createWebhook = `PUT /queues/{queue}/webhook {"url": "` + webhookURL + `a", ` + secrets + `}`
	deleteWebhook = `DELETE /queues/{queue}/webhook`

	createSchedule = `PUT /schedules/{schedule} {"queue": "{queue}", "task": {}, "every_seconds": 86400, "start": "2100-01-01T00:00:00Z"}`
	deleteSchedule = `DELETE /schedules/{schedule}`

	twoVariants = `"variants": {"a": 1, "b": 2}, "default_variant": "a"`
	createFlag  = `PUT /flags/{flag} {` + twoVariants + `}`
	deleteFlag  = `DELETE /flags/{flag}`

	// The processes of the pool never answer, and end with their input.
	program    = `"command": "` + poolProgram + `", "args": ["-c", "while read line; do :; done"], "queues": ["pooled"]`
	createPool = `PUT /pools/{pool} {` + program + `, "min_size": 1, "max_size": 3}`
	deletePool = `DELETE /pools/{pool}`

	twoNames         = `"vectors": {"a": {"size": 2, "distance": "Dot"}, "{vector}": {"size": 2, "distance": "Dot"}}`
	forTexts         = `"vectors": {"size": 256, "distance": "Cosine"}`
	createCollection = `PUT /collections/{name} {` + twoNames + `}`
	getCollection    = `GET /collections/{name}`
	deleteCollection = `DELETE /collections/{name}`

	createIndex = `PUT /collections/{name}/index?wait=true {"field_name": "{field}", "field_schema": "keyword"}`
	createAlias = `POST /collections/aliases {"actions": [{"create_alias": {"collection_name": "{name}", "alias_name": "{name}-a"}}]}`
	createKey   = `PUT /collections/{name}/shards {"shard_key": "old"}`
	changeModel = `PUT /collections/{name}/model {"model": "vectord/minilm-static-256"}`
)

var (
	queueCalls = []string{
		`PUT /queues/{queue} {"lease_seconds": 11}`,
		`PUT /queues/{queue} {"max_depth": 12}`,
		`PUT /queues/{queue} {"paused": false}`,
		`PATCH /queues/{queue} {"paused": true}`,
		`PATCH /queues/{queue} {"max_attempts": 13}`,
		`PATCH /queues/{queue} {"routing": {"min_similarity": 0.25}}`,
		`PATCH /queues/{queue} {"routing": {"spill_over": true}}`,
		deleteQueue,
	}
	agentCalls = []string{
		`PUT /agents/{agent} {"queues": ["{queue}"], "capacity": 3}`,
		`PUT /agents/{agent} {"queues": ["{queue}"], "vectors": [[1, 0]]}`,
		`POST /agents/{agent}/drain`,
		`POST /agents/{agent}/resume`,
		deleteAgent,
		createQueue,
		`PATCH /queues/{queue} {"paused": true}`,
		deleteQueue,
	}
	webhookCalls = []string{
		`PUT /queues/{queue}/webhook {"url": "` + webhookURL + `b", ` + secrets + `}`,
		`PUT /queues/{queue}/webhook {"url": "` + webhookURL + `c"}`,
		createWebhook,
		deleteWebhook,
		deleteQueue,
	}
	scheduleCalls = []string{
		createSchedule,
		`PUT /schedules/{schedule} {"queue": "{queue}", "task": {}, "every_seconds": 86400, "paused": true}`,
		`PUT /schedules/{schedule} If-None-Match:* {"queue": "{queue}", "task": {}, "cron": "0 0 29 2 *"}`,
		deleteSchedule,
		deleteQueue,
	}
	flagCalls = []string{
		`PUT /flags/{flag} {` + twoVariants + `, "disabled": true}`,
		`PUT /flags/{flag} {` + twoVariants + `, "round": 1, "rollout": {"variant": "b", "steps": [{"percent": 10, "duration_seconds": 3600}, {"percent": 100}]}}`,
		`PUT /flags/{flag} If-Match:"1" {` + twoVariants + `, "rules": [{"filter": {"must": [{"key": "k", "match": {"value": 1}}]}, "variant": "b"}]}`,
		`PUT /flags/{flag} If-None-Match:* {` + twoVariants + `}`,
		`DELETE /flags/{flag} If-Match:"1"`,
		deleteFlag,
	}
	poolCalls = []string{
		`PUT /pools/{pool} {` + program + `, "min_size": 1, "max_size": 2}`,
		`POST /pools/{pool}/scale {"max_size": 4}`,
		deletePool,
	}
	configCalls = []string{
		`PATCH /collections/{name} {"hnsw_config": {"m": 8}, "metadata": {"a": 1}}`,
		`PATCH /collections/{name} {"hnsw_config": {"ef_construct": 50}, "metadata": {"b": 2}}`,
		`PATCH /collections/{name} {"quantization_config": {"binary": {}}, "strict_mode_config": {"enabled": true}}`,
		`PATCH /collections/{name} {"vectors": {"{vector}": {"on_disk": true}}, "strict_mode_config": {"max_query_limit": 5}}`,
		`PUT /collections/{name}/vectors/{vector} {"dense": {"size": 3, "distance": "Dot"}}`,
		`PUT /collections/{name}/vectors/{vector}-b {"sparse": {}}`,
		`DELETE /collections/{name}/vectors/{vector}`,
		createCollection,
		deleteCollection,
	}
	indexCalls = []string{
		createIndex,
		`PUT /collections/{name}/index?wait=true {"field_name": "{field}", "field_schema": "integer"}`,
		`PUT /collections/{name}/index?wait=true {"field_name": "other", "field_schema": "keyword"}`,
		`DELETE /collections/{name}/index/{field}`,
		`PATCH /collections/{name} {"strict_mode_config": {"enabled": true, "max_payload_index_count": 0}}`,
		deleteCollection,
	}
	shardKeyCalls = []string{
		`PUT /collections/{name}/shards {"shard_key": "new"}`,
		`POST /collections/{name}/cluster {"create_sharding_key": {"shard_key": "new", "shards_number": 2}}`,
		`POST /collections/{name}/shards/delete {"shard_key": "new"}`,
		`POST /collections/{name}/shards/delete {"shard_key": "old"}`,
		deleteCollection,
	}
	modelCalls = []string{
		changeModel,
		`PUT /collections/{name}/model {"model": "vectord/minilm-static-256", "text_field": "other"}`,
		`PUT /collections/{name}/model {"model": "vectord/minilm-static-256", "keep_vectors": true}`,
		`DELETE /collections/{name}/model`,
		`PATCH /collections/{name} {"vectors": {"": {"on_disk": true}}}`,
		deleteCollection,
	}
	// A point without a text keeps a change of the model from ending by itself.
	withoutText = []string{
		`PUT /collections/{name} {` + forTexts + `}`,
		`PUT /collections/{name}/points?wait=true {"points": [{"id": 1, "vector": [1` + strings.Repeat(", 0", 255) + `]}]}`,
	}
	// These writes create the payload indexes that they need, and documents also their collection.
	storeMemory   = `PUT /collections/{name}/memories {"memories": [{"id": 1, "text": "Tea."}]}`
	storeDocument = `PUT /collections/{name}/documents {"documents": [{"name": "a.md", "text": "Tea."}]}`
	storeOfTenant = `PUT /collections/{name}:acme/documents {"documents": [{"name": "b.md", "text": "Tea."}]}`

	libraryQueueCalls = []string{"Queues.Put", "Queues.Pause", "Queues.Resume", "Queues.Delete"}
)

var scenes = slices.Concat(
	newAndOld(scene{
		name: "queue", on: onServers, calls: queueCalls,
		reads: []string{getQueue}, cleanup: []string{deleteQueue},
	}, createQueue),
	newAndOld(scene{
		name: "agent", on: onServers, calls: agentCalls,
		reads: []string{`GET /agents/{agent}`, getQueue}, cleanup: []string{deleteAgent, deleteQueue},
	}, createAgent),
	newAndOld(scene{
		name: "webhook", on: onServers, given: []string{createQueue}, calls: webhookCalls,
		reads: []string{`GET /queues/{queue}/webhook`, getQueue}, cleanup: []string{deleteWebhook, deleteQueue},
	}, createWebhook),
	newAndOld(scene{
		name: "schedule", on: onServers, given: []string{createQueue}, calls: scheduleCalls,
		reads: []string{`GET /schedules/{schedule}`, getQueue}, cleanup: []string{deleteSchedule, deleteQueue},
	}, createSchedule),
	newAndOld(scene{
		name: "flag", on: onServers, calls: flagCalls,
		reads: []string{`GET /flags/{flag}`, `GET /flags/{flag}/history`}, cleanup: []string{deleteFlag},
	}, createFlag),
	newAndOld(scene{
		name: "pool", on: onSingle, calls: poolCalls, costly: true,
		reads: []string{`GET /pools`}, cleanup: []string{deletePool},
	}, createPool),
	newAndOld(scene{
		name: "team", on: onCluster, costly: true,
		calls: []string{`PUT /teams/{team} {"replication_factor": 1}`, `PUT /teams/{team} {"replication_factor": 2}`, `DELETE /teams/{team}`},
		reads: []string{`GET /teams/{team}`}, cleanup: []string{`DELETE /teams/{team}`},
	}, `PUT /teams/{team} {"replication_factor": 1}`),
	newAndOld(scene{
		name: "library queue", on: onLibrary, calls: libraryQueueCalls,
		reads: []string{"Queues.Get"}, cleanup: []string{"Queues.Delete"},
	}, "Queues.Declare"),
	[]scene{
		ofCollection("config", []string{createCollection}, configCalls),
		ofCollection("index", []string{createCollection}, indexCalls),
		ofCollection("last index", []string{
			`PUT /collections/{name} {` + twoNames + `, "strict_mode_config": {"enabled": true, "max_payload_index_count": 1}}`,
		}, indexCalls[:4]),
		ofCollection("shard key", []string{
			`PUT /collections/{name} {` + twoNames + `, "sharding_method": "custom"}`,
			createKey,
		}, shardKeyCalls, `GET /collections/{name}/shards`),
		ofCollection("new model", withoutText, modelCalls),
		ofCollection("changing model", append(slices.Clip(withoutText), changeModel), modelCalls),
		ofCollection("first write", withoutText[:1], []string{
			storeMemory,
			storeDocument,
			`PUT /collections/{name}/index?wait=true {"field_name": "created_at", "field_schema": "float"}`,
			`PUT /collections/{name}/index?wait=true {"field_name": "scope.user_id", "field_schema": "uuid"}`,
			`PATCH /collections/{name} {"strict_mode_config": {"enabled": true, "max_payload_index_count": 1}}`,
			deleteCollection,
		}),
		ofCollection("first tenant", withoutText[:1], []string{
			storeOfTenant,
			`PUT /collections/{name}/index?wait=true {"field_name": "tenant", "field_schema": {"type": "keyword", "is_tenant": true, "on_disk": true}}`,
		}),
		// This scene has no deletion. A write first creates its collection, and fails if a deletion
		// comes between its two steps.
		ofCollection("missing collection", nil, []string{
			storeDocument,
			storeOfTenant,
			`PUT /collections/{name} {` + forTexts + `}`,
			`PUT /collections/{name} {` + forTexts + `, "metadata": {"a": 1}}`,
		}),
		{
			name: "alias", on: onServers,
			given: []string{createCollection, `PUT /collections/{name}-2 {` + twoNames + `}`, createAlias},
			calls: []string{
				`POST /collections/aliases {"actions": [{"create_alias": {"collection_name": "{name}", "alias_name": "{name}-b"}}]}`,
				`POST /collections/aliases {"actions": [{"create_alias": {"collection_name": "{name}-2", "alias_name": "{name}-a"}}]}`,
				`POST /collections/aliases {"actions": [{"rename_alias": {"old_alias_name": "{name}-a", "new_alias_name": "{name}-b"}}]}`,
				`POST /collections/aliases {"actions": [{"delete_alias": {"alias_name": "{name}-a"}}]}`,
				`PATCH /collections/{name}-a {"metadata": {"a": 1}}`,
				`PUT /collections/{name}-b {` + twoNames + `}`,
				deleteCollection,
			},
			reads:   []string{getCollection, getCollection + "-2", `GET /collections/{name}/aliases`, `GET /collections/{name}-2/aliases`},
			cleanup: []string{deleteCollection, deleteCollection + "-2", deleteCollection + "-b"},
		},
		distributed(ofCollection("distributed config", []string{
			`PUT /collections/{name} {` + twoNames + `, "replication_factor": 2}`,
		}, slices.Concat(configCalls[:1], configCalls[5:7], indexCalls[:2], indexCalls[3:4], []string{deleteCollection}))),
		distributed(ofCollection("distributed shard key", []string{
			`PUT /collections/{name} {` + twoNames + `, "replication_factor": 2, "sharding_method": "custom"}`,
			createKey,
		}, shardKeyCalls, `GET /collections/{name}/shards`)),
		{
			name: "spreading", on: onCluster, costly: true,
			given: []string{createCollection},
			calls: []string{
				`PATCH /collections/{name} {"params": {"replication_factor": 2}}`,
				`POST /collections/{name}/cluster {"reshard": {"replication_factor": 2}}`,
				deleteCollection,
			},
			reads:   []string{`GET /collections/{name}/exists`}, // the rest changes while the points move
			cleanup: []string{deleteCollection},
		},
		{
			name: "library collection", on: onLibrary,
			given: []string{"Collections.Create"},
			calls: []string{"Collections.Create", "Collections.Update", "Collections.UpdateMetadata",
				"Collections.CreateFieldIndex", "Collections.DeleteFieldIndex", "Collections.Delete"},
			reads:   []string{"Collections.Info"},
			cleanup: []string{"Collections.Delete"},
		},
	},
)

// newAndOld returns a scene twice: without its subject, and after a call that creates the subject.
func newAndOld(s scene, create string) []scene {
	without := s
	without.name = "new " + s.name

	with := s
	with.given = append(slices.Clip(s.given), create)
	return []scene{without, with}
}

// ofCollection returns a scene whose calls change one collection.
func ofCollection(name string, given, calls []string, reads ...string) scene {
	return scene{name: name, on: onServers, given: given, calls: calls,
		reads: append(reads, getCollection), cleanup: []string{deleteCollection}}
}

// distributed marks a scene whose collection has Raft groups of its own.
func distributed(s scene) scene {
	s.on = onCluster
	s.costly = true
	return s
}

// libraryCalls are the calls in scenes of the Go library.
var libraryCalls = map[string]func(ctx context.Context, db api.Database, name string) outcome{
	"Queues.Declare": func(ctx context.Context, db api.Database, name string) outcome {
		return of(db.Queues().Put(ctx, name, api.DefaultQueueConfig()))
	},
	"Queues.Put": func(ctx context.Context, db api.Database, name string) outcome {
		config := api.DefaultQueueConfig()
		config.MaxAttempts = 7
		return of(db.Queues().Put(ctx, name, config))
	},
	"Queues.Pause": func(ctx context.Context, db api.Database, name string) outcome {
		return of(db.Queues().Pause(ctx, name, true))
	},
	"Queues.Resume": func(ctx context.Context, db api.Database, name string) outcome {
		return of(db.Queues().Pause(ctx, name, false))
	},
	"Queues.Delete": func(ctx context.Context, db api.Database, name string) outcome {
		return of(db.Queues().Delete(ctx, name, false))
	},
	"Queues.Get": func(ctx context.Context, db api.Database, name string) outcome {
		return of(db.Queues().Get(ctx, name))
	},
	"Collections.Create": func(ctx context.Context, db api.Database, name string) outcome {
		return of(db.Collections().Create(ctx, name, api.DefaultCollectionConfig(2, api.Dot)))
	},
	"Collections.Update": func(ctx context.Context, db api.Database, name string) outcome {
		return of(db.Collections().Update(ctx, name, api.CollectionUpdate{HNSW: json.RawMessage(`{"m":8}`)}))
	},
	"Collections.UpdateMetadata": func(ctx context.Context, db api.Database, name string) outcome {
		return of(db.Collections().Update(ctx, name, api.CollectionUpdate{Metadata: json.RawMessage(`{"a":1}`)}))
	},
	"Collections.CreateFieldIndex": func(ctx context.Context, db api.Database, name string) outcome {
		return of(db.Collections().CreateFieldIndex(ctx, name, "k", api.FieldSchema{Type: api.FieldKeyword}, true))
	},
	"Collections.DeleteFieldIndex": func(ctx context.Context, db api.Database, name string) outcome {
		return of(db.Collections().DeleteFieldIndex(ctx, name, "k"))
	},
	"Collections.Delete": func(ctx context.Context, db api.Database, name string) outcome {
		return of(db.Collections().Delete(ctx, name))
	},
	"Collections.Info": func(ctx context.Context, db api.Database, name string) outcome {
		info, err := db.Collections().Info(ctx, name)
		return of(info.Config, info.Fields, err)
	},
}
