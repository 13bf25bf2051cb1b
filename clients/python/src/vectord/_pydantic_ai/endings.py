"""Makes a failed try of a model's stream that ends without its last chunk."""

from __future__ import annotations

import functools
import sys
from typing import Any

from pydantic_ai import ModelResponse
from pydantic_ai.durable_exec import JSON_CODEC
from pydantic_ai.exceptions import ModelConnectionError

from .._adapters import in_model_step, setting
from . import steps

_PROMISE = "openai_chat_streaming_requires_finish_reason"  # False in the profile of a provider that sends none


def whole(request: steps.Body) -> steps.Body:
    async def checked() -> Any:
        if (module := sys.modules.get("pydantic_ai.models.openai")) is not None:
            _invent_no_reason(module.OpenAIStreamedResponse)
        with setting(in_model_step, True):
            stored = await request()

        response = response_in(stored)
        has_reason = response.finish_reason or (response.provider_details or {}).get("finish_reason")
        is_remote = bool(response.provider_url)  # local models for tests give no reason
        if response.state == "incomplete" or (response.state == "complete" and is_remote and not has_reason):
            problem = "the stream has ended without its last chunk. If it always does, pass stream=False"
            raise ModelConnectionError(model_name=response.model_name or "", message=problem, phase="read")
        return stored

    return checked


def response_in(stored: Any) -> ModelResponse:
    return JSON_CODEC.load(ModelResponse, stored.get("response", stored))


@functools.cache
def _invent_no_reason(stream_class: Any) -> None:
    """For chat completions, Pydantic AI takes a missing finish reason for "stop"."""
    invent = stream_class._missing_finish_reason

    def reason(self: Any) -> Any:
        return None if in_model_step.get() and self._model_profile.get(_PROMISE, True) else invent(self)

    stream_class._missing_finish_reason = reason
