"""Where vectord answers differently from Qdrant's engine on purpose.

docs/reference/qdrant-differences.md describes each difference under the same title. The random test leaves
out the requests that a difference covers, so keep each function `covers` as narrow as you can.
"""

import re
import uuid
from collections.abc import Callable
from typing import NamedTuple

from .compare import READS, Pair, find, ids, objects
from .engines import ALL, Request


class Difference(NamedTuple):
    title: str
    covers: Callable[[Pair, Request], bool]
    example: list[Request]  # for a collection with EXAMPLE_CONFIG; the engines disagree about the last request


def intended(pair, request):
    """Returns the difference that covers a request, or None."""
    return next((difference for difference in DIFFERENCES if difference.covers(pair, request)), None)


# What a request touches


def searches(request):
    """Returns the query of a request and its prefetches."""
    return [search for search in objects(request.body) if isinstance(search.get("query"), dict)]


def prefetches(request):
    return [prefetch for some in find(request.body, "prefetch") for prefetch in some]


def by_distance(pair, search):
    return pair.vectors.get(search.get("using"), {}).get("distance") in ("Euclid", "Manhattan")


def is_sparse(pair, search):
    return search.get("using") in pair.vectors and "size" not in pair.vectors[search["using"]]


def fields(value, array=""):
    """Yields the objects that have a key, each with its whole path. array is the path of a nested filter."""
    if isinstance(value, list):
        for item in value:
            yield from fields(item, array)
    elif isinstance(value, dict) and isinstance(value.get("nested"), dict):
        yield from fields(value["nested"]["filter"], value["nested"]["key"].removesuffix("[]") + "[].")
    elif isinstance(value, dict):
        if "key" in value:
            yield array + value["key"], value
        yield from fields(list(value.values()), array)


def indexed_fields(pair, request):
    return [(path, field) for path, field in fields(request.body) if path in pair.indexes]


def formula_paths(request):
    return {path for formula in find(request.body, "formula") for path in re.findall(r"'(\w+)'", str([formula]))}


def values_at(points, path):
    """Returns the values at a path, and the elements of those that are arrays. It may return too many."""
    values = [point.get("payload") for point in points]
    for key in re.sub(r"\[\d*]", "", path).split("."):
        values = [value[key] for value in values if isinstance(value, dict) and key in value]
        values = [item for value in values for item in (value if isinstance(value, list) else [value])]
    return values


def fits(value, index_type):
    """Says whether an index of Qdrant holds a value."""
    match index_type:
        case "keyword" | "text":
            return isinstance(value, str)
        case "integer":
            return type(value) is int
        case "float":
            return type(value) in (int, float)
        case "bool":
            return isinstance(value, bool)
        case "datetime":
            return isinstance(value, str) and value[:4].isdigit()
        case "uuid":
            return isinstance(value, str) and len(value) >= 32
    return isinstance(value, dict) and abs(value.get("lon", 999)) <= 180


# Which requests each difference covers


def names_missing_points(pair, request):
    if request.route in READS or request.route in ("PUT points", "POST points/delete"):
        return False
    exists = [(p["id"] if isinstance(p, dict) else p) in ids(pair.points) for p in request.body.get("points", [])]
    return any(exists) and not all(exists)


def has_lenient_path(pair, request):
    return request.body.get("key") == "" or "'a b'" in str(request.body)


def selects_element(pair, request):
    return bool(re.search(r"\[\d+]", str(request.body.get("with_payload"))))


def has_large_bound(pair, request):
    bounds = [bound for r in find(request.body, "range") for bound in r.values()] + find(request.body, "start_from")
    return any(type(bound) is int and abs(bound) >= 2**53 for bound in bounds)


def meets_invalid_location(pair, request):
    paths = [path for path, field in fields(request.body) if any(name.startswith("geo_") for name in field)]
    return any(200 in find(values_at(pair.points, path), "lon") for path in paths + find(request.body, "to"))


def tests_emptiness_of_several(pair, request):
    return any("is_empty" in field and "[]." in field["key"] for _, field in fields(request.body))


def nests_empty_should(pair, request):
    return [] in find(find(request.body, "nested"), "should")


def has_slice(pair, request):
    return bool(find(request.body, "slice"))


