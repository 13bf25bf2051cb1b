"""The requests of the walk. A field of the client that no mark reaches fails the test.

A mark also counts for the fields around it: if a change of filter.must changes the outcome, filter works too.
"""

from qdrant_client import models

from . import scenes
from .marks import Add, Invalid, Probe, RequestHint, Vary

KEYS = ("k1", "k2")
READ = scenes.Scene("read")
OTHER = scenes.Other("other")
KEYED = scenes.Other("keyed", KEYS)
WRITE = scenes.Points("write")
KEYED_WRITE = scenes.Points("keyed-write", KEYS)
CREATE = scenes.Settings("new", absent=True)
CHANGE = scenes.Settings("new")
ALIASES = scenes.Aliases("aliased")
SHARDS = scenes.Shards("new", keys=KEYS)
CLUSTER = scenes.Cluster("spread", replication_factor=1)
SHAPE = scenes.Shape("telemetry-names-me")
GRAPH = scenes.Graph(
    "graph",
    vectors={"size": scenes.GRAPH_SIZE, "distance": "Dot"},
    hnsw_config={"m": 4, "ef_construct": 16, "ef_search": 16},
    quantization_config={"binary": {}},
    optimizers_config={"indexing_threshold": 1},
)

# The first probe of each route varies those of these query parameters that the route has.
PARAMETERS = {
    "timeout": Invalid(0),
    "consistency": Invalid(0),
    "ordering": RequestHint("ordering", "all writes have one order, as with `strong`", "strong"),
    "wait": Vary(True, False),  # last, because the work continues in the background
}

PROBES = []


def probe(route, scene, *bodies, rest_only=False, **query):
    PROBES.extend(Probe(route, scene, body, query, rest_only) for body in bodies or [None])


def ids(*numbers):
    return {"must": [{"has_id": list(numbers)}]}


def geo(lat, lon):
    return {"lat": lat, "lon": lon}


def square(low, high):
    return {"points": [geo(low, low), geo(low, high), geo(high, high), geo(high, low), geo(low, low)]}


def bounds(low, high):
    return {"gt": Add(low), "gte": Add(low), "lt": Add(high), "lte": Add(high)}


# Filters

RED, SMALL = {"key": "colour", "match": {"value": "red"}}, {"key": "n", "range": {"lt": 5}}
FILTER = Add({"must": [RED]})
for condition in [
    {"key": Vary("n", "m"), "range": {"lt": 5}},
    {"key": "colour", "match": {"value": Vary("red", "blue")}},
    {"key": "colour", "match": {"any": Vary(["red"], ["blue"])}},
    {"key": "colour", "match": {"except": Vary(["red"], ["blue"])}},
    {"key": "colour", "match": {"prefix": Vary("re", "bl")}},
    {"key": "colour", "match": {"substring": Vary("ee", "lu")}},
    {"key": "text", "match": {"text": Vary("fox", "bear")}},
    {"key": "text", "match": {"text_any": Vary("slow bear", "quick bear")}},
    {"key": "text", "match": {"phrase": Vary("quick fox", "brown fox")}},
    {"key": "n", "range": bounds(3, 9)},
    {"key": "day", "range": bounds("2024-01-03T00:00:00Z", "2024-01-09T00:00:00Z")},
    {"key": "tags", "values_count": bounds(2, 2)},
    {"key": "home", "geo_bounding_box": {"top_left": geo(Vary(9, 6), 0), "bottom_right": geo(0, Vary(9, 6))}},
    {"key": "home", "geo_radius": {"center": Vary(geo(3, 3), geo(8, 8)), "radius": Vary(1e3, 5e5)}},
    {"key": "home", "geo_polygon": {"exterior": {"points": Vary(square(0, 9.5)["points"], square(0, 6.5)["points"])}}},
    {"key": "home", "geo_polygon": {"exterior": square(0, 9.5), "interiors": Add([square(2.5, 4.5)])}},
    {"key": "tags", "is_empty": Vary(True, False)},
    {"key": "gap", "is_null": Vary(True, False)},
    {"is_empty": {"key": Vary("tags", "gap")}},
    {"is_null": {"key": Vary("tags", "gap")}},
    {"has_id": Vary([1], [2])},
    {"has_vector": Vary("a", "b")},
    {"slice": {"total": Vary(2, 3), "index": Vary(0, 1)}},
    {"nested": {"key": Vary("parts", "boxes"), "filter": {"must": [{"key": "size", "match": {"value": Vary(0, 1)}}]}}},
]:
    probe("scroll_points", READ, {"filter": {"must": [condition]}, "limit": 20, "with_payload": False})
