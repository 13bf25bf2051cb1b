"""Sends a request, which is written as for REST, over REST or gRPC."""

import http.client
import json
import typing
import urllib.parse

import grpc
import pydantic_core
from qdrant_client import QdrantClient, models
from qdrant_client.qdrant_remote import QdrantRemote

from .schema import ROUTES


class Refusal(typing.NamedTuple):
    """The answer to a request that is the client's fault."""

    message: str


class NoRoute(Exception):
    """The server lacks the route or method."""


class Rest:
    name = "REST"

    def __init__(self, server):
        self._connection = http.client.HTTPConnection(server.url.removeprefix("http://"))

    def close(self):
        self._connection.close()

    def send(self, route, body=None, query=None, **path):
        """Returns the result or a Refusal. A body of bytes is sent as the file of a form."""
        route, headers = ROUTES[route], {"Content-Type": "application/json"}
        if isinstance(body, bytes):
            headers = {"Content-Type": "multipart/form-data; boundary=cut-here"}
            head = b'--cut-here\r\nContent-Disposition: form-data; name="snapshot"; filename="s"\r\n\r\n'
            body = head + body + b"\r\n--cut-here--\r\n"
        elif body is not None:
            body = json.dumps(body).encode()
        query = {name: json.dumps(value).strip('"') for name, value in (query or {}).items()}
        self._connection.request(
            route.method, f"{route.path.format(**path)}?{urllib.parse.urlencode(query)}", body, headers
        )
        response = self._connection.getresponse()
        content = response.read()
        assert response.status < 500, (route.name, body, content)
        if "json" not in response.getheader("Content-Type", ""):
            return content if response.status < 400 else Refusal(content.decode())
        answer = json.loads(content)
        if response.status < 400:
            return answer.get("result")
        message = answer["status"]["error"]
        if response.status == 405 or response.status == 404 and "route" in message:
            raise NoRoute(message)
        return Refusal(message)

    def must(self, route, body=None, **path):
        result = self.send(route, body, {"wait": True} if "wait" in ROUTES[route].parameters else {}, **path)
        assert not isinstance(result, Refusal), (route, body, result)
        return result


def _method(name, whole=None, **renamed):
    """Describes a method of the client. It takes the body as the argument whole, or else each field as an argument."""
    return name, whole, {"shard_key": "shard_key_selector", "with_vector": "with_vectors", **renamed}


_SEARCH = {"filter": "query_filter", "params": "search_params"}
_SETTINGS = {"vectors": "vectors_config", "sparse_vectors": "sparse_vectors_config", "params": "collection_params"}

# The method of the client for each route that it can also call over gRPC.
_METHODS = {
    "batch_update": _method("batch_update_points", operations="update_operations"),
    "clear_payload": _method("clear_payload", "points_selector"),
    "count_points": _method("count", filter="count_filter"),
    "create_collection": _method("create_collection", **_SETTINGS),
    "create_field_index": _method("create_payload_index"),
    "create_full_snapshot": _method("create_full_snapshot"),
    "create_shard_key": _method("create_shard_key", shard_key="shard_key"),
    "create_snapshot": _method("create_snapshot"),
    "create_vector_name": _method("create_vector_name", "vector_name_config"),
    "delete_collection": _method("delete_collection"),
    "delete_field_index": _method("delete_payload_index"),
    "delete_full_snapshot": _method("delete_full_snapshot"),
    "delete_payload": _method("delete_payload", filter="points"),
    "delete_points": _method("delete", "points_selector"),
    "delete_shard_key": _method("delete_shard_key", shard_key="shard_key"),
    "delete_snapshot": _method("delete_snapshot"),
    "delete_vector_name": _method("delete_vector_name"),
    "delete_vectors": _method("delete_vectors", filter="points", vector="vectors"),
    "facet": _method("facet", filter="facet_filter"),
    "get_collection": _method("get_collection"),
    "get_points": _method("retrieve"),
    "overwrite_payload": _method("overwrite_payload", filter="points"),
    "query_batch_points": _method("query_batch_points", searches="requests"),
    "query_points": _method("query_points", **_SEARCH),
    "query_points_groups": _method("query_points_groups", **_SEARCH),
    "scroll_points": _method("scroll", filter="scroll_filter"),
    "search_matrix_offsets": _method("search_matrix_offsets", **_SEARCH),
    "search_matrix_pairs": _method("search_matrix_pairs", **_SEARCH),
    "set_payload": _method("set_payload", filter="points"),
    "update_aliases": _method("update_collection_aliases", actions="change_aliases_operations"),
    "update_collection": _method("update_collection", **_SETTINGS),
    "update_collection_cluster": _method("cluster_collection_update", "cluster_operation"),
    "update_vectors": _method("update_vectors"),
    "upsert_points": _method("upsert", batch="points"),
}

_REFUSALS = {"INVALID_ARGUMENT", "UNIMPLEMENTED", "NOT_FOUND", "ALREADY_EXISTS", "FAILED_PRECONDITION"}


class _NoDeadline:
    """Wraps a stub. The client makes a deadline of timeout=0, so the request would never reach the server."""

    def __init__(self, stub):
        self._stub = stub

    def __getattr__(self, name):
        return lambda request, **_: getattr(self._stub, name)(request)


class _Remote(QdrantRemote):
    grpc_points = property(lambda self: _NoDeadline(super(_Remote, self).grpc_points))
    grpc_collections = property(lambda self: _NoDeadline(super(_Remote, self).grpc_collections))


class Grpc:
    name = "gRPC"

    def __init__(self, server):
        # Nothing listens on port 1, so a method that falls back to REST fails.
        self._client = _Remote(
            host="127.0.0.1",
            port=1,
            grpc_port=server.grpc_port,
            prefer_grpc=True,
            check_compatibility=False,
            pool_size=1,
        )

    def close(self):
        self._client.close()

    def offers(self, route):
        """Reports whether the client can call the route over gRPC."""
        return route in _METHODS

    def send(self, route, body=None, query=None, **path):
        """Returns the result or a Refusal."""
        name, whole, renamed = _METHODS[route]
        arguments = {key: value for key, value in path.items() if f"{{{key}}}" in ROUTES[route].path}
        if body is not None:
            model = ROUTES[route].body.validate_python(body)
            fields = {renamed.get(key, key): getattr(model, key) for key in body}
            arguments |= {whole: model} if whole else fields
        arguments |= query or {}
        for key, convert in {"query": QdrantClient._resolve_query, "ordering": models.WriteOrdering}.items():
            if key in arguments:
                arguments[key] = convert(arguments[key])
        try:
            result = getattr(self._client, name)(**arguments)
        except grpc.RpcError as error:
            if error.code().name not in _REFUSALS:
                raise
            if error.details().endswith("not implemented"):
                raise NoRoute(error.details()) from None
            return Refusal(error.details())
        return pydantic_core.to_jsonable_python(result, exclude_none=True)
