"""The worker whose waiting tasks are in testdata/graphs-4402955e.tar.gz.

Each graph pays for a kettle, asks a question, and pays for tea. Later versions of the client must
continue or park these tasks with this code, so do not change the graphs. To write the archive, run
this file with the client and the server of the release:

    PYTHONPATH=RELEASE/clients/python/src VECTORD_BINARY=RELEASE/bin/vectord python archived_graphs.py ARCHIVE
"""

from __future__ import annotations

import os
import sys
import tarfile
import tempfile
from typing import Any

from langchain_core.messages import AIMessage
from langgraph.func import task as graph_task
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.types import interrupt

import vectord
from vectord.langgraph import VectordSaver, run

paid: list[str] = []


def pay(item: str) -> None:
    """Pays. Tea needs an approval."""
    if item == "tea":
        interrupt("Pay?")
    paid.append(item)


def kettle(_: object) -> None:
    pay("kettle")


def tea(_: object) -> None:
    pay("tea")


def sequence(*nodes: Any, saver: Any = None) -> Any:
    graph = StateGraph(MessagesState).add_sequence([(f"node{n}", node) for n, node in enumerate(nodes)])
    return graph.add_edge(START, "node0").compile(checkpointer=saver)


async def with_task(_: object) -> None:
    await graph_task(pay)("kettle")
    pay("tea")


async def with_step(_: object) -> None:
    task: Any = vectord.current_task()
    await task.step("kettle", pay, "kettle")
    pay("tea")


def calling(graph: Any) -> Any:
    return lambda state: graph.invoke(state)


NODES: dict[str, list[Any]] = {
    "subgraph": [sequence(kettle, tea)],
    "tools": [ToolNode([pay])],
    "step": [with_step],
    "finished call": [calling(sequence(kettle)), tea],
    "open call": [calling(sequence(kettle, tea))],
    "task": [with_task],
}


def worker() -> vectord.Worker:
    async def buy(kind: str, task: vectord.AsyncRunningTask) -> None:
        calls = [{"name": "pay", "args": {"item": item}, "id": item} for item in ("kettle", "tea")]
        await run(task, sequence(*NODES[kind], saver=VectordSaver()), {"messages": [AIMessage("", tool_calls=calls)]})

    made = vectord.Worker("graphs")
    made.task(buy)
    return made


def write_archive(path: str) -> None:
    with tempfile.TemporaryDirectory() as folder, tarfile.open(path, "w:gz") as archive:
        with vectord.local(folder) as server, vectord.Client(server.url) as client:
            os.environ["VECTORD_URL"] = server.url
            with worker():
                for kind in NODES:
                    events = client.tasks.stream(client.tasks.submit("graphs", kind))
                    next(event for event in events if event.type == "question")

        assert paid == len(NODES) * ["kettle"]
        archive.add(folder, "data")


if __name__ == "__main__":
    write_archive(sys.argv[1])