probe(
    "scroll_points",
    READ,
    {"filter": {"must": Add([RED]), "should": Add([RED]), "must_not": Add([RED])}},
    {"filter": {"min_should": {"conditions": Vary([RED, SMALL], [RED]), "min_count": Vary(1, 2)}}},
)

# Reading

PAYLOAD = Vary(False, True, ["n"])
SELECT = {"with_payload": PAYLOAD, "with_vector": Add(True, ["a"])}
SHARD_KEY = {"shard_key": Vary("k1", "k2")}
ALWAYS_EXACT = "counts are always exact"
ORDER = {"key": Vary("n", "m"), "direction": Add("desc"), "start_from": Add(5)}
MATRIX = {
    "using": Vary("a", "b"),
    "filter": Vary(ids(1, 2, 5), ids(2, 3, 7)),
    "limit": Vary(1, 2),
    "sample": Vary(10, 2),
}

probe("get_point", READ)
probe("get_points", READ, {"ids": Vary([1], [2]), **SELECT})
probe("get_points", READ, {"ids": [1], "with_payload": {"include": Vary(["n"], ["m"])}})
probe("get_points", READ, {"ids": [1], "with_payload": {"exclude": Vary(["n"], ["m"])}})
probe("get_points", KEYED, {"ids": [1, 2], **SHARD_KEY})
probe("scroll_points", READ, {"offset": Add(3), "limit": Add(2), **SELECT}, {"order_by": ORDER})
probe("scroll_points", KEYED, SHARD_KEY, {"shard_key": {"target": Vary("k0", "k2"), "fallback": Vary("k1", "k2")}})
probe("count_points", READ, {"filter": FILTER, "exact": RequestHint("count.exact", ALWAYS_EXACT, False, first=True)})
probe("count_points", KEYED, {"filter": ids(1), **SHARD_KEY})
probe("facet", READ, {"key": Vary("colour", "n"), "limit": Add(1), "filter": FILTER})
probe("facet", READ, {"key": "colour", "exact": RequestHint("facet.exact", ALWAYS_EXACT, False, first=True)})
probe("facet", KEYED, {"key": "n", **SHARD_KEY})
for route in ("search_matrix_pairs", "search_matrix_offsets"):
    probe(route, READ, MATRIX)
    probe(route, KEYED, {"using": "a", "sample": 20, **SHARD_KEY})

# Queries

NEAR = {"query": [1, 2], "using": "a"}
TWO = [{**NEAR, "limit": 6}, {"query": [9, 9], "using": "b", "limit": 6}]
RANKED = {"query": Vary([1, 2], [2, -1]), "using": Vary("a", "b"), "filter": FILTER, "score_threshold": Add(27)}
LOOKUP = {"query": 1, "using": "a", "lookup_from": {"collection": Vary("other", "read"), "vector": Add("b")}}
GROUPS = {"group_by": "colour"}
PAIR = {"positive": Vary([1, 0], [-1, 2]), "negative": Vary([0, 1], [2, -1])}
WITH_LOOKUP = {"collection": Vary("other", "read"), "with_payload": Vary(True, False), "with_vectors": Add(True)}
ACORN = "params.acorn", "the server chooses how to search with a filter"
CANDIDATES = {"hnsw_ef": Add(500), "exact": Add(True), "indexed_only": Add(True)}
CODES = {"ignore": Add(True), "rescore": Add(False), "oversampling": Add(100)}
SPARSE = {"query": {"indices": Vary([0, 3, 4], [1, 3, 4]), "values": Vary([1, 2, 3], [3, 2, 1])}, "using": "s"}

