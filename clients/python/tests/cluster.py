"""A cluster of real servers."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import httpx
from conftest import GIVE_UP_SECONDS, eventually, reserved_port

import vectord


class Cluster:
    """Three nodes on this machine. The first begins with the data in node-0, if the folder has any."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._reserved = contextlib.ExitStack()
        ports = [self._reserved.enter_context(reserved_port()) for _ in range(6)]
        self._ports, self._peers = ports[:3], [f"127.0.0.1:{port}" for port in ports[3:]]
        self._nodes = [self._start(number, join=number > 0) for number in range(3)]
        self.urls = [node.url for node in self._nodes]
        eventually("a healthy cluster", self._healthy)

    def _start(self, number: int, join: bool) -> vectord.Server:
        options = ["--cluster-listen", self._peers[number], "--cluster-insecure"]
        if join:
            options += ["--cluster-join", ",".join(peer for peer in self._peers if peer != self._peers[number])]
        return vectord.local(self._folder / f"node-{number}", port=self._ports[number], options=options)

    def _get(self, number: int, path: str) -> Any:
        return httpx.get(self.urls[number] + path, timeout=GIVE_UP_SECONDS).json().get("result")

    def _healthy(self) -> bool:
        health = self._get(0, "/cluster/health")
        return bool(health) and [node["may_stop"] for node in health["nodes"]] == [True] * 3

    def _leaders(self, numbers: Iterable[int]) -> list[int]:
        states = {number: self._get(number, "/cluster") for number in numbers}
        return [number for number, state in states.items() if state and state["raft_info"]["role"] == "Leader"]

    def kill_leader(self) -> None:
        """Kills the leader, and starts it again when another node leads."""
        eventually("a healthy cluster", self._healthy)
        leader = eventually("a leader", lambda: self._leaders(range(3)))[0]
        self._nodes[leader].process.kill()
        self._nodes[leader].stop()
        eventually("a new leader", lambda: self._leaders({0, 1, 2} - {leader}))
        self._nodes[leader] = self._start(leader, join=True)

    def close(self) -> None:
        for node in self._nodes:
            node.process.kill()
            node.stop()
        self._reserved.close()