def meets_misfit(pair, request):
    by_value = lambda field: find(field, "except") or "range" in field or field in find(request.body, "order_by")
    paths = [path for path, field in indexed_fields(pair, request) if by_value(field) or request.route == "POST facet"]
    paths += formula_paths(request) & pair.indexes.keys()
    return any(not fits(value, pair.indexes[path]["type"]) for path in paths for value in values_at(pair.points, path))


def has_two_bounds_on_a_side(pair, request):
    ranges = find([field for _, field in indexed_fields(pair, request)], "range")
    return any({"lt", "lte"} <= bounds.keys() or {"gt", "gte"} <= bounds.keys() for bounds in ranges)


def uses_multilingual_index(pair, request):
    return any(pair.indexes[path].get("tokenizer") == "multilingual" for path, _ in indexed_fields(pair, request))


def folds_punctuation(pair, request):
    schemas = [pair.indexes[path] for path, _ in indexed_fields(pair, request)]
    folds = any(schema.get("tokenizer") == "whitespace" and schema.get("ascii_folding") for schema in schemas)
    return folds and any(not c.isascii() and not c.isalnum() for c in str(request))


def uses_other_stopwords(pair, request):
    languages = ("arabic", "basque", "chinese", "hebrew", "slovene")
    return any(pair.indexes[path].get("stopwords") in languages for path, _ in indexed_fields(pair, request))


def names_unlicensed_stopwords(pair, request):
    languages = ("azerbaijani", "hinglish", "kazakh", "nepali", "tajik")
    return any(stopwords in languages for stopwords in find(request.body, "stopwords"))


def has_unprepared_phrase(pair, request):
    schemas = [pair.indexes[path] for path, field in indexed_fields(pair, request) if find(field, "phrase")]
    return any(schema["type"] == "text" and not schema.get("phrase_matching") for schema in schemas)


def has_wide_box(pair, request):
    boxes = find([field for _, field in indexed_fields(pair, request)], "geo_bounding_box")
    return any(0 < box["top_left"]["lon"] - box["bottom_right"]["lon"] < 45 for box in boxes)


def nests_indexed_field(pair, request):
    return any(path != field["key"] and pair.indexes[path]["type"] == "uuid" for path, field in indexed_fields(pair, request))


def facets_deleted_value(pair, request):
    return request.route == "POST facet" and 0 in find(pair.theirs.send(request), "count")


def orders_repeated_value(pair, request):
    repeats = lambda values: any(values.count(v) > 1 or isinstance(v, str) for v in values[1:])  # dates have many spellings
    orders = find(request.body, "order_by") if "filter" in request.body or "prefetch" in request.body else []
    return any(repeats(values_at([point], order["key"])) for order in orders for point in pair.points)


def nests_alternatives(pair, request):
    clauses = lambda search: {"should", "min_should"} & search.get("filter", {}).keys()
    return any(clauses(outer) & clauses(inner) for outer in searches(request) for inner in prefetches(Request("", outer)))


def has_threshold_for_examples(pair, request):
    return any("score_threshold" in s and by_distance(pair, s) and "nearest" not in s["query"] for s in searches(request))


def fuses_distances(pair, request):
    fusions = [s for s in searches(request) if "dbsf" in s["query"] or s["query"].get("fusion") == "dbsf"]
    return any("nearest" in p["query"] and by_distance(pair, p) for s in fusions for p in s["prefetch"])


def prefetches_mmr(pair, request):
    return any("mmr" in prefetch["query"] for prefetch in prefetches(request))


def diversifies_bytes(pair, request):
    settings = [pair.vectors.get(search["using"], {}) for search in searches(request) if "mmr" in search["query"]]
    return any(s.get("datatype") == "uint8" and s["distance"] == "Cosine" for s in settings)


def reranks_by_text(pair, request):
    return any("text" in search["query"] and "prefetch" in search for search in searches(request))


def meets_null_in_formula(pair, request):
    return any(None in values_at(pair.points, path) for path in formula_paths(request))


def meets_sparse_zero(pair, request):
    alone = lambda s: Request("POST points/query", {"query": s["query"], "using": s["using"], "limit": ALL})
    nearest = [alone(s) for s in searches(request) if is_sparse(pair, s) and "nearest" in s["query"]]
    return any(0 in find(pair.ours.send(search), "score") for search in nearest)