probe(
    "query_points",
    READ,
    {**RANKED, **SELECT, "limit": Add(2), "offset": Add(2)},
    LOOKUP,
    {"prefetch": [{**RANKED, "limit": Vary(8, 2), "prefetch": Add([{"limit": 3}])}], **NEAR},
    {"prefetch": [{**LOOKUP, "limit": 3}], "query": {"fusion": "dbsf"}},
    {"prefetch": TWO, "query": {"fusion": Vary("rrf", "dbsf")}, "with_prefetch_scores": Add(True)},
    {"prefetch": TWO, "query": {"rrf": {"k": Add(9), "weights": Add([1, 3])}}},
    {"prefetch": TWO, "query": {"dbsf": {"weights": Add([1, 3])}}},
    {"query": {"order_by": Vary("n", "m")}},
    {"query": Add({"sample": "random"})},
    {**SPARSE, "params": {"max_sparse_dims": Add(1), "idf": Add({"corpus": ids(1, 2, 3)})}},
    {**NEAR, "params": {"acorn": {"enable": RequestHint(*ACORN, True), "max_selectivity": RequestHint(*ACORN, 0.5)}}},
    {
        "query": {"text": {"query": Vary("fox", "bear"), "scoring": {"bm25": {"k": Add(3), "b": Add(0.1)}}}},
        "using": "text",
    },
)
for query in [
    {"nearest": Vary([1, 2], [2, 1]), "mmr": {"diversity": Vary(1, 0), "candidates_limit": Add(3)}},
    {"recommend": {"positive": Vary([1, 2], [3]), "negative": Add([4]), "strategy": Add("best_score", "sum_scores")}},
    {"discover": {"target": Vary([1, 2], [2, 1]), "context": [PAIR]}},
    {"context": [PAIR]},
    {
        "relevance_feedback": {
            "target": Vary([1, 2], [2, 1]),
            "feedback": [{"example": Vary([1, 0], [3, 1]), "score": Vary(0.9, 0.5)}, {"example": [0, 1], "score": 0.1}],
            "strategy": {"naive": {"a": Vary(1, 2), "b": Vary(1, 2), "c": Vary(1, 2)}},
        }
    },
]:
    probe("query_points", READ, {"query": query, "using": "a"})

N = Vary("n", "m")
DECAY = {"x": N, "target": Add(5), "scale": Vary(20, 30), "midpoint": Add(0.2)}
for formula in [
    *({name: N} for name in ("neg", "abs", "sqrt", "exp", "log10", "ln", "acosh")),
    *({name: [N, 6]} for name in ("mult", "sum", "max", "min")),
    *({name: DECAY} for name in ("lin_decay", "exp_decay", "gauss_decay")),
    {"div": {"left": N, "right": Vary(2, 3)}},
    {"div": {"left": 1, "right": 0, "by_zero_default": Vary(1, 2)}},
    {"pow": {"base": N, "exponent": Vary(2, 3)}},
    {"geo_distance": {"origin": Vary(geo(1, 1), geo(2, 2)), "to": Vary("home", "work")}},
    {"datetime": Vary("2024-01-01T00:00:00Z", "2025-01-01T00:00:00Z")},
    {"datetime_key": Vary("day", "due")},
]:
    probe("query_points", READ, {"prefetch": TWO[:1], "query": {"formula": formula}})
probe(
    "query_points",
    READ,
    {"prefetch": TWO[:1], "query": {"formula": "none", "defaults": Vary({"none": 1}, {"none": 2})}},
)

