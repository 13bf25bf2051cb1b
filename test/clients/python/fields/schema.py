"""The routes and request fields of qdrant-client."""

import enum
import functools
import inspect
import re
import typing

import pydantic
from qdrant_client.http import models
from qdrant_client.http.api_client import SyncApis


class Field(typing.NamedTuple):
    """A field of a model, or a query parameter of a route."""

    owner: str
    name: str

    def __str__(self):
        return f"{self.owner}.{self.name}"


class Route(typing.NamedTuple):
    name: str
    method: str
    path: str
    parameters: list[str]
    body: pydantic.TypeAdapter | None
    models: list[type]  # that the body can be


def classes(annotation, base):
    """Returns the subclasses of base that a type mentions, also in unions, lists and dictionaries."""
    if inspect.isclass(annotation) and issubclass(annotation, base):
        return [annotation]
    return [found for argument in typing.get_args(annotation) for found in classes(argument, base)]


def _routes():
    for api in vars(SyncApis("http://unused")).values():
        for name, builder in inspect.getmembers(api, inspect.ismethod):
            if not name.startswith("_build_for_"):
                continue
            source = inspect.getsource(builder)
            hints = typing.get_type_hints(builder, {**vars(models), "m": models}).values()
            body = next((hint for hint in hints if classes(hint, pydantic.BaseModel)), None)
            yield Route(
                name=name.removeprefix("_build_for_"),
                method=re.search(r'method="(\w+)"', source)[1],
                path=re.search(r'url="(.*?)"', source)[1],
                parameters=re.findall(r'query_params\["(\w+)"\]', source),
                body=body and pydantic.TypeAdapter(body),
                models=classes(body, pydantic.BaseModel),
            )


ROUTES = {route.name: route for route in _routes()}


@functools.cache
def members(model):
    """Returns the fields of a model by their names in JSON."""
    return {info.alias or name: info for name, info in model.model_fields.items()}


def annotation(field):
    return None if field.owner in ROUTES else members(getattr(models, field.owner))[field.name].annotation


def choices(field):
    """Returns the values of the enums that a field takes."""
    return [value.value for kind in classes(annotation(field), enum.Enum) for value in kind]


def required(model):
    return [Field(model.__name__, name) for name, info in members(model).items() if info.is_required()]


def tags(model):
    """Returns the required fields that have only one value, such as the type of an index."""
    return [field for field in required(model) if inspect.isclass(annotation(field)) and len(choices(field)) == 1]


def locate(route, body, path):
    """Returns the fields that lead to a place in a body, and the model of the value there, if it has one."""
    fields, value = [], route.body.validate_python(body)
    for key in path:
        if isinstance(value, pydantic.BaseModel):
            fields.append(Field(type(value).__name__, key))
            value = _as_model(getattr(value, key if hasattr(value, key) else key + "_"), fields[-1])
        else:
            value = value[key]
    return fields, type(value) if isinstance(value, pydantic.BaseModel) else None


def _as_model(value, field):
    """Parses a dictionary as a model if its field takes both, because pydantic prefers the dictionary."""
    for model in classes(annotation(field), pydantic.BaseModel) if isinstance(value, dict) and value else ():
        if value.keys() <= members(model).keys():
            return model.model_validate(value)
    return value


def reachable(routes, is_refused):
    """Returns the parameters and fields of the routes, except those that need a refused field."""
    found = [Field(route.name, name) for route in routes for name in route.parameters]
    waiting, seen = [model for route in routes for model in route.models], set()
    while waiting:
        model = waiting.pop()
        if model in seen:
            continue
        seen.add(model)
        refused = [field for field in required(model) if is_refused(field)]
        for field in refused or [Field(model.__name__, name) for name in members(model)]:
            found.append(field)
            if not is_refused(field):
                waiting += classes(annotation(field), pydantic.BaseModel)
    return found
