"""The data that requests meet, and what is observed after them."""

import functools
import http.server
import random
import threading
import time

COUNT = 12
CONFIG = {
    "vectors": {"a": {"size": 2, "distance": "Dot"}, "b": {"size": 2, "distance": "Euclid"}},
    "sparse_vectors": {"s": {"modifier": "idf"}},
}
INDEXES = {"n": "integer", "m": "integer", "colour": "keyword", "text": {"type": "text", "scoring": True}}
GRAPH_SIZE, GRAPH_POINTS = 32, 3000
GRAPH_SECONDS_MAX = 120
GRAPH_ATTEMPTS = 10


def point(i):
    vector = {"a": [i * 5 % 13 + 1, 13 - i], "s": {"indices": [i % 3, 3 + i % 4], "values": [1 + i / 8, 2]}}
    if i < COUNT:
        vector["b"] = [i * 7 % 12, i]
    payload = {
        "n": i,
        "m": i * 5 % 13,
        "colour": ["red", "green", "blue"][i % 3],
        "text": ["quick fox", "slow brown fox fox", "quick brown bear"][i % 3] + " indeed" * (i % 4),
        "day": f"2024-01-{i:02}T00:00:00Z",
        "due": f"2025-01-{i:02}T00:00:00Z",
        "home": {"lat": i, "lon": i},
        "work": {"lat": -i, "lon": i},
        "tags": ["x", "y", "z"][: i % 4],
        "parts": [{"size": i % 3}],
        "boxes": [{"size": i % 2}],
        "gap": None if i % 3 else 1,
    }
    return {"id": i, "vector": vector, "payload": payload}


POINTS = [point(i) for i in range(1, COUNT + 1)]


def without(value, *names):
    """Returns JSON without the members that have one of the names, at any depth."""
    if isinstance(value, dict):
        return {key: without(member, *names) for key, member in value.items() if key not in names}
    return [without(element, *names) for element in value] if isinstance(value, list) else value


class Scene:
    """A collection that requests only read. Its subclasses observe what a request changes."""

    in_cluster = False
    observes_errors = False  # whether an error is an outcome like any other
    has_settings = False  # whether observe returns the collection's info

    def __init__(self, name, keys=(None,), vector="new", **config):
        self.name, self.keys, self.vector, self.config = name, keys, vector, {**CONFIG, **config}
        if keys != (None,):
            self.config["sharding_method"] = "custom"

    def build(self, rest):
        """Runs once."""
        self.create(rest)
        for name, schema in INDEXES.items():
            rest.must("create_field_index", {"field_name": name, "field_schema": schema}, collection_name=self.name)
        self.fill(rest)

    def prepare(self, rest):
        """Runs before each request. Returns the names for its path, and perhaps its body."""
        return {"collection_name": self.name, "id": 1, "vector_name": self.vector, "field_name": "n"}

    def observe(self, rest, protocol, result):
        return result

    def create(self, rest):
        rest.must("delete_collection", collection_name=self.name)
        rest.must("create_collection", self.config, collection_name=self.name)
        for key in filter(None, self.keys):
            rest.must("create_shard_key", {"shard_key": key}, collection_name=self.name)

    def fill(self, rest):
        for i, key in enumerate(self.keys):
            body = {"points": POINTS[i :: len(self.keys)], "shard_key": key}
            rest.must("upsert_points", body, collection_name=self.name)


class Other(Scene):
    """Has the same ids as the other scenes, with other vectors and payloads."""

    def fill(self, rest):
        for i, key in enumerate(self.keys):
            points = [{**point(1 + (p["id"] + 3 + i) % (COUNT - 1)), "id": p["id"]} for p in POINTS]
            rest.must(
                "upsert_points", {"points": points[i :: len(self.keys)], "shard_key": key}, collection_name=self.name
            )


class Errors(Scene):
    """Observes the response, even if it is an error."""

    observes_errors = True

    def observe(self, rest, protocol, result):
        return str(result)


class Absent(Scene):
    """Has no collection."""

    def build(self, rest):
        pass


class Points(Scene):
    """Observes the points after a write."""

    def prepare(self, rest):
        operations = [{"delete": {"filter": {}, "shard_key": key}} for key in self.keys]
        for i, key in enumerate(self.keys):
            operations.append({"upsert": {"points": POINTS[i :: len(self.keys)], "shard_key": key}})
        rest.must("batch_update", {"operations": operations}, collection_name=self.name)
        return super().prepare(rest)

    def observe(self, rest, protocol, result):
        return result, rest.must("scroll_points", {"limit": 100, "with_vector": True}, collection_name=self.name)


class Settings(Scene):
    """Observes the info of a new collection, or of one that the request creates if absent is set."""

    has_settings = True

    def __init__(self, name, absent=False, **options):
        super().__init__(name, **options)
        self.absent = absent

    def build(self, rest):
        pass

    def prepare(self, rest):
        if self.absent:
            rest.must("delete_collection", collection_name=self.name)
        else:
            self.create(rest)
        return super().prepare(rest)

    def observe(self, rest, protocol, result):
        info = protocol.send("get_collection", collection_name=self.name)
        warnings = "\n".join(warning["message"] for warning in info.get("warnings", ()))
        return {"result": result, "config": info["config"], "indexes": info["payload_schema"], "warnings": warnings}