probe("query_points", GRAPH, {"query": GRAPH.QUERY, "params": {**CANDIDATES, "quantization": CODES}})
probe(
    "query_points",
    GRAPH,
    {"prefetch": [{"query": GRAPH.QUERY, "params": Add({"exact": True})}], "query": {"fusion": "rrf"}},
)
probe("query_points", KEYED, {**NEAR, **SHARD_KEY})
probe(
    "query_points",
    READ,
    {"query": 1, "using": "a", "lookup_from": {"collection": "keyed", "shard_key": Invalid("k9", "k1")}},
)
probe("query_batch_points", READ, {"searches": Vary([NEAR], TWO)})
probe(
    "query_batch_points",
    scenes.Errors("failing"),
    {"searches": [{"query": 99, "using": "a"}], "on_error": Add("fail_query")},
)
probe(
    "query_points_groups",
    READ,
    {
        **RANKED,
        **SELECT,
        "group_by": Vary("colour", "n"),
        "limit": Add(1),
        "group_size": Add(1),
        "prefetch": Add([{"filter": ids(2)}]),
    },
    {**LOOKUP, **GROUPS},
    {**NEAR, "group_by": "n", "with_lookup": WITH_LOOKUP},
    {"query": {"indices": [0, 3], "values": [1, 2]}, "using": "s", **GROUPS, "params": Add({"max_sparse_dims": 1})},
)
probe("query_points_groups", KEYED, {**NEAR, **GROUPS, **SHARD_KEY})

# Writing

OLD_AND_NEW = [{"id": 1, "vector": {"a": [7, 7]}}, {"id": 20, "vector": {"a": [7, 7]}}]
COLUMNS = {"ids": [1, 20], "vectors": {"a": [[7, 7], [8, 8]]}}
CONDITIONAL = {"update_filter": Add(ids(2)), "update_mode": Add("insert_only", "update_only")}
POINT = {"id": Vary(1, 2), "vector": Vary({"a": [7, 7]}, {"a": [8, 8]})}
BY_ID, BY_FILTER = {"points": Vary([1], [2])}, {"filter": Vary(ids(1), ids(2))}
IN_SHARD = {"filter": ids(1, 2), **SHARD_KEY}
LISTED_IN_SHARD = {"points": [1, 2], **SHARD_KEY}
NEW_PAYLOAD = {"payload": Vary({"new": 1}, {"new": 2})}
STOPWORDS = {"languages": Vary(["german"], ["english"]), "custom": Add(["foxes"])}
TOKENS = {
    "tokenizer": Vary("word", "whitespace"),
    "lowercase": Add(False),
    "ascii_folding": Add(True),
    "min_token_len": Add(4),
    "max_token_len": Add(4),
    "stopwords": STOPWORDS,
}
STEMMER = Vary({"type": "snowball", "language": Vary("english", "german")}, {"type": "none"})


def document(model="Qdrant/bm25", text="The quick foxes are running, über café", **fields):
    return {"points": [{"id": 1, "vector": {"s": {"text": text, "model": model, **fields}}}]}


