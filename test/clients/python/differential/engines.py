"""Two engines that answer the same REST requests: a vectord server, and Qdrant's engine.

qdrant-edge-py is one shard of Qdrant without the server around it. Edge translates requests into its
classes. Where Qdrant's server adds something (ids as examples, groups, weights of dbsf), Edge builds it
from what the shard offers.
"""

import http.client
import json
import tempfile
import urllib.parse
from typing import NamedTuple

import numpy
import qdrant_edge as edge

ALL = 1000  # a limit that no result of the test reaches


class Request(NamedTuple):
    route: str  # the method, and the path below the collection
    body: dict

    def __str__(self):
        return f"{self.route} {json.dumps(self.body, ensure_ascii=False)}"


class Refused(NamedTuple):
    """The answer to a request that an engine does not accept."""

    reason: str


class Vectord:
    """A new collection on a server."""

    def __init__(self, url, config):
        self._connection = http.client.HTTPConnection(urllib.parse.urlsplit(url).netloc)
        created = self.send(Request("PUT ", config))
        assert created is True, created

    def close(self):
        self.send(Request("DELETE ", {}))
        self._connection.close()

    def send(self, request):
        method, path = request.route.split(" ")
        path = urllib.parse.quote(f"/collections/differential/{path}".rstrip("/")) + ("?wait=true" if path else "")
        self._connection.request(method, path, json.dumps(request.body).encode(), {"Content-Type": "application/json"})
        response = self._connection.getresponse()
        answer = json.load(response)
        assert response.status < 500, f"{request}: {answer}"
        return answer["result"] if response.status == 200 else Refused(answer["status"]["error"])


class Edge:
    """A new shard of Qdrant's engine."""

    def __init__(self, config):
        self._folder = tempfile.TemporaryDirectory(prefix="vectord-edge-")
        dense = {name: edge.EdgeVectorParams(**vector_params(p)) for name, p in config["vectors"].items()}
        sparse = {name: edge.EdgeSparseVectorParams(**vector_params(p)) for name, p in config.get("sparse_vectors", {}).items()}
        settings = edge.EdgeConfig(dense, sparse, wal_enabled=False, max_search_threads=1)
        self._shard = edge.EdgeShard.create(self._folder.name, settings)

    def close(self):
        self._shard.close()
        self._folder.cleanup()

    def send(self, request):
        reads = {
            "POST points": self._retrieve,
            "POST points/scroll": self._scroll,
            "POST points/count": self._count,
            "POST points/query": self._query,
            "POST points/query/groups": self._groups,
            "POST facet": self._facet,
        }
        try:
            if request.route in reads:
                return reads[request.route](request.body)
            return self._shard.update(operation(request))
        except Exception as error:
            if type(error) not in (Exception, ValueError):  # the engine raises only these
                raise
            return Refused(str(error))

    def _retrieve(self, body):
        return [record(r) for r in self._shard.retrieve(body["ids"], **selectors(body, True))]

    def _scroll(self, body):
        order = optional(order_by, body, "order_by")
        request = edge.ScrollRequest(body.get("offset"), body.get("limit"), where(body), order_by=order, **selectors(body, True))
        records, following = self._shard.scroll(request)
        return {"points": [record(r) for r in records], "next_page_offset": point_id(following)}

    def _count(self, body):
        return {"count": self._shard.count(edge.CountRequest(True, where(body)))}

    def _facet(self, body):
        hits = self._shard.facet(edge.FacetRequest(body["key"], body.get("limit", 10), True, where(body)))
        return {"hits": [{"value": point_id(hit.value), "count": hit.count} for hit in hits]}

    def _query(self, body):
        example = body.get("query", {}).get("nearest")
        if isinstance(example, (int, str)):
            body = self._with_stored_example(body, example)
        request = edge.QueryRequest(offset=body.get("offset"), **search(body), **selectors(body, False))
        hits = [record(hit) | {"score": hit.score} for hit in self._shard.query(request)]
        wanted = body.get("with_vector") or []
        if "mmr" in body.get("query", {}) and wanted is not True and body["using"] not in wanted:
            for hit in hits:
                hit.get("vector", {}).pop(body["using"], None)  # the shard leaves this to the server
        return {"points": hits}

    def _with_stored_example(self, body, example):
        points = self._retrieve({"ids": [example], "with_vector": True})
        vector = points[0].get("vector", {}).get(body["using"]) if points else None
        if vector is None:
            raise ValueError("no such example")
        others = {"must": [body.get("filter", {})], "must_not": [{"has_id": [example]}]}
        return body | {"query": body["query"] | {"nearest": vector}, "filter": others}

    def _groups(self, body):
        """Sorts all hits into groups. It supports only plain keys in group_by."""
        groups = {}
        for hit in self._query(body | {"limit": ALL, "with_payload": True})["points"]:
            value = hit.pop("payload", {}).get(body["group_by"])
            for key in dict.fromkeys(v for v in (value if isinstance(value, list) else [value]) if type(v) in (str, int)):
                groups.setdefault(key, []).append(hit)
        return {"groups": [{"id": key, "hits": hits[: body["group_size"]]} for key, hits in groups.items()][: body["limit"]]}


