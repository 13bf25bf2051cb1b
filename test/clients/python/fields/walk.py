"""Sends the probes, and draws a verdict on each field from what the server does."""

import collections
import enum
import json
import re

from . import marks, probes, scenes, schema
from .protocols import Grpc, NoRoute, Refusal, Rest
from .schema import ROUTES, Field


class Verdict(enum.Enum):
    """What a field does, from the strongest to the weakest."""

    WORKS = "changes the response, the points or the settings"
    VALIDATED = "is refused if its value is invalid"
    HINT = "is named in the warnings of the collection's info"
    REQUEST_HINT = "changes nothing, and is named in every collection's info"
    REFUSED = "is refused with a message that names it"


def names(text, *words):
    """Reports whether a text has one of the words as a whole word."""
    return any(re.search(rf"(?<!\w){re.escape(str(word))}(?!\w)", text) for word in words)


def filled(value, values):
    """Replaces each string "{name}" in JSON with values[name]."""
    if isinstance(value, dict):
        return {key: filled(member, values) for key, member in value.items()}
    return values[value[1:-1]] if isinstance(value, str) and value.startswith("{") else value


class Walk:
    """The verdicts on a single server and a cluster of one node. After run, the attributes have the results."""

    def __init__(self, server, cluster):
        self.verdicts = collections.defaultdict(set)  # by field: pairs of a verdict and the route that showed it
        self.enclosing = collections.defaultdict(set)  # the same, for the verdicts on the fields inside a field
        self.refused_values = collections.defaultdict(set)  # by field
        self.reasons = {}  # of request hints, by their names in the info
        self.missing = {Rest.name: set(), Grpc.name: set()}  # routes, by protocol
        self.problems = []
        self._protocols = {False: (Rest(server), Grpc(server)), True: (Rest(cluster), Grpc(cluster))}
        self._tried_choices = set()
        self._request_hints = []

    def close(self):
        for protocol in (*self._protocols[False], *self._protocols[True]):
            protocol.close()

    def run(self):
        for scene in dict.fromkeys([probes.OTHER, *(probe.scene for probe in probes.PROBES)]):
            scene.build(self._protocols[scene.in_cluster][0])
        rest = self._protocols[False][0]
        self._request_hints = rest.must("get_collection", collection_name=probes.READ.name)["request_hints"]
        probed = set()
        for probe in probes.PROBES:
            self._run_probe(probe, first=probe.route not in probed)
            probed.add(probe.route)
        for route in ROUTES.keys() - probed:
            try:
                rest.send(route, **{name: "none" for name in re.findall(r"{(\w+)}", ROUTES[route].path)})
            except NoRoute:
                self.missing[Rest.name].add(route)
        self.problems += [f"{field}: no probe gives it a verdict" for field in self.fields() if not self.verdict(field)]

    def fields(self):
        """Returns the parameters and fields of the routes that the server has."""
        routes = [route for route in ROUTES.values() if route.name not in self.missing[Rest.name]]
        return schema.reachable(routes, lambda field: self.verdict(field) is Verdict.REFUSED)

    def verdict(self, field):
        """Returns the strongest verdict on a field, or None."""
        found = {verdict for verdict, _ in self.verdicts[field] | self.enclosing[field]}
        return next((verdict for verdict in Verdict if verdict in found), None)

    def _run_probe(self, probe, first):
        """Runs a probe over both protocols, which must agree."""
        common = {name: mark for name, mark in probes.PARAMETERS.items() if name in ROUTES[probe.route].parameters}
        request = {"body": probe.body, "query": {**probe.query, **(common if first else marks.resolve(common))}}
        variations = list(self._variations(probe, request))
        rest, grpc = self._protocols[probe.scene.in_cluster]
        over_rest = self._judge_all(probe, rest, request, variations)
        try:
            both = grpc.offers(probe.route) and not probe.rest_only
            over_grpc = self._judge_all(probe, grpc, request, variations) if both else over_rest
        except NoRoute:
            self.missing[Grpc.name].add(probe.route)
            over_grpc = over_rest
        for variation, verdict, other in zip(variations, over_rest, over_grpc):
            if isinstance(verdict, Verdict) and verdict is other:
                self._record(probe.route, variation, verdict)
            else:
                self.problems.append(f"{probe.route} {variation}: REST: {verdict}; gRPC: {other}")

    def _variations(self, probe, request):
        """Yields the variations of a request. The first mark on a setting with an enum also tries its other values."""
        for place, mark in marks.find(request):
            for value in mark.others:
                variation = Variation(probe.route, request, place, mark, value)
                yield variation
                if probe.scene.has_settings and variation.field not in self._tried_choices:
                    self._tried_choices.add(variation.field)
                    yield from variation.other_choices()

    def _judge_all(self, probe, protocol, request, variations):
        plain = self._outcome(probe, protocol, marks.resolve(request))
        if isinstance(plain, Refusal) and not probe.scene.in_cluster:
            return [f"the request is refused without the variation: {plain.message}"] * len(variations)
        if plain != self._outcome(probe, protocol, marks.resolve(request)):
            return [f"the same request has two outcomes, such as {plain}"] * len(variations)
        return [self._judge(v, probe.scene, plain, self._outcome(probe, protocol, v.request)) for v in variations]

    def _outcome(self, probe, protocol, request):
        """Sends a request. Returns a Refusal, or what the scene observes."""
        rest = self._protocols[probe.scene.in_cluster][0]
        values = probe.scene.prepare(rest)
        body = values.pop("body", None) or filled(request["body"], values)
        result = protocol.send(probe.route, body, request["query"], **values)
        if isinstance(result, Refusal) and not probe.scene.observes_errors:
            return result
        return probe.scene.observe(rest, protocol, scenes.without(result, "operation_id", "version"))

    def _judge(self, variation, scene, plain, varied):
        """Returns a Verdict, or else a text that says why there is none."""
        if isinstance(variation.mark, marks.RequestHint):
            if varied != plain:
                return f"is said to change nothing, but gives {varied}"
            named = variation.mark.name in self._request_hints
            return Verdict.REQUEST_HINT if named else "is missing from request_hints of the info"
        if isinstance(varied, Refusal):
            if scene.in_cluster and isinstance(variation.mark, marks.Invalid) and varied != plain:
                return Verdict.VALIDATED
            if varied == plain or not variation.is_named_in(varied.message):
                return f"is refused without being named: {varied.message}"
            return Verdict.VALIDATED if isinstance(variation.mark, marks.Invalid) else Verdict.REFUSED
        if isinstance(variation.mark, marks.Invalid):
            return "is accepted although it is invalid"
        if scene.has_settings:
            return self._judge_setting(variation, plain, varied)
        return Verdict.WORKS if varied != plain else "is ignored silently"

    def _judge_setting(self, variation, plain, varied):
        if variation.is_choice:
            is_default = variation.scalar == "auto" and varied == plain  # the info omits it
            return (
                Verdict.WORKS
                if is_default or names(json.dumps(varied), variation.scalar)
                else "is not repeated in the info"
            )
        hints = [" ".join(re.findall(r"no effect[^\n]*", info["warnings"])) for info in (plain, varied)]
        if names(hints[1], variation.field.name) and hints[0] != hints[1]:
            return Verdict.HINT
        return Verdict.WORKS if varied != plain else "is ignored silently"

    def _record(self, route, variation, verdict):
        if verdict is Verdict.REFUSED and variation.is_one_of_several:
            self.refused_values[variation.field].add(variation.scalar)
        if variation.is_choice:
            return
        if verdict is Verdict.REFUSED and variation.model:
            self.verdicts[schema.required(variation.model)[0]].add((verdict, route))
            return
        if verdict is Verdict.REQUEST_HINT:
            self.reasons[variation.mark.name] = variation.mark.reason
        for field in variation.targets():
            self.verdicts[field].add((verdict, route))
        for field in variation.enclosing():
            self.enclosing[field].add((verdict, route))