probe(
    "upsert_points",
    WRITE,
    {"points": [{**POINT, "payload": Add({"new": 1})}]},
    {"points": OLD_AND_NEW, **CONDITIONAL},
    {
        "batch": {
            "ids": Vary([1], [2]),
            "vectors": Vary({"a": [[7, 7]]}, {"a": [[8, 8]]}),
            "payloads": Add([{"new": 1}]),
        }
    },
    {"batch": COLUMNS, **CONDITIONAL},
    {"points": [{"id": 1, "vector": {"a": Vary([7, 7], {"image": "x", "model": "m"}, {"object": "x", "model": "m"})}}]},
    document(model=Invalid("no/such-model", "Qdrant/bm25"), text=Vary("fox", "bear")),
    document(options={"k": Vary(1.2, 3), "b": Add(0.1), "avg_len": Add(3), "language": Add("german")}),
    document(options={**TOKENS, "stemmer": {"type": "none"}}),
    document(options={"stemmer": STEMMER}),
)
probe("upsert_points", KEYED_WRITE, {"points": OLD_AND_NEW[1:], **SHARD_KEY})
probe("upsert_points", KEYED_WRITE, {"batch": {"ids": [20], "vectors": {"a": [[7, 7]]}}, **SHARD_KEY})
probe("update_vectors", WRITE, {"points": [POINT], "update_filter": Add(ids(3))})
probe("update_vectors", KEYED_WRITE, {"points": OLD_AND_NEW[:1], "shard_key": Invalid("k9", "k1")})
for route, fields in {
    "delete_points": {},
    "clear_payload": {},
    "delete_vectors": {"vector": Vary(["a"], ["b"])},
    "delete_payload": {"keys": Vary(["n"], ["m"])},
    "overwrite_payload": NEW_PAYLOAD,
    "set_payload": {**NEW_PAYLOAD, "key": Add("home")},
}.items():
    probe(route, WRITE, {**BY_ID, **fields}, {**BY_FILTER, **fields})
    probe(route, KEYED_WRITE, {**IN_SHARD, **fields})
probe("delete_points", KEYED_WRITE, LISTED_IN_SHARD)
for name, fields in {
    "upsert": {"points": [POINT]},
    "update_vectors": {"points": [POINT]},
    "delete": BY_ID,
    "clear_payload": BY_ID,
    "delete_vectors": {**BY_ID, "vector": ["a"]},
    "delete_payload": {**BY_ID, "keys": ["n"]},
    "overwrite_payload": {**BY_ID, "payload": {"new": 1}},
    "set_payload": {**BY_ID, "payload": {"new": 1}},
}.items():
    probe("batch_update", WRITE, {"operations": [{name: fields}]})

# Settings. A hint is named only if it differs from Qdrant's default.

ON, OFF, COLD, PINNED = Add(True), Add(False), Add("cold"), Add("pinned")
DENSE = {"size": 2, "distance": "Dot"}
HNSW = {
    **{name: Add(24) for name in ("m", "ef_construct", "full_scan_threshold", "max_indexing_threads", "payload_m")},
    "on_disk": ON,
    "memory": COLD,
    "inline_storage": ON,
    "indexing_algorithm": Add("hnsw"),
    "indexing_effort": Add("high"),
}
OPTIMIZERS = {
    **{
        name: Add(2000)
        for name in ("vacuum_min_vector_number", "max_segment_size", "memmap_threshold", "indexing_threshold")
    },
    **{name: Add(3) for name in ("default_segment_number", "flush_interval_sec", "max_optimization_threads")},
    "deleted_threshold": Add(0.5),
    "prevent_unoptimized": ON,
}
IN_MEMORY = {"always_ram": ON, "memory": PINNED}
QUANTIZATIONS = [
    {"scalar": {"type": "int8", "quantile": Add(0.75), **IN_MEMORY}},
    {"product": {"compression": Vary("x4", "x8"), **IN_MEMORY}},
    {"binary": {"encoding": Add("two_bits"), "query_encoding": Add("scalar8bits"), **IN_MEMORY}},
    {"turbo": {"bits": Add("bits2"), **IN_MEMORY}},
]
STRICT_LIMITS = """
    max_query_limit max_timeout search_max_hnsw_ef search_max_oversampling upsert_max_batchsize search_max_batchsize
    max_collection_vector_size_bytes max_collection_payload_size_bytes read_rate_limit write_rate_limit max_points_count
    filter_max_conditions condition_max_size max_payload_index_count max_resident_memory_percent"""