def has_global_idf(pair, request):
    return "global" in find(request.body, "idf") and (len(pair.history) > 1 or [] in find(pair.points, "indices"))


def meets_restored_sparse_vector(pair, request):
    def states(point_id, name):  # v: has the vector, -: lacks it, blank: does not exist
        versions = [next((p for p in points if p["id"] == point_id), None) for points in pair.history]
        return "".join(" " if p is None else "v" if name in p.get("vector", {}) else "-" for p in versions)

    names = {search["using"] for search in searches(request) if is_sparse(pair, search)}
    return any(re.search("v-+v[^ ]*$", states(point["id"], name)) for name in names for point in pair.points)


# Examples

EXAMPLE_CONFIG = {"vectors": {"": {"size": 1, "distance": "Euclid"}}, "sparse_vectors": {"idf": {"modifier": "idf"}}}
UUID = str(uuid.UUID(int=10))


def points(*values):
    """Writes point i with the vector [i], the sparse vector {i: 1}, and the i-th value in the field a."""
    point = lambda i, value: {"id": i, "vector": {"": [i], "idf": sparse(i)}, "payload": {"a": value}}
    return Request("PUT points", {"points": [point(i, value) for i, value in enumerate(values)]})


def sparse(index, value=1):
    return {"indices": [index], "values": [value]}


def index(index_type, key="a", **params):
    return Request("PUT index", {"field_name": key, "field_schema": {"type": index_type} | params})


def count(condition):
    return Request("POST points/count", {"filter": {"must": [condition]}})


def scroll(**body):
    return Request("POST points/scroll", body)


def query(query, **body):
    return Request("POST points/query", {"query": query} | body)


def nearest(**body):
    return {"query": {"nearest": [0]}, "using": ""} | body


def either(point_id):
    return {"should": [{"has_id": [point_id]}]}


DELETE_0 = Request("POST points/delete", {"points": [0]})
WIDE_BOX = {"top_left": {"lon": 20, "lat": 52.5}, "bottom_right": {"lon": 13.4, "lat": -60}}
MMR = {"nearest": [0], "mmr": {"diversity": 0.5, "candidates_limit": 3}}