class Shards(Settings):
    """Observes the shards of a new collection."""

    has_settings = False

    def observe(self, rest, protocol, result):
        cluster = rest.must("collection_cluster_info", collection_name=self.name)
        return [(shard.get("shard_key"), shard["state"]) for shard in cluster["local_shards"]]


class Aliases(Scene):
    """Observes the aliases, which begin as one and two."""

    def prepare(self, rest):
        actions = [{"delete_alias": {"alias_name": alias["alias_name"]}} for alias in self.aliases(rest)]
        actions += [{"create_alias": {"collection_name": self.name, "alias_name": name}} for name in ("one", "two")]
        rest.must("update_aliases", {"actions": actions})
        return {}

    def observe(self, rest, protocol, result):
        return self.aliases(rest)

    def aliases(self, rest):
        return rest.must("get_collections_aliases")["aliases"]


class Graph(Scene):
    """Has a poor graph of coarse codes, so that the parameters of a search change its hits. One point is not in it."""

    QUERY = [(-1) ** i * (1 + i % 5) for i in range(GRAPH_SIZE)]

    def build(self, rest):
        for seed in range(1, GRAPH_ATTEMPTS + 1):  # by chance, even a poor graph may find all the nearest points
            self.fill(rest, seed)
            usual, exact = (
                rest.must("query_points", {"query": self.QUERY, "params": params}, collection_name=self.name)
                for params in ({}, {"exact": True})
            )
            if usual != exact:
                return
            rest.must("delete_collection", collection_name=self.name)
        raise AssertionError("every graph has found all the nearest points")

    def fill(self, rest, seed):
        numbers = random.Random(seed)
        vectors = [[round(numbers.gauss(), 2) for _ in range(GRAPH_SIZE)] for _ in range(GRAPH_POINTS)]
        self.create(rest)
        rest.must(
            "upsert_points",
            {"batch": {"ids": list(range(GRAPH_POINTS)), "vectors": vectors}},
            collection_name=self.name,
        )
        deadline = time.monotonic() + GRAPH_SECONDS_MAX
        while rest.must("get_collection", collection_name=self.name)["indexed_vectors_count"] < GRAPH_POINTS:
            assert time.monotonic() < deadline, "the graph is not built"
            time.sleep(0.01)
        rest.must("update_collection", {"optimizers_config": {"indexing_threshold": 0}}, collection_name=self.name)
        rest.must("upsert_points", {"points": [{"id": GRAPH_POINTS, "vector": self.QUERY}]}, collection_name=self.name)


class Snapshots(Scene):
    """Has a snapshot of itself or, if full is set, of the server. Observes whether the response has a result."""

    def __init__(self, name, full=False, upload=False):
        super().__init__(name)
        self.full, self.upload = full, upload

    def prepare(self, rest):
        made = rest.must("create_full_snapshot" if self.full else "create_snapshot", collection_name=self.name)
        path = {"collection_name": self.name, "snapshot_name": made["name"]}
        if self.upload:
            return {**path, "body": rest.must("get_snapshot", **path)}
        return path

    def observe(self, rest, protocol, result):
        return bool(result)


class Shape(Scene):
    """Observes which members a response has, because their values change all the time."""

    def observe(self, rest, protocol, result):
        def shape(value):
            return {key: shape(member) for key, member in value.items()} if isinstance(value, dict) else None

        return shape(without(result, "requests")), self.name in str(result)


class Cluster(Scene):
    """A distributed collection on a cluster of one node, which cannot move a shard. Observes the reason that it gives."""

    in_cluster = True

    def build(self, rest):
        self.create(rest)

    def prepare(self, rest):
        return {"collection_name": self.name, "peer_id": rest.must("cluster_status")["peer_id"]}


class Download(Scene):
    """Offers a snapshot at a URL. Observes the key that the server sends there."""

    @staticmethod
    @functools.cache
    def source():
        """Returns the web server that has the snapshot. vectord must know its address when it starts."""

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.server.key = self.headers.get("api-key")
                self.send_response(200)
                self.end_headers()
                self.wfile.write(self.server.snapshot)

            def log_message(self, *_):
                pass

        source = http.server.HTTPServer(("127.0.0.1", 0), Handler)
        source.url = f"http://127.0.0.1:{source.server_port}/"
        threading.Thread(target=source.serve_forever, daemon=True).start()
        return source

    def build(self, rest):
        self.create(rest)
        made = rest.must("create_snapshot", collection_name=self.name)
        self.source().snapshot = rest.must("get_snapshot", collection_name=self.name, snapshot_name=made["name"])

    def prepare(self, rest):
        return {"collection_name": self.name, "url": self.source().url + "snapshot"}

    def observe(self, rest, protocol, result):
        return result and self.source().key, result
