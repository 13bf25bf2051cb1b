"""A tool of LangChain that delegates a job."""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

from typing import Any, Unpack

from langchain_core.tools import BaseTool, StructuredTool, ToolException

from .. import StepPolicy
from .._adapters import DELEGATE_DESCRIPTION, NotDelegated, arguments_digest, delegate
from .._options import ChildOptions
from .hooks import block_on
from .nodes import Node, current


def delegation_tool(
    name: str = "delegate", description: str = DELEGATE_DESCRIPTION, **options: Unpack[ChildOptions]
) -> BaseTool:
    """Returns a tool with which a model gives a job to the function or agent that fits it best.

    The options are those of `task.delegate`, such as `queue`. The tool works in graphs that `run`
    runs. If a job fits nobody or fails, the model reads why.
    """

    async def outcome(job: str) -> dict[str, Any]:
        try:
            return {"result": await delegate(job, options)}
        except NotDelegated as e:
            return {"error": str(e)}

    async def call(job: str) -> Any:
        node = current.get()
        if isinstance(node, Node):  # the node or the tool may delegate other jobs, too
            step = f"delegate {arguments_digest([job])}"
            step += f" {node.calls.count('job', step)}"
            ended = await node.run.task.step(step, outcome, job, policy=StepPolicy(has_steps=True))
        else:
            ended = await outcome(job)

        if "error" in ended:
            raise ToolException(ended["error"])
        return ended["result"]

    def call_blocking(job: str) -> Any:
        return block_on(call(job))

    return StructuredTool.from_function(call_blocking, call, name, description, handle_tool_error=True)