def optional(convert, body, key):
    return convert(body[key]) if key in body else None


def member(enum, name):
    """Returns the member of an enum of the engine, for example UpdateMode.InsertOnly for insert_only."""
    return getattr(enum, name.title().replace("_", ""))


def converted(fields, **converters):
    """Returns a copy of fields, in which those with a converter are converted."""
    return {name: converters[name](value) if name in converters else value for name, value in fields.items()}


# Settings


def vector_params(params):
    return converted(
        params,
        distance=lambda name: member(edge.Distance, name),
        datatype=lambda name: member(edge.VectorStorageDatatype, name),
        modifier=lambda name: member(edge.Modifier, name),
        multivector_config=lambda _: edge.MultiVectorConfig(edge.MultiVectorComparator.MaxSim),
    )


def index_params(schema):
    params = converted(
        schema,
        tokenizer=lambda name: member(edge.TokenizerType, name),
        stopwords=lambda name: member(edge.Language, name),
        stemmer=lambda stemmer: edge.SnowballParams(member(edge.SnowballLanguage, stemmer["language"])),
    )
    return getattr(edge, params.pop("type").title() + "IndexParams")(**params)


# Writes


def operation(request):
    body, op = request.body, edge.UpdateOperation

    def on_selection(name, *arguments):
        if "filter" in body:
            by_filter = "delete_points_by_filter" if name == "delete_points" else name + "_by_filter"
            return getattr(op, by_filter)(where(body), *arguments)
        return getattr(op, name)(body["points"], *arguments)

    method, path = request.route.split(" ")
    match method, *path.split("/"):
        case "PUT", "points":
            points = [edge.Point(p["id"], vectors(p), p.get("payload")) for p in body["points"]]
            mode = optional(lambda name: member(edge.UpdateMode, name), body, "update_mode")
            return op.upsert_points(points, where(body, "update_filter"), mode)
        case "PUT", "points", "vectors":
            points = [edge.PointVectors(p["id"], vectors(p)) for p in body["points"]]
            return op.update_vectors(points, where(body, "update_filter"))
        case "POST", "points", "delete":
            return on_selection("delete_points")
        case "POST", "points", "vectors", "delete":
            return on_selection("delete_vectors", body["vector"])
        case "POST", "points", "payload":
            return on_selection("set_payload", body["payload"], body.get("key"))
        case "PUT", "points", "payload":
            return on_selection("overwrite_payload", body["payload"])
        case "POST", "points", "payload", "delete":
            return on_selection("delete_payload", body["keys"])
        case "POST", "points", "payload", "clear":
            return on_selection("clear_payload")
        case "PUT", "index":
            return op.create_field_index(body["field_name"], index_params(body["field_schema"]))
        case "DELETE", "index", key:
            return op.delete_field_index(key)
        case "PUT", "vectors", name:
            return op.create_dense_vector(name, **vector_params(body["dense"]))
        case "DELETE", "vectors", name:
            return op.delete_vector_name(name)
    raise NotImplementedError(request.route)