class Variation:
    """A request in which one mark has another value than its first."""

    def __init__(self, route, request, place, mark, value, is_choice=False):
        self.route, self.marked, self.place, self.mark, self.value = route, request, place, mark, value
        self.is_choice = is_choice  # a further value of an enum, which need only be repeated or refused
        self.request = marks.resolve(request, place, value)
        if place[0] == "query":
            self.path, self.model = [Field(route, place[1])], None
        else:
            body = filled(self.request["body"], collections.defaultdict(lambda: 1, url="url"))
            self.path, self.model = schema.locate(ROUTES[route], body, place[1:])
        self.field = self.path[-1] if self.path else None  # None if the mark is on the whole body
        self.scalar = value[0] if isinstance(value, list) and len(value) == 1 else value
        self.is_one_of_several = bool(self.field) and self.scalar in schema.choices(self.field)

    def __str__(self):
        return f"{'.'.join(map(str, self.place[1:]))} = {json.dumps(self.value)[:80]}"

    def other_choices(self):
        for choice in schema.choices(self.field) if self.is_one_of_several else ():
            value = [choice] if isinstance(self.value, list) else choice
            if value not in (self.mark.first, *self.mark.others):
                yield Variation(self.route, self.marked, self.place, self.mark, value, is_choice=True)

    def is_named_in(self, message):
        words = (
            [field.name for field in schema.required(self.model)[:1]] if self.model else [self.field.name, self.scalar]
        )
        return names(message, *words)

    def targets(self):
        """Returns the varied field. If the value is a model with a single required field, that field counts too."""
        inner = schema.required(self.model) if self.model else []
        return self.path[-1:] + (inner if len(inner) == 1 else [])

    def enclosing(self):
        """Returns the fields around the varied one, and the tags of their models, which cannot be varied."""
        owners = [getattr(schema.models, field.owner) for field in self.path if field.owner not in ROUTES]
        return self.path[:-1] + [tag for model in owners for tag in schema.tags(model)]
