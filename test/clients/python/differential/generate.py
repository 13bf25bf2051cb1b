"""Random collections, points and requests, in the JSON of Qdrant's REST API.

Values come from small pools, so that conditions match and bounds are hit exactly. A few requests are invalid.
"""

import random
import uuid

from .engines import Request

IDS = [*range(30), 2**53 + 1, 2**64 - 1, *(str(uuid.UUID(int=i * 0x1F3A << 110 | i)) for i in range(1, 9))]
UUID = "550e8400-e29b-41d4-a716-446655440000"
WORDS = "the a red Red fox foxes running runs café cafe Straße über it's e-mail x_y 42 3.5 Привет".split()

# The usual values of each field. The name of a field is also the type of its index.
VALUES = {
    "keyword": ["red", "Red", "green", "re", "", "dark red", "é", "1", "true"],
    "integer": [-3, -1, 0, 1, 2, 3, 7, 100, 2**53, 2**53 + 1, 2**63 - 1, -(2**63)],
    "float": [-1.5, -0.0, 0.0, 0.1, 0.5, 1, 1.0, 2, 2.5, 3.0, 1e-9, 1e20],
    "bool": [True, False],
    "uuid": [UUID, UUID.upper(), UUID.replace("-", ""), *IDS[-3:]],
    "datetime": [
        "2024-02-29T12:00:00Z", "2024-02-29T14:00:00+02:00", "2024-02-29 12:00:00", "2024-02-29T12:00:00.000001Z",
        "2024-02-29T12:00", "2024-02-29", "2024-03-01T00:00:00-0130", "1969-12-31T23:59:59.5Z", "2100-01-01T00:00:00Z",
    ],
    "geo": [{"lon": lon, "lat": lat} for lon in (-179.5, -10, 0, 13.4, 20, 179.5) for lat in (-60, 0, 10, 52.5)],
}
TYPES = [*VALUES, "text"]
ODD_VALUES = [None, [], [None], {}, [[]], "", "red", 1, 2.5, True, [1, "red", None], [["red"], [1]], {"lon": 200, "lat": 0}]

# Paths for writes and selectors. Some lead nowhere, or through a value of the wrong kind.
PATHS = [
    *TYPES, "one", "many", "one.keyword", "one.integer", "many[]", "many[0]", "many[1]", "many[].keyword", "many[0].integer",
    "many.keyword", "one[]", "keyword[]", "keyword[0]", "keyword.x", "new", "new.deep", "new[]", "new[0].x", '"a.b"', "a.b",
]
BROKEN_PATHS = ["", "a..b", "a[", "a[x]", "a b", '"a']