STRICT = {
    **{name: Add(90) for name in STRICT_LIMITS.split()},
    **{name: OFF for name in ("unindexed_filtering_retrieve", "unindexed_filtering_update", "search_allow_exact")},
    "enabled": Vary(True, False),
    "require_tenant_filter": ON,
    "multivector_config": {"a": {"max_vectors": Vary(5, 6)}},
    "sparse_config": {"s": {"max_length": Vary(5, 6)}},
}
SPARSE_INDEX = {"full_scan_threshold": Add(50), "on_disk": ON, "memory": COLD, "datatype": Add("uint8")}
STORAGE = {"on_disk_payload": OFF, "payload": {"memory": Add("cached")}, "id_tracker": {"memory": COLD}}
COPIES = {"replication_factor": Add(2), "write_consistency_factor": Add(2)}
OF_COLLECTION = {"metadata": Add({"owner": "ann"}), "rescoring_strategy": Add("by_segment")}
OF_VECTOR = {"hnsw_config": Add({"m": 8}), "quantization_config": Add({"binary": {}}), "on_disk": ON, "memory": COLD}
KIND = {
    "size": Vary(2, 3),
    "distance": Vary("Dot", "Cosine"),
    "datatype": Add("float16"),
    "multivector_config": Add({"comparator": "max_sim"}),
}
WAL = {name: Add(7) for name in ("wal_capacity_mb", "wal_segments_ahead", "wal_retain_closed")}

probe(
    "create_collection",
    CREATE,
    {"vectors": {**KIND, **OF_VECTOR}, "shard_number": Add(2), "sharding_method": Add("custom"), **COPIES},
    {"vectors": DENSE, "wal_config": WAL, **STORAGE, **OF_COLLECTION},
    {"vectors": DENSE, "hnsw_config": HNSW, "optimizers_config": OPTIMIZERS},
    {**scenes.CONFIG, "strict_mode_config": STRICT},
    {"sparse_vectors": {"s": {"modifier": Add("idf"), "index": SPARSE_INDEX}}},
    *({"vectors": DENSE, "quantization_config": quantization} for quantization in QUANTIZATIONS),
)
probe(
    "update_collection",
    CHANGE,
    {"hnsw_config": HNSW, "optimizers_config": OPTIMIZERS, **OF_COLLECTION},
    {"vectors": {"a": OF_VECTOR}, "quantization_config": Add({"binary": {}}, "Disabled")},
    {
        "params": {
            **STORAGE,
            **COPIES,
            "replication_factor": Invalid(0),
            "read_fan_out_factor": Add(2),
            "read_fan_out_delay_ms": Add(20),
        }
    },
    {"sparse_vectors": {"s": {"modifier": Add("none"), "index": SPARSE_INDEX}}},
    {"strict_mode_config": Add({"enabled": True})},
)
probe("delete_collection", scenes.Absent("never-made"))
probe("create_vector_name", CHANGE, {"dense": KIND}, {"sparse": {"modifier": Add("idf"), "datatype": Add("uint8")}})
probe("delete_vector_name", scenes.Settings("new", vector="b"))

INDEX = {"on_disk": ON, "memory": COLD, "enable_hnsw": OFF, "nested": Add("parts")}
probe("create_field_index", CHANGE, {"field_name": Vary("n", "m"), "field_schema": Vary("keyword", "integer")})
for schema in [
    {"type": "keyword", "is_tenant": ON, "prefix": ON, **INDEX},
    {"type": "integer", "lookup": OFF, "range": OFF, "is_principal": ON, **INDEX},
    {"type": "float", "is_principal": ON, **INDEX},
    {"type": "datetime", "is_principal": ON, **INDEX},
    {"type": "uuid", "is_tenant": ON, **INDEX},
    {"type": "geo", **INDEX},
    {"type": "bool", **INDEX},
    {"type": "text", "phrase_matching": OFF, "scoring": Add({"type": "bm25"}), "stemmer": STEMMER, **TOKENS, **INDEX},
]:
    probe("create_field_index", CHANGE, {"field_name": "size", "field_schema": schema})
probe(
    "create_field_index",
    CHANGE,
    {"field_name": "n", "field_schema": {"type": "keyword", "prefix": OFF}},
    rest_only=True,
)
probe("delete_field_index", CHANGE)

