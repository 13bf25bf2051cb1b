"""Marks on the values of a request that the walk varies, one at a time."""

import typing

ABSENT = object()


class Vary:
    """The request has the first value. Each of the others must change the outcome, or be refused by name."""

    def __init__(self, first, *others):
        self.first, self.others = first, others


class Add(Vary):
    """Like Vary, for a field that the request lacks at first."""

    def __init__(self, *others):
        super().__init__(ABSENT, *others)


class Invalid(Vary):
    """The value must be refused by name. This is for fields whose effect one healthy server cannot show."""

    def __init__(self, invalid, first=ABSENT):
        super().__init__(first, invalid)


class RequestHint(Vary):
    """The value must change nothing, for the given reason, and every collection's info must list the name."""

    def __init__(self, name, reason, other, first=ABSENT):
        super().__init__(first, other)
        self.name, self.reason = name, reason


class Probe(typing.NamedTuple):
    """A request with marks."""

    route: str
    scene: object
    body: dict | None = None
    query: dict = {}
    rest_only: bool = False  # gRPC cannot express it


def find(value, path=()):
    """Yields the marks in a value, each with its path."""
    if isinstance(value, Vary):
        yield path, value
        yield from find(value.first, path)
    elif isinstance(value, (dict, list)):
        for key, member in value.items() if isinstance(value, dict) else enumerate(value):
            yield from find(member, (*path, key))


def resolve(value, place=None, other=None, path=()):
    """Replaces the mark at place with other, and all other marks with their first values."""
    if isinstance(value, Vary):
        return other if path == place else resolve(value.first, place, other, path)
    if isinstance(value, list):
        return [resolve(element, place, other, (*path, i)) for i, element in enumerate(value)]
    if isinstance(value, dict):
        members = {key: resolve(member, place, other, (*path, key)) for key, member in value.items()}
        return {key: member for key, member in members.items() if member is not ABSENT}
    return value