class Generator:
    """Makes a collection and requests for it. It tracks only the names of vectors and indexes."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.choice = self.random.choice
        self.odd_share = self.choice([0, 0.15])  # of the values in payloads
        self.coarse = self.chance(0.25)  # vectors have few different components, so that many scores tie
        self.dense = {name: self.dense_params() for name in self.choice([[""], ["a", "b"], ["", "a", "b"]])}
        self.sparse = {"sparse": {}, "idf": {"modifier": "idf"}}
        self.indexes = {}

    def config(self):
        return {"vectors": dict(self.dense), "sparse_vectors": self.sparse}

    def requests(self, count):
        """Yields requests that fill the collection, and then count others."""
        index_count = self.choice([0, 6, 20])
        yield from (self.create_index() for _ in range(index_count // 2))
        yield Request("PUT points", {"points": [self.point(i) for i in self.random.sample(IDS, len(IDS) - 3)]})
        yield from (self.create_index() for _ in range(index_count // 2))
        weights = {self.write: 8, self.count: 12, self.scroll: 6, self.query: 20, self.invalid: 1}
        weights |= {self.retrieve: 2, self.facet: 2, self.groups: 2}
        for _ in range(count):
            yield self.random.choices(list(weights), list(weights.values()))[0]()

    def chance(self, p):
        return self.random.random() < p

    def several(self, make, least, most):
        return [make() for _ in range(self.random.randint(least, most))]

    def some_of(self, items, least, most):
        return self.random.sample(list(items), min(len(items), self.random.randint(least, most)))

    def perhaps(self, p, **makers):
        """Returns an object that has each of the given fields with probability p."""
        return {name: make() for name, make in makers.items() if self.chance(p)}

    def one_of(self, *values):
        return lambda: self.choice(values)

    # Vectors

    def dense_params(self):
        params = {"size": self.choice([2, 5, 17, 40]), "distance": self.choice(["Cosine", "Dot", "Euclid", "Manhattan"])}
        params |= self.perhaps(0.3, datatype=self.one_of("float16", "uint8"))
        return params | self.perhaps(0.2, multivector_config=lambda: {"comparator": "max_sim"})

    def vector_names(self):
        return [*self.dense, *self.sparse]

    def component(self):
        return self.random.randint(-4, 4) / 2 if self.coarse else self.random.randint(-2048, 2048) / 1024

    def vector(self, name):
        if name in self.sparse:
            indices = self.some_of([0, 1, 2, 3, 5, 8, 1000, 70000], 0 if self.chance(0.1) else 2, 5)
            return {"indices": indices, "values": [self.component() for _ in indices]}
        params = self.dense[name]
        component = (lambda: self.random.randint(0, 255)) if params.get("datatype") == "uint8" else self.component
        row = lambda: [component() for _ in range(params["size"])]
        return self.several(row, 1, 3) if "multivector_config" in params else row()

    # Payloads

    def text(self, most=6):
        return self.choice([" ", " ", ", "]).join(self.several(self.one_of(*WORDS), 1, most))

    def usual(self, kind):
        return self.text() if kind == "text" else self.choice(VALUES[kind])

    def value(self, kind):
        if self.chance(self.odd_share):
            return self.choice(ODD_VALUES)
        return self.several(lambda: self.usual(kind), 0, 3) if self.chance(0.25) else self.usual(kind)

    def fields(self, p):
        return {kind: self.value(kind) for kind in TYPES if self.chance(p)}

    def payload(self, p=0.8):
        inner = lambda: self.choice(ODD_VALUES) if self.chance(self.odd_share) else self.fields(0.6)
        payload = self.fields(p) | self.perhaps(p, one=inner, many=lambda: self.several(inner, 0, 3))
        payload |= self.perhaps(p, rank=lambda: self.random.randint(1, 10**6) / 1000)  # always one number, for formulas
        return payload | ({"a.b": self.value("keyword")} if self.chance(p) else {})

    def key(self, kind, nested=False):
        """Returns a path that leads to values of a kind, at least most of the time."""
        if self.chance(0.05):
            return self.choice(PATHS)
        return self.choice([kind] if nested else [kind, kind, kind, f"one.{kind}", f"many[].{kind}", f"many[0].{kind}"])

    def indexed_key(self, *kinds):
        keys = [key for key, schema in self.indexes.items() if schema["type"] in kinds]
        return self.choice(keys) if keys else self.choice(kinds)

    def path(self):
        return self.choice(BROKEN_PATHS if self.chance(0.02) else PATHS)

    # Filters

    def filter(self, depth=2, nested=False):
        conditions = lambda: self.several(lambda: self.condition(depth, nested), 0 if self.chance(0.05) else 1, 2)
        clauses = {}
        for clause in self.some_of(["must", "should", "must_not", "min_should"], 1, self.choice([1, 1, 2])):
            if clause == "min_should":
                clauses[clause] = {"conditions": conditions() + conditions(), "min_count": self.choice([1, 1, 2, 3])}
            else:
                clauses[clause] = conditions()
        return clauses

    def condition(self, depth=0, nested=False):
        if depth and self.chance(0.1):
            return self.filter(depth - 1, nested)
        if depth and not nested and self.chance(0.1):
            return {"nested": {"key": self.choice(["many", "many", "many[]", "one"]), "filter": self.filter(depth - 1, True)}}
        if not nested and self.chance(0.1):
            return self.choice([{"has_id": self.some_of(IDS, 0, 20)}, {"has_vector": self.choice(self.vector_names())}])
        kind = self.choice(TYPES)
        key = self.key(kind, nested)
        if self.chance(0.1):
            return {self.choice(["is_empty", "is_null"]): {"key": key}}
        if self.chance(0.1):
            return {"key": key} | self.choice([{"values_count": self.bounds(self.one_of(0, 1, 2, 3))},
                                               {self.choice(["is_empty", "is_null"]): self.chance(0.5)}])
        return {"key": key} | self.test(kind)

    def test(self, kind):
        usual = lambda: self.usual(kind)
        if kind == "geo":
            return self.area()
        if kind in ("float", "datetime") or kind == "integer" and self.chance(0.5):
            return {"range": self.bounds(self.one_of(-1.5, 0.5, 2.5) if kind == "integer" and self.chance(0.2) else usual)}
        if kind == "text":
            return {"match": {self.choice(["text", "text_any", "phrase"]): self.choice([self.text(1), self.text(2), "fo"])}}
        if kind == "keyword" and self.chance(0.3):
            return {"match": {self.choice(["prefix", "substring"]): self.choice(["", "r", "re", "Re", "ed", "é"])}}
        if kind == "bool" or self.chance(0.5):
            return {"match": {"value": usual()}}
        return {"match": {self.choice(["any", "except"]): self.several(usual, 0, 3)}}

    def bounds(self, bound):
        return {name: bound() for name in self.some_of(["gt", "gte", "lt", "lte"], 1, 2)}

    def area(self):
        top, bottom = sorted([self.usual("geo"), self.usual("geo")], key=lambda corner: -corner["lat"])
        ring = lambda *corners: {"points": [{"lon": lon, "lat": lat} for lon, lat in (*corners, corners[0])]}
        triangle = ring((-20, -70), (self.choice([20, 60]), 0), (self.choice([0, 13]), 80))
        return self.choice([
            {"geo_radius": {"center": top, "radius": self.choice([1, 2e5, 2e6, 7e6, 3e7])}},
            {"geo_bounding_box": {"top_left": top, "bottom_right": bottom}},
            {"geo_polygon": {"exterior": triangle} | self.perhaps(0.5, interiors=lambda: [ring((-1, -1), (2, -1), (0, 10))])},
        ])

    # Writes

    def point(self, point_id):
        vectors = {name: self.vector(name) for name in self.vector_names() if self.chance(0.9)}
        return {"id": point_id, "vector": vectors} | self.perhaps(0.95, payload=self.payload)

    def selection(self):
        if self.chance(0.6):
            return {"points": self.some_of(IDS, 1, 3)}
        return {"filter": {"must": [self.filter(), {"has_id": self.some_of(IDS, 5, 10)}]}}

    def write(self):
        on = lambda route, make: lambda: Request(route, self.selection() | make())
        return self.choice([
            self.upsert, self.upsert, self.upsert, self.update_vectors, self.change_schema,
            on("POST points/delete", dict),
            on("POST points/vectors/delete", lambda: {"vector": self.some_of(self.vector_names(), 1, 2)}),
            on("POST points/payload", lambda: {"payload": self.payload(0.3)}),
            on("POST points/payload", lambda: {"payload": self.fields(0.2), "key": self.path()}),
            on("PUT points/payload", lambda: {"payload": self.payload()}),
            on("POST points/payload/delete", lambda: {"keys": self.several(self.path, 1, 2)}),
            on("POST points/payload/clear", dict),
        ])()

    def upsert(self):
        body = {"points": self.several(lambda: self.point(self.choice(IDS)), 1, 6)}
        modes = self.one_of("upsert", "insert_only", "update_only")
        return Request("PUT points", body | self.perhaps(0.3, update_filter=self.filter, update_mode=modes))

    def update_vectors(self):
        vectors = lambda: {name: self.vector(name) for name in self.some_of(self.vector_names(), 1, 2)}
        points = [{"id": i, "vector": vectors()} for i in self.some_of(IDS, 1, 3)]
        return Request("PUT points/vectors", {"points": points} | self.perhaps(0.3, update_filter=self.filter))

    def change_schema(self):
        if self.chance(0.3):
            if self.dense.pop("later", None):
                return Request("DELETE vectors/later", {})
            self.dense["later"] = self.dense_params()
            return Request("PUT vectors/later", {"dense": self.dense["later"]})
        if self.indexes and self.chance(0.5):
            key = self.choice(list(self.indexes))
            del self.indexes[key]
            return Request(f"DELETE index/{key}", {})
        return self.create_index()

    def create_index(self):
        kind = self.choice(TYPES)
        key = self.choice([kind, kind, f"one.{kind}", f"many[].{kind}"])
        schema = {"type": kind}
        if kind == "keyword":
            schema |= self.perhaps(0.3, prefix=lambda: True, is_tenant=lambda: True)
        if kind == "text":
            schema |= {"phrase_matching": self.chance(0.8), "scoring": self.chance(0.8)} | self.perhaps(
                0.3,
                tokenizer=self.one_of("word", "whitespace", "prefix"),
                lowercase=lambda: False,
                ascii_folding=lambda: True,
                min_token_len=self.one_of(2, 3),
                max_token_len=self.one_of(4, 6),
                stopwords=lambda: "english",
                stemmer=lambda: {"type": "snowball", "language": "english"},
            )
        self.indexes[key] = schema
        return Request("PUT index", {"field_name": key, "field_schema": schema})

    # Reads

    def selectors(self):
        paths = lambda: self.several(self.path, 0, 3)
        return self.perhaps(
            0.4,
            with_payload=lambda: self.choice([True, False, paths(), {"include": paths()}, {"exclude": paths()}]),
            with_vector=lambda: self.choice([True, False, self.some_of(self.vector_names(), 0, 2)]),
        )

    def limit(self):
        return self.choice([1, 2, 5, 10, 20, 100])

    def count(self):
        return Request("POST points/count", {"filter": self.filter()})

    def retrieve(self):
        return Request("POST points", {"ids": self.several(self.one_of(*IDS), 0, 6)} | self.selectors())

    def scroll(self):
        start = {"order_by": self.order()} if self.indexes and self.chance(0.4) else self.perhaps(0.3, offset=self.one_of(*IDS))
        return Request("POST points/scroll", start | self.perhaps(0.8, filter=self.filter, limit=self.limit) | self.selectors())

    def order(self):
        key = self.indexed_key("integer", "float", "datetime")
        start = lambda: self.usual(key.split(".")[-1])
        return {"key": key} | self.perhaps(0.5, direction=self.one_of("asc", "desc"), start_from=start)

    def facet(self):
        key = self.indexed_key("keyword", "integer", "bool", "uuid")
        return Request("POST facet", {"key": key, "exact": True} | self.perhaps(0.5, filter=self.filter, limit=self.limit))

    def groups(self):
        using = self.choice(self.vector_names())
        body = {"query": {"nearest": self.vector(using)}, "using": using, "group_by": self.choice(["keyword", "integer"])}
        body |= {"limit": self.limit(), "group_size": self.choice([1, 3])}
        return Request("POST points/query/groups", body | self.perhaps(0.3, filter=self.filter))

    def invalid(self):
        """Returns a request that both engines should refuse."""
        using = self.choice(list(self.dense))
        too_long = [1] * (self.dense[using]["size"] + 1)
        search = {"query": {"nearest": self.vector(using)}, "using": using}
        return self.choice([
            Request("PUT points", {"points": [{"id": self.choice(IDS), "vector": {using: too_long}}]}),
            Request("PUT points", {"points": [{"id": self.choice(IDS), "vector": {"unknown": [1]}}]}),
            Request("POST points/payload/clear", {"points": [999]}),
            Request("POST points/query", search | {"using": "unknown"}),
            Request("POST points/query", search | {"query": {"nearest": too_long}}),
            Request("POST points/query", {"query": {"fusion": "rrf"}}),
            Request("POST points/query", {"prefetch": [search]}),
            Request("POST points/query", {"prefetch": [search], "query": {"rrf": {"k": 2, "weights": [1, 2]}}}),
            Request("POST points/scroll", {"order_by": {"key": "rank"}}),
            Request("POST points/scroll", {"with_vector": ["unknown"]}),
            Request("POST facet", {"key": "rank"}),
        ])

    def query(self):
        body = self.search(2)
        if "nearest" in body.get("query", {}) and "prefetch" not in body and self.chance(0.2):
            body["query"]["nearest"] = self.choice(IDS)
        return Request("POST points/query", body | self.perhaps(0.2, offset=self.one_of(1, 3, 50)) | self.selectors())

    def search(self, depth):
        """Returns a query or a prefetch, with at most depth levels of prefetches."""
        body = self.perhaps(0.8, limit=self.limit) | self.perhaps(0.25, filter=self.filter)
        if depth and self.chance(0.25 * depth):
            body["prefetch"] = self.several(lambda: self.search(depth - 1), 1, 3)
            if self.chance(0.7):
                return body | {"query": self.combination(len(body["prefetch"]))} | self.threshold()
        if depth == 2 and self.chance(0.1):
            return body | self.choice([{"query": {"order_by": self.order()}}, {"query": {"sample": "random"}}, {}])
        texts = [key for key, schema in self.indexes.items() if schema.get("scoring")]
        using = self.choice(self.vector_names() + texts)
        if using in ["idf", *texts]:
            body |= self.perhaps(0.4, params=lambda: {"idf": self.choice(["global", {"corpus": self.filter()}])})
        return body | {"query": self.by_text() if using in texts else self.by_vectors(using), "using": using} | self.threshold()

    def by_text(self):
        bm25 = lambda: {"bm25": self.perhaps(0.7, k=self.one_of(0, 0.5, 2), b=self.one_of(0, 0.3, 1))}
        return {"text": {"query": self.text(3)} | self.perhaps(0.3, scoring=bm25)}

    def threshold(self):
        return self.perhaps(0.15, score_threshold=self.one_of(-1, 0, 0.25, 0.5, 1, 3, 20))

    def by_vectors(self, using):
        example = lambda: self.vector(using)
        if using in self.dense and self.chance(0.1):  # the shard has no mmr for sparse vectors
            mmr = {"diversity": self.choice([0, 0.25, 0.5, 1]), "candidates_limit": self.limit()}
            return {"nearest": example(), "mmr": mmr}
        if self.chance(0.5):
            return {"nearest": example()}
        pairs = lambda: self.several(lambda: {"positive": example(), "negative": example()}, 1, 3)
        feedback = lambda: self.several(lambda: {"example": example(), "score": self.choice([-1, 0.1, 0.5, 0.9])}, 1, 3)
        naive = {"a": self.choice([0, 0.5, 1]), "b": self.choice([0, 1, 2]), "c": self.choice([0.5, 1])}
        recommend = lambda positive, negative: {
            "recommend": {"positive": positive, "negative": negative, "strategy": self.choice(["best_score", "sum_scores"])}
        }
        return self.choice([
            lambda: recommend(self.several(example, 1, 2), self.several(example, 0, 2)),
            lambda: recommend([], self.several(example, 1, 2)),
            lambda: {"discover": {"target": example(), "context": pairs()}},
            lambda: {"context": pairs()},
            lambda: {"relevance_feedback": {"target": example(), "feedback": feedback(), "strategy": {"naive": naive}}},
        ])()

    def combination(self, prefetches):
        weights = [self.choice([0.5, 1, 3]) for _ in range(prefetches)]
        if self.chance(0.5):
            rrf = {"k": self.choice([1, 2, 60])} | self.perhaps(0.5, weights=lambda: weights)
            return self.choice([{"fusion": "rrf"}, {"rrf": rrf}, {"fusion": "dbsf"}, {"dbsf": {"weights": weights}}])
        defaults = {"rank": 2} | {kind: self.usual(kind) for kind in ("float", "geo", "datetime") if self.chance(0.9)}
        return {"formula": self.expression(2, prefetches), "defaults": defaults}

    def expression(self, depth, prefetches):
        if not depth or self.chance(0.2):
            score = f"$score[{self.random.randrange(prefetches)}]"
            rare = [{"geo_distance": {"origin": self.usual("geo"), "to": "geo"}}, {"datetime_key": "datetime"},
                    {"datetime": self.usual("datetime")}, "float"]
            return self.choice(["$score", score, "rank", self.choice([0, 1, -2, 0.5]), self.condition(1), self.choice(rare)])
        x = lambda: self.expression(depth - 1, prefetches)
        decay = lambda: {"x": x()} | self.perhaps(0.5, target=x, scale=self.one_of(0.5, 100), midpoint=self.one_of(0.25, 0.75))
        return self.choice([
            lambda: {self.choice(["sum", "mult"]): self.several(x, 1, 3)},
            lambda: {self.choice(["sum", "mult", "max", "min"]): self.several(x, 1, 3)},
            lambda: {self.choice(["neg", "abs", "sqrt", "exp", "ln", "log10", "acosh"]): x()},
            lambda: {"div": {"left": x(), "right": x()} | self.perhaps(0.7, by_zero_default=lambda: 7)},
            lambda: {"pow": {"base": x(), "exponent": self.choice([0, 2, -1, 0.5])}},
            lambda: {self.choice(["lin_decay", "exp_decay", "gauss_decay"]): decay()},
        ])()
