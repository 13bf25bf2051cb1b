"""Decides whether two answers to a request agree.

Correct engines round scores differently and order ties differently. So a ranking agrees if its scores
are those of Qdrant's ranking, place by place, and if each of its hits has that score in Qdrant's ranking
of all points. If a tie decides which points a prefetch passes on, many answers are correct, and the
request is not compared.
"""

import itertools
import json
import math

from .engines import ALL, Edge, Refused, Request, Vectord

TOLERANCE = 1e-4  # of a score or a component; relative above 1
TOLERANCE_FLOAT16 = 5e-3
EVERYTHING = Request("POST points/scroll", {"limit": ALL, "with_vector": True})


class Mismatch(AssertionError):
    pass


class Pair:
    """The same collection in both engines."""

    def __init__(self, url, config):
        self.theirs = Edge(config)  # first, so that its failure leaves no collection on the server
        self.ours = Vectord(url, config)
        self.vectors = config["vectors"] | config.get("sparse_vectors", {})  # their settings by name
        self.indexes = {}  # their settings by key
        self.points = []
        self.history = []  # the points after each write that changed them
        self._tolerance = TOLERANCE

    def close(self):
        self.ours.close()
        self.theirs.close()

    def check(self, request):
        """Sends a request to both engines, and returns "agreed", "refused" or "tied", or raises Mismatch."""
        rounded = any(self.vectors.get(name, {}).get("datatype") == "float16" for name in find(request.body, "using"))
        self._tolerance = TOLERANCE_FLOAT16 if rounded else TOLERANCE
        if self._depends_on_ties(request):
            return "tied"
        ours, theirs = self.ours.send(request), self.theirs.send(request)
        refused = isinstance(ours, Refused)
        expect(refused == isinstance(theirs, Refused), "only one engine refuses", ours, theirs)
        if request.route not in READS:
            self._check_write(request, refused)
        elif not refused:
            READS[request.route](self, request, ours, theirs)
        return "refused" if refused else "agreed"

    def _check_write(self, request, refused):
        if not refused:
            self._note_schema(request)
        self._check_points(EVERYTHING, self.ours.send(EVERYTHING), everything := self.theirs.send(EVERYTHING))
        if everything["points"] != self.points:
            self.points = everything["points"]
            self.history.append(self.points)

    def _note_schema(self, request):
        match request.route.split("/"):
            case ["PUT index"]:
                self.indexes[request.body["field_name"]] = request.body["field_schema"]
            case ["DELETE index", key]:
                del self.indexes[key]
            case ["PUT vectors", name]:
                self.vectors[name] = request.body["dense"]

    def _check_count(self, request, ours, theirs):
        if ours != theirs:  # the points say more than their number
            scroll = Request("POST points/scroll", request.body | {"limit": ALL})
            self._check_points(scroll, self.ours.send(scroll), self.theirs.send(scroll))
        expect(ours == theirs, "the counts differ", ours, theirs)

    def _check_facet(self, request, ours, theirs):
        expect(same_json(ours, theirs), "the facets differ", ours, theirs)

    def _check_retrieved(self, request, ours, theirs):
        self._check_records(ours, theirs)

    def _check_points(self, request, ours, theirs):
        if "order_by" in request.body:
            self._check_ranking(request, ours, theirs)
        else:
            self._check_records(ours["points"], theirs["points"])
        expect(ours["next_page_offset"] == theirs["next_page_offset"], "the next pages differ", ours, theirs)

    def _check_records(self, ours, theirs):
        only = lambda these, others: [p for p in these if p["id"] not in ids(others)]
        expect(set(ids(ours)) == set(ids(theirs)), "only one engine has these points", only(ours, theirs), only(theirs, ours))
        expect(ids(ours) == ids(theirs), "the order differs", ids(ours), ids(theirs))
        for a, b in zip(ours, theirs):
            self._check_record(a, b)

    def _check_record(self, ours, theirs):
        a, b = ours.get("payload") or {}, theirs.get("payload", {})
        expect(same_json(a, b), f"the payloads of {ours['id']} differ", unlike(a, b), unlike(b, a))
        a, b = ours.get("vector") or {}, theirs.get("vector", {})
        a = a if isinstance(a, dict) else {"": a}
        expect(a.keys() == b.keys(), f"the vectors of {ours['id']} differ", a, b)
        for name in a:
            tolerance = TOLERANCE_FLOAT16 if self.vectors[name].get("datatype") == "float16" else TOLERANCE
            expect(close(a[name], b[name], tolerance), f"the vectors {name!r} of {ours['id']} differ", a[name], b[name])

    def _check_ranking(self, request, ours, theirs):
        ours, theirs, query = ours["points"], theirs["points"], request.body.get("query", {})
        if "mmr" in query or not (query or "order_by" in request.body):
            expect(ids(ours) == ids(theirs), "the order differs", ranks(ours), ranks(theirs))
        threshold = request.body.get("score_threshold")
        if threshold is not None:  # rounding decides about hits that are very near to it
            clear = lambda hits: [h for h in hits if not self._close(h["score"], threshold)]
            if any(h["score"] != threshold and self._close(h["score"], threshold) for h in ours + theirs):
                ours, theirs = clear(ours), clear(theirs)
        expect(len(ours) == len(theirs), "the numbers of hits differ", ranks(ours), ranks(theirs))
        if "sample" not in query:
            expect(all(map(self._same_rank, ours, theirs)), "the scores differ", ranks(ours), ranks(theirs))
        unused = self._all_hits(request)
        for hit in ours:
            twin = next((h for h in unused if h["id"] == hit["id"] and ("sample" in query or self._same_rank(h, hit))), None)
            expect(twin, f"the hit {hit['id']} has another score, or is repeated", ranks(ours), ranks(unused))
            unused.remove(twin)
            self._check_record(hit, twin)

    def _check_groups(self, request, ours, theirs):
        summary = lambda answer: [[group["id"], ranks(group["hits"])] for group in answer["groups"]]
        best = lambda answer: [group["hits"][0]["score"] for group in answer["groups"]]
        expect(self._close(best(ours), best(theirs)), "the groups differ", summary(ours), summary(theirs))
        every = self.theirs.send(Request(request.route, request.body | {"limit": ALL}))
        unused = {group["id"]: group["hits"] for group in every["groups"]}
        for group in ours["groups"]:
            hits, twins = group["hits"], unused.pop(group["id"], [])
            same = ids(hits) == ids(twins) and all(map(self._same_rank, hits, twins))
            expect(same, "the groups differ", summary(ours), summary(every))

    def _all_hits(self, request):
        body = {name: value for name, value in request.body.items() if name != "offset"}
        answer = self.theirs.send(Request(request.route, body | {"limit": ALL}))
        return [] if isinstance(answer, Refused) else answer["points"]

    def _depends_on_ties(self, request):
        if request.route == "POST points/query/groups":
            return self._ties(request.body | {"limit": ALL}, anywhere=True)
        return request.route == "POST points/query" and self._inputs_tie(request.body)

    def _inputs_tie(self, search):
        query = search.get("query", {})
        if "mmr" in query:
            candidates = search | {"query": {"nearest": query["nearest"]}, "limit": query["mmr"]["candidates_limit"]}
            if self._ties(candidates, anywhere=True) or self._diverse_picks_tie(search):
                return True
        by_rank = "rrf" in query or query.get("fusion") == "rrf"
        for prefetch in search.get("prefetch", []):
            prefetch = prefetch | {"filter": {"must": [search.get("filter", {}), prefetch.get("filter", {})]}}
            if self._inputs_tie(prefetch) or self._ties(prefetch, anywhere=by_rank):
                return True
        return False

    def _diverse_picks_tie(self, search):
        """Says whether the two best candidates of any step of mmr are worth the same."""
        using, diversity = search["using"], search["query"]["mmr"]["diversity"]
        picks = self._all_hits(Request("POST points/query", search | {"with_vector": True}))
        to_query = {hit["id"]: self._similarity(using, hit) for hit in picks}
        likeness = {hit["id"]: self._similarities(using, hit["vector"][using]) for hit in picks}
        for step in range(1, min(len(picks) - 1, search.get("offset", 0) + search.get("limit", 10))):
            seen = lambda point_id: max(likeness[point_id][earlier] for earlier in ids(picks[:step]))
            worth = sorted((1 - diversity) * to_query[i] - diversity * seen(i) for i in ids(picks[step:]))
            if self._close(worth[-1], worth[-2]):
                return True
        return False

    def _similarities(self, using, vector):
        hits = self._all_hits(Request("POST points/query", {"query": {"nearest": vector}, "using": using}))
        return {hit["id"]: self._similarity(using, hit) for hit in hits}

    def _similarity(self, using, hit):
        return {"Euclid": -hit["score"] ** 2, "Manhattan": -hit["score"]}.get(self.vectors[using]["distance"], hit["score"])

    def _ties(self, search, anywhere):
        """Says whether the last hit of a search ties with the next one, or any hit with another."""
        limit = search.get("limit", 10)
        hits = self._all_hits(Request("POST points/query", search))[0 if anywhere else limit - 1 : limit + 1]
        return any(self._same_rank(a, b) for a, b in itertools.pairwise(hits))

    def _same_rank(self, a, b):
        if "order_value" in a or "order_value" in b:
            return a.get("order_value") == b.get("order_value")
        return self._close(a["score"], b["score"])

    def _close(self, a, b):
        return close(a, b, self._tolerance)