def vectors(point):
    return {name: vector(v) for name, v in point["vector"].items()}


def vector(v):
    return edge.SparseVector(**v) if isinstance(v, dict) else v


# Filters


def where(body, key="filter"):
    return optional(condition, body, key)


def conditions(items):
    return [condition(item) for item in items]


def condition(c):
    match c:
        case {"key": _}:
            return edge.FieldCondition(**converted(c, **FIELD_TESTS))
        case {"is_empty": {"key": key}}:
            return edge.IsEmptyCondition(key)
        case {"is_null": {"key": key}}:
            return edge.IsNullCondition(key)
        case {"has_id": ids}:
            return edge.HasIdCondition(set(ids))
        case {"has_vector": name}:
            return edge.HasVectorCondition(name)
        case {"slice": part}:
            return edge.SliceCondition(**part)
        case {"nested": nested}:
            return edge.NestedCondition(nested["key"], where(nested))
    min_should = lambda m: edge.MinShould(conditions(m["conditions"]), m["min_count"])
    return edge.Filter(**converted(c, must=conditions, should=conditions, must_not=conditions, min_should=min_should))


def field_match(match):
    ((kind, value),) = match.items()
    if isinstance(value, bool):
        value = numpy.bool(value)  # MatchValue takes Python's True for the integer 1
    return member(edge, "match_" + kind)(value)


def field_range(bounds):
    dates = any(isinstance(bound, str) for bound in bounds.values())
    return (edge.RangeDateTime if dates else edge.RangeFloat)(**bounds)


def location(point):
    return edge.GeoPoint(**point)


def ring(line):
    return [location(point) for point in line["points"]]


FIELD_TESTS = {
    "match": field_match,
    "range": field_range,
    "values_count": lambda bounds: edge.ValuesCount(**bounds),
    "geo_bounding_box": lambda box: edge.GeoBoundingBox(location(box["top_left"]), location(box["bottom_right"])),
    "geo_radius": lambda circle: edge.GeoRadius(location(circle["center"]), circle["radius"]),
    "geo_polygon": lambda polygon: edge.GeoPolygon(ring(polygon["exterior"]), [ring(r) for r in polygon.get("interiors", [])]),
}


# Queries


def search(body):
    """Returns the arguments that a query and a prefetch share."""
    query, prefetches = body.get("query"), body.get("prefetch", [])
    if query and "dbsf" in query:
        query, prefetches = weighted_dbsf(query["dbsf"]["weights"], prefetches)
    scope = body.get("params", {}).get("idf", {"corpus": {}})  # all points; "global" also counts deleted ones
    idf = lambda scope: edge.IdfParams(None if scope == "global" else where(scope, "corpus"))
    return {
        "query": query and scoring(query, body.get("using")),
        "prefetches": [edge.Prefetch(**search(p)) for p in prefetches],
        "filter": where(body),
        "limit": body.get("limit", 10),
        "score_threshold": body.get("score_threshold"),
        "params": edge.SearchParams(idf=idf(scope)) if body.get("using") == "idf" or "text" in (query or {}) else None,
    }


def weighted_dbsf(weights, prefetches):
    """The shard has no weights for dbsf. So it scales each prefetch alone, and a formula adds them."""
    formula = {"sum": [{"mult": [weight, f"$score[{i}]"]} for i, weight in enumerate(weights)]}
    return {"formula": formula}, [{"prefetch": [p], "query": {"fusion": "dbsf"}, "limit": ALL} for p in prefetches]


