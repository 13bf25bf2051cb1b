"""Wraps the calls of chat models in nodes: it makes them stream, and retries them.

A node may have had effects before it calls a model, so the call is retried in the middle of the
node. The retries are a step that only a failure begins. The server thus decides about them, as
about any other step's. That step stores no answer, and no replay looks for it.
"""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportPrivateUsage=false

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any

from langchain_core.language_models import BaseChatModel

from .._adapters import setting
from .._worker.policy import retry_fields
from .hooks import block_on, in_thread
from .nodes import Node, current
from .patches import Patch

_is_calling = contextvars.ContextVar("vectord_calls_model", default=False)
"""A model may call others, whose retries would multiply."""


def _generate(original: Any, *args: Any, **kwargs: Any) -> Any:
    return _call_blocking(functools.partial(original, *args, **kwargs), kwargs.get("run_manager"))


async def _agenerate(original: Any, *args: Any, **kwargs: Any) -> Any:
    return await _call(functools.partial(original, *args, **kwargs), kwargs.get("run_manager"))


def _stream(original: Any, *args: Any, **kwargs: Any) -> Iterator[Any]:
    """Retries a stream only until its first chunk, because the node then has a part of the answer."""

    def begin() -> tuple[Any, Any]:
        chunks = original(*args, **kwargs)
        return next(chunks), chunks

    first, rest = _call_blocking(begin, None)
    with contextlib.closing(rest):
        yield first
        yield from rest


async def _astream(original: Any, *args: Any, **kwargs: Any) -> AsyncIterator[Any]:
    async def begin() -> tuple[Any, Any]:
        chunks = original(*args, **kwargs)
        return await anext(chunks), chunks

    first, rest = await _call(begin, None)
    async with contextlib.aclosing(rest):
        yield first
        async for chunk in rest:
            yield chunk


def _call_blocking(call: Callable[[], Any], manager: Any) -> Any:
    try:
        with setting(_is_calling, True):
            return call()
    except Exception as e:
        if (node := _retrying_node(e)) is None:
            raise
        return block_on(_retry(node, e, functools.partial(in_thread, call), manager))


async def _call(call: Callable[[], Coroutine[Any, Any, Any]], manager: Any) -> Any:
    try:
        with setting(_is_calling, True):
            return await call()
    except Exception as e:
        if (node := _retrying_node(e)) is None:
            raise
        return await _retry(node, e, call, manager)


def _retrying_node(error: Exception) -> Node | None:
    """Returns None if the error is final, or if the step around the call has retries of its own."""
    node = current.get()
    if not isinstance(node, Node) or _is_calling.get() or node.has_retries or node.step != node.run.task.current_step:
        return None
    return None if retry_fields(node.run.policy, error).get("max_retries") == 0 else node


async def _retry(node: Node, error: Exception, call: Callable[[], Coroutine[Any, Any, Any]], manager: Any) -> Any:
    """Returns the answer, or raises the last error itself, which the node may know how to handle."""
    context = contextvars.copy_context()  # so that the words belong to the node's step
    context.run(_is_calling.set, True)
    errors, answers = [error], []
    is_reported = False

    async def attempt() -> None:
        nonlocal is_reported
        if not is_reported:
            is_reported = True
            raise error

        if manager is not None:
            context.run(node.stream.clear_text, manager.run_id)
        try:
            answers.append(await asyncio.create_task(call(), context=context.copy()))
        except Exception as e:
            errors.append(e)
            raise

    with contextlib.suppress(Exception):
        await node.retry_in_place("model retry", attempt)
    if not answers:
        raise errors[-1]
    return answers[0]


def _should_stream(original: Any, model: BaseChatModel, **options: Any) -> bool:
    """Adds a stream only if a reader gets its words, and if a cut one cannot pass for the answer."""
    node, manager = current.get(), options.get("run_manager")
    is_read = isinstance(node, Node) and manager is not None and node.stream.has_text(manager.run_id)
    if is_read and _marks_its_end(model):
        options.setdefault("stream", True)
    return original(model, **options)


def _check_end(original: Any, model: BaseChatModel, received: Any) -> None:
    """LangChain demands the last chunk only from a provider's own server, and not from a proxy."""
    if isinstance(current.get(), Node) and _marks_its_end(model):
        model = model.model_copy(update={"require_finish_signal": True})
    original(model, received)


def _marks_its_end(model: BaseChatModel) -> bool:
    """Reports whether the program, or else the model's integration, expects a last chunk."""
    if model.require_finish_signal is not None:
        return model.require_finish_signal
    return type(model)._requires_finish_signal is not BaseChatModel._requires_finish_signal


_OF_CALL = "self messages stop run_manager kwargs"

PATCHES = (
    Patch(BaseChatModel, "_generate_with_cache", _OF_CALL, _generate, probe_calls=1),
    Patch(BaseChatModel, "_agenerate_with_cache", _OF_CALL, _agenerate, probe_calls=1),
    Patch(BaseChatModel, "stream", None, _stream, probe_calls=0),
    Patch(BaseChatModel, "astream", None, _astream, probe_calls=0),
    Patch(BaseChatModel, "_should_stream", "self async_api run_manager kwargs", _should_stream, probe_calls=2),
    Patch(BaseChatModel, "_raise_if_stream_incomplete", "self chunks", _check_end, probe_calls=2),
    Patch(BaseChatModel, "_raise_if_finish_event_incomplete", "self event", _check_end, probe_calls=0),
)