DIFFERENCES = [
    Difference("Writes to missing points", names_missing_points, [
        points(1), Request("POST points/payload/clear", {"points": [0, 9]}),
    ]),
    Difference("Paths without quotes", has_lenient_path, [
        scroll(with_payload=["a b"]),
    ]),
    Difference("Elements in `with_payload`", selects_element, [
        points([1, 2]), scroll(with_payload=["a[0]"]),
    ]),
    Difference("Large integers as bounds", has_large_bound, [
        points(2**53), count({"key": "a", "range": {"gte": 2**53 + 1}}),
    ]),
    Difference("Locations out of range", meets_invalid_location, [
        points({"lon": 200, "lat": 0}), count({"key": "a", "geo_radius": {"center": {"lon": -160, "lat": 0}, "radius": 1}}),
    ]),
    Difference("`is_empty` beside `key`", tests_emptiness_of_several, [
        points([{"b": []}, {"b": 1}]), count({"key": "a[].b", "is_empty": True}),
    ]),
    Difference("Empty `should` inside `nested`", nests_empty_should, [
        points([{"b": 1}]), count({"nested": {"key": "a", "filter": {"should": []}}}),
    ]),
    Difference("`slice`", has_slice, [
        points(*range(9)), scroll(filter={"must": [{"slice": {"total": 3, "index": 0}}]}),
    ]),
    Difference("Values of another type", meets_misfit, [
        points(2.5), index("integer"), count({"key": "a", "range": {"gte": 2}}),
    ]),
    Difference("Two bounds on one side", has_two_bounds_on_a_side, [
        points(2), index("integer"), count({"key": "a", "range": {"lt": 3, "lte": 1}}),
    ]),
    Difference("The tokenizer `multilingual`", uses_multilingual_index, [
        points("room 102"), index("text", tokenizer="multilingual"), count({"key": "a", "match": {"text": "102"}}),
    ]),
    Difference("Chinese, Japanese, Korean and Thai", uses_multilingual_index, [
        points("환불을 받습니다"), index("text", tokenizer="multilingual"), count({"key": "a", "match": {"text": "환불"}}),
    ]),
    Difference("Folding of punctuation", folds_punctuation, [
        points("it's"), index("text", tokenizer="whitespace", ascii_folding=True), count({"key": "a", "match": {"text": "it’s"}}),
    ]),
    Difference("Other stop words", uses_other_stopwords, [
        points("ampak"), index("text", stopwords="slovene"), count({"key": "a", "match": {"text": "ampak"}}),
    ]),
    Difference("Languages without stop words", names_unlicensed_stopwords, [index("text", stopwords="kazakh")]),
    Difference("Phrases without `phrase_matching`", has_unprepared_phrase, [
        points("red fox"), index("text"), count({"key": "a", "match": {"phrase": "red fox"}}),
    ]),
    Difference("Boxes around nearly the whole world", has_wide_box, [
        points({"lon": -10, "lat": 0}), index("geo"), count({"key": "a", "geo_bounding_box": WIDE_BOX}),
    ]),
    Difference("Indexes inside `nested`", nests_indexed_field, [
        points([{"b": UUID}]), index("uuid", "a[].b"),
        count({"nested": {"key": "a", "filter": {"must": [{"key": "b", "match": {"value": UUID.upper()}}]}}}),
    ]),
    Difference("Facets of deleted values", facets_deleted_value, [
        index("keyword"), points("x", "y"), DELETE_0, Request("POST facet", {"key": "a"}),
    ]),
    Difference("`order_by` with repeated values", orders_repeated_value, [
        points([1, 1], 2, *range(3, 60)), index("integer"),
        scroll(order_by={"key": "a"}, limit=2, filter={"must": [{"has_id": [0, 1]}]}),
    ]),
    Difference("`should` in a query and its prefetch", nests_alternatives, [
        points(0, 1), query({"fusion": "rrf"}, filter=either(0), prefetch=[nearest(filter=either(1))]),
    ]),
    Difference("`score_threshold` with examples", has_threshold_for_examples, [
        points(0, 1),
        query({"recommend": {"positive": [[0]], "negative": [], "strategy": "best_score"}}, using="", score_threshold=0.1),
    ]),
    Difference("`dbsf` of distances", fuses_distances, [
        points(0, 1), query({"fusion": "dbsf"}, prefetch=[nearest()]),
    ]),
    Difference("`mmr` in a prefetch", prefetches_mmr, [
        points(0, 1, 2), query({"fusion": "rrf"}, prefetch=[nearest(query=MMR, limit=1)]),
    ]),
    Difference("`mmr` with `uint8` and Cosine", diversifies_bytes, [
        Request("PUT vectors/bytes", {"dense": {"size": 2, "distance": "Cosine", "datatype": "uint8"}}),
        Request("PUT points", {"points": [{"id": 0, "vector": {"bytes": [1, 0]}}, {"id": 1, "vector": {"bytes": [9, 9]}}]}),
        query(MMR | {"nearest": [1, 0]}, using="bytes"),
    ]),
    Difference("Text queries after a prefetch", reranks_by_text, [
        points("red"), index("text", scoring=True), query({"text": {"query": "red"}}, using="a", prefetch=[nearest()]),
    ]),
    Difference("Null in a formula", meets_null_in_formula, [
        points(None), Request("POST points/query", {"query": {"formula": "a", "defaults": {"a": 1}}, "prefetch": [nearest()]}),
    ]),
    Difference("Sparse scores of 0", meets_sparse_zero, [
        points(0), query({"nearest": sparse(0, 0)}, using="idf"),
    ]),
    Difference("IDF after deletions", has_global_idf, [
        points(0, 1, 2), DELETE_0, query({"nearest": sparse(1)}, using="idf", params={"idf": "global"}),
    ]),
    Difference("Sparse vectors that return", meets_restored_sparse_vector, [
        points(0), Request("POST points/vectors/delete", {"points": [0], "vector": ["idf"]}),
        Request("PUT points/vectors", {"points": [{"id": 0, "vector": {"idf": sparse(5)}}]}),
        query({"nearest": sparse(0)}, using="idf"),
    ]),
]