def scoring(query, using):
    pairs = lambda context: [edge.ContextPair(vector(p["positive"]), vector(p["negative"])) for p in context]
    match query:
        case {"nearest": target, "mmr": mmr}:
            return edge.Mmr(vector(target), 1 - mmr["diversity"], mmr["candidates_limit"], using)
        case {"nearest": target}:
            return edge.Query.Nearest(vector(target), using)
        case {"recommend": r}:
            examples = edge.RecommendQuery([vector(v) for v in r["positive"]], [vector(v) for v in r["negative"]])
            return member(edge.Query, "recommend_" + r["strategy"])(examples, using)
        case {"discover": d}:
            return edge.Query.Discover(edge.DiscoverQuery(vector(d["target"]), pairs(d["context"])), using)
        case {"context": context}:
            return edge.Query.Context(edge.ContextQuery(pairs(context)), using)
        case {"relevance_feedback": f}:
            items = [edge.FeedbackItem(vector(item["example"]), item["score"]) for item in f["feedback"]]
            strategy = edge.NaiveFeedbackStrategy(**f["strategy"]["naive"])
            return edge.Query.FeedbackNaive(edge.FeedbackNaiveQuery(vector(f["target"]), items, strategy), using)
        case {"text": text}:
            return edge.TextQuery(using, text["query"], optional(lambda s: edge.Bm25Params(**s["bm25"]), text, "scoring"))
        case {"fusion": "rrf"}:
            return edge.Fusion.Rrf(2)
        case {"fusion": "dbsf"}:
            return edge.Fusion.Dbsf()
        case {"rrf": rrf}:
            return edge.Fusion.Rrf(**rrf)
        case {"formula": formula}:
            return edge.Formula(expression(formula), query.get("defaults"))
        case {"order_by": order}:
            return order_by(order)
        case {"sample": "random"}:
            return edge.Sample.Random
    raise NotImplementedError(query)


def order_by(order):
    return edge.OrderBy(**converted(order, direction=lambda name: member(edge.Direction, name)))


def expression(e):
    make = edge.Expression
    if not isinstance(e, dict):
        return make.Variable(e) if isinstance(e, str) else make.Constant(e)
    name, x = next(iter(e.items()))
    match name:
        case "sum" | "mult" | "max" | "min":
            return member(make, name)([expression(operand) for operand in x])
        case "neg" | "abs" | "sqrt" | "exp" | "ln" | "log10" | "acosh":
            return member(make, name)(expression(x))
        case "datetime" | "datetime_key":
            return member(make, name)(x)
        case "div":
            return make.Div(expression(x["left"]), expression(x["right"]), x.get("by_zero_default"))
        case "pow":
            return make.Pow(expression(x["base"]), expression(x["exponent"]))
        case "geo_distance":
            return make.GeoDistance(location(x["origin"]), x["to"])
        case "lin_decay" | "exp_decay" | "gauss_decay":
            kind = member(edge.DecayKind, name.removesuffix("_decay"))
            return make.Decay(kind, expression(x["x"]), optional(expression, x, "target"), x.get("midpoint"), x.get("scale"))
    return make.Condition(condition(e))


# Results


def selectors(body, payload_default):
    payload = body.get("with_payload", payload_default)
    if isinstance(payload, list):
        edge.PayloadSelector.Include(payload)  # refuses a broken path with a ValueError, not a TypeError
    if isinstance(payload, dict):
        ((kind, keys),) = payload.items()
        payload = member(edge.PayloadSelector, kind)(keys)
    return {"with_payload": payload, "with_vector": body.get("with_vector", False)}


def point_id(value):
    return value if value is None or isinstance(value, int) else str(value)


def record(r):
    stored = r.vector if isinstance(r.vector, dict) or r.vector is None else {"": r.vector}
    plain = lambda v: {"indices": v.indices, "values": v.values} if isinstance(v, edge.SparseVector) else v
    fields = {"payload": r.payload, "vector": stored and {name: plain(v) for name, v in stored.items()}}
    order = {} if r.order_value is None else {"order_value": r.order_value}
    return {"id": point_id(r.id)} | {name: value for name, value in fields.items() if value} | order
