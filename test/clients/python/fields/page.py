"""Writes the verdicts of a walk as Markdown."""

import collections
import importlib.metadata
import textwrap

from .protocols import Grpc, Rest
from .schema import ROUTES
from .walk import Verdict

WIDTH = 100

INTRODUCTION = """\
# Qdrant's request fields

This page is for engineers who want to know what vectord does with a field of [Qdrant's API](qdrant.md). A test writes
it; to update it, run `make qdrant-fields`.

The test finds all {count} request fields and query parameters that `qdrant-client` {version} can send to vectord's
routes. It sends requests with and without each one, over REST and, where the client can, over gRPC. Both must agree.
The names come from the client's `models`.

**A field works unless this page lists it.** That holds for {works} fields: each one changed a response or the stored
points, or it is a setting that the collection's info repeats without calling it a hint."""


def code(words):
    return ", ".join(f"`{word}`" for word in sorted(words))


def table(head, rows):
    lines = [head, ["---"] * len(head), *sorted(rows)]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def owner(field):
    return "query parameter" if field.owner in ROUTES else f"`{field.owner}`"


def by_owner(fields, label=lambda field: f"`{field.name}`"):
    """Returns a table of fields, with one row for all owners that have the same ones."""
    labels, owners = collections.defaultdict(set), collections.defaultdict(list)
    for field in fields:
        labels[owner(field)].add(label(field))
    for name, found in sorted(labels.items()):
        owners[", ".join(sorted(found))].append(name)
    return table(["Of", "Fields"], [[", ".join(names), found] for found, names in owners.items()])


def render(walk):
    fields = walk.fields()

    def having(verdict):
        return [field for field in fields if any(found is verdict for found, _ in walk.verdicts[field])]

    def label(verdict):
        """Returns a function that names a field, and the routes where it has the verdict if there are others."""

        def of(field):
            alike = [other for other in fields if other.name == field.name and owner(other) == owner(field)]
            found = {pair for other in alike for pair in walk.verdicts[other]}
            routes = {route for one, route in found if one is verdict}
            return f"`{field.name}`" + ("" if routes == {route for _, route in found} else f" (in {code(routes)})")

        return of

    def routes(protocol):
        return code(f"{ROUTES[name].method} {ROUTES[name].path}" for name in walk.missing[protocol.name])

    reasons = collections.defaultdict(set)
    for name, reason in walk.reasons.items():
        reasons[reason].add(name)
    refused = [field for field in having(Verdict.REFUSED) if field not in walk.refused_values]
    listed = {field for verdict in Verdict if verdict is not Verdict.WORKS for field in having(verdict)}
    version = importlib.metadata.version("qdrant-client")
    blocks = [
        *INTRODUCTION.format(count=len(fields), version=version, works=len(fields) - len(listed)).split("\n\n"),
        "## Refused",
        "The request fails with an error that names the field. The fields inside it are not counted above.",
        by_owner(refused, label(Verdict.REFUSED)),
        "These values are refused:",
        table(["Field", "Values"], [[f"`{field}`", code(values)] for field, values in walk.refused_values.items()]),
        "## Hints in settings",
        "These settings are stored but have no effect. `warnings` in the collection's info names each one that you set "
        "to an unusual value. In strict mode, some parameters of indexes decide which filters are accepted, and "
        "`payload_m` takes the place of an `m` of 0.",
        by_owner(having(Verdict.HINT), label(Verdict.HINT)),
        "## Hints in requests",
        "These fields cannot change a result. `request_hints` in the info of every collection names them.",
        table(["Fields", "Reason"], [[code(found), reason] for reason, found in reasons.items()]),
        "## Only validated by this test",
        "These fields take effect in a cluster, under load or with other data. This test shows only that the server reads "
        "them: it refuses an invalid value.",
        by_owner(having(Verdict.VALIDATED), label(Verdict.VALIDATED)),
        "## Missing routes",
        "These get 404 or 405:",
        "\n".join(sorted(f"- `{ROUTES[name].method} {ROUTES[name].path}`" for name in walk.missing[Rest.name])),
    ]
    if walk.missing[Grpc.name]:
        blocks.append(f"These exist only over REST: {routes(Grpc)}.")
    wrapped = [b if b.startswith(("|", "- ")) else textwrap.fill(b, WIDTH, break_on_hyphens=False) for b in blocks]
    return "\n\n".join(wrapped) + "\n"