for action in [
    {"create_alias": {"collection_name": Vary("read", "other"), "alias_name": Vary("three", "four")}},
    {"rename_alias": {"old_alias_name": Vary("one", "two"), "new_alias_name": Vary("three", "four")}},
    {"delete_alias": {"alias_name": Vary("one", "two")}},
]:
    probe("update_aliases", ALIASES, {"actions": [action]})

# Shards and clusters. A scene replaces "{name}" with one of its values.

PEER = "{peer_id}"
INACTIVE = [state.value for state in models.ReplicaState if state is not models.ReplicaState.ACTIVE]
NEW_KEY = {
    "shards_number": Add(2),
    "replication_factor": Invalid(0),
    "placement": Add([77]),
    "initial_state": Add(*INACTIVE),
}
SHARD = {"shard_id": Invalid(9, 0)}
METHOD = "a new copy always catches up through the shard's Raft group", "stream_records"
TARGET = {**SHARD, "to_peer_id": Invalid(79, 78)}
TRANSFER = {"shard_id": 0, "from_peer_id": 77, "to_peer_id": 78}
SOURCE = RequestHint("replicate_shard.from_peer_id", "a new copy comes from the shard's leader", 77, first=PEER)

probe("create_shard_key", SHARDS, {"shard_key": Vary("k3", "k4"), **NEW_KEY})
probe("delete_shard_key", SHARDS, SHARD_KEY)
probe(
    "update_collection_cluster",
    SHARDS,
    {"create_sharding_key": {"shard_key": Vary("k3", "k4")}},
    {"drop_sharding_key": SHARD_KEY},
)
probe(
    "update_collection_cluster",
    CLUSTER,
    {"move_shard": {**TARGET, "from_peer_id": Invalid(77, PEER), "method": RequestHint("move_shard.method", *METHOD)}},
    {"replicate_shard": {**TARGET, "from_peer_id": SOURCE, "method": RequestHint("replicate_shard.method", *METHOD)}},
    {"drop_replica": {**SHARD, "peer_id": Invalid(77, PEER)}},
    Vary(
        {"drop_replica": {"shard_id": 0, "peer_id": 77}},
        {"abort_transfer": TRANSFER},
        {"restart_transfer": {**TRANSFER, "method": "snapshot"}},
        {"start_resharding": {"direction": "up"}},
        {"replicate_points": {"from_shard_key": "k1", "to_shard_key": "k2"}},
    ),
)
probe(
    "update_collection_cluster",
    CLUSTER,
    Invalid({"abort_resharding": {}}, {"drop_replica": {"shard_id": 0, "peer_id": 77}}),
)
probe("remove_peer", CLUSTER, force=Invalid("perhaps"))

# Monitoring and snapshots

PRIORITY = RequestHint("snapshot.priority", "a snapshot replaces the collection on all nodes", "snapshot")
SAVED, ALL_SAVED = scenes.Snapshots("saved"), scenes.Snapshots("all-saved", full=True)
CHECKSUM = Invalid("0" * 64)

probe("telemetry", SHAPE, details_level=Vary(3, 0), anonymize=ON, per_collection=ON)
probe("metrics", SHAPE, anonymize=ON, per_collection=ON)
probe("create_snapshot", SAVED)
probe("delete_snapshot", SAVED)
probe("create_full_snapshot", ALL_SAVED)
probe("delete_full_snapshot", ALL_SAVED)
probe("recover_from_uploaded_snapshot", scenes.Snapshots("uploaded", upload=True), priority=PRIORITY, checksum=CHECKSUM)
probe(
    "recover_from_snapshot",
    scenes.Download("downloaded"),
    {
        "location": Invalid("file:///elsewhere", "{url}"),
        "api_key": Add("secret"),
        "priority": PRIORITY,
        "checksum": CHECKSUM,
    },
)