READS = {
    "POST points": Pair._check_retrieved,
    "POST points/scroll": Pair._check_points,
    "POST points/count": Pair._check_count,
    "POST points/query": Pair._check_ranking,
    "POST points/query/groups": Pair._check_groups,
    "POST facet": Pair._check_facet,
}


def expect(holds, problem, ours, theirs):
    if not holds:
        raise Mismatch(f"{problem}\n  vectord: {ours}\n  Qdrant:  {theirs}")


def close(a, b, tolerance):
    """Compares numbers, or lists or objects of them."""
    if isinstance(a, dict):
        return a.keys() == b.keys() and all(close(a[key], b[key], tolerance) for key in a)
    if isinstance(a, list):
        return len(a) == len(b) and all(close(x, y, tolerance) for x, y in zip(a, b))
    return math.isclose(a, b, rel_tol=tolerance, abs_tol=tolerance)


def same_json(a, b):
    """Unlike ==, it tells 1 from 1.0 and from True."""
    return json.dumps(a, sort_keys=True) == json.dumps(b, sort_keys=True)


def unlike(payload, other):
    return {key: value for key, value in payload.items() if key not in other or not same_json(value, other[key])}


def ids(points):
    return [point["id"] for point in points]


def ranks(hits):
    return [(hit["id"], hit.get("order_value", hit.get("score"))) for hit in hits]


def objects(value):
    """Yields all objects in a JSON value."""
    if isinstance(value, dict):
        yield value
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from objects(item)


def find(value, name):
    """Returns the values of all fields with a name, at any depth."""
    return [o[name] for o in objects(value) if name in o]
