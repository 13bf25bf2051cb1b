"""Compares VectordSaver with LangGraph's checkpointer for SQLite, on a thread that grows.

    pip install './clients/python[langgraph]' langgraph-checkpoint-sqlite
    VECTORD_BINARY=bin/vectord python clients/python/bench/checkpoints.py

Each step adds a message. Both databases answer after an fsync, and `durability="sync"` makes the run
wait for them.
"""

from __future__ import annotations

import argparse
import importlib
import operator
import sqlite3
import tempfile
import time
from pathlib import Path
from typing import Annotated, Any, TypedDict

import vectord
from vectord.langgraph import VectordSaver

graphs: Any = importlib.import_module("langgraph.graph")  # these two have no types
sqlite: Any = importlib.import_module("langgraph.checkpoint.sqlite")


class State(TypedDict):
    messages: Annotated[list[str], operator.add]


def measure(name: str, saver: Any, folder: Path, steps: int, message_bytes: int) -> None:
    def step(state: State) -> State:
        return {"messages": [f"{len(state['messages'])} ".ljust(message_bytes, "x")]}

    def following(state: State) -> str:
        return "step" if len(state["messages"]) < steps else graphs.END

    graph = graphs.StateGraph(State)
    graph.add_node("step", step)
    graph.add_edge(graphs.START, "step")
    graph.add_conditional_edges("step", following, ["step", graphs.END])
    graph = graph.compile(checkpointer=saver)
    config: Any = {"configurable": {"thread_id": "1"}, "recursion_limit": steps + 10}
    start = time.perf_counter()
    graph.invoke({"messages": []}, config, durability="sync")
    run = time.perf_counter() - start
    start = time.perf_counter()
    for _ in range(20):
        graph.get_state(config)
    load = (time.perf_counter() - start) / 20
    size = sum(file.stat().st_size for file in folder.rglob("*") if file.is_file())
    print(f"{name}: {run / steps * 1000:.1f} ms a step, {load * 1000:.1f} ms to load, {size / 1e6:.0f} MB on disk")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--steps", type=int, default=1000)
    parser.add_argument("--message-bytes", type=int, default=1000)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "vectord"
        with vectord.local(path) as server:
            measure("vectord", VectordSaver(server.url), path, options.steps, options.message_bytes)
        path = Path(folder) / "sqlite"
        path.mkdir()
        connection = sqlite3.connect(path / "checkpoints.db", check_same_thread=False)
        connection.execute("PRAGMA synchronous = FULL")
        measure("SQLite", sqlite.SqliteSaver(connection), path, options.steps, options.message_bytes)
        connection.close()


if __name__ == "__main__":
    main()
