"""Measures what a long conversation costs: each turn stores 20 KB in a step, and then waits.

    make bench-turns

The function runs again from its beginning after each wait. The table shows what the server writes
to sockets and files, and the processor time of the worker. It needs Linux.
"""

from __future__ import annotations

import re
import time
from pathlib import Path

import vectord

TURNS = (100, 200, 400, 800)
TURN_BYTES = 20_000


def chat(turns: int, task: vectord.RunningTask) -> None:
    for turn in range(turns):
        task.step(f"turn {turn}", lambda: {"role": "assistant", "content": "x" * TURN_BYTES})
        task.sleep(f"wait {turn}", 0)


def written_bytes(pid: int) -> int:
    return int(re.findall(r"wchar: (\d+)", Path(f"/proc/{pid}/io").read_text())[0])


def main() -> None:
    print("| Turns | Stored, MB | Written by the server, MB | Worker, s | Worker, ms per turn |\n|---|---|---|---|---|")
    for turns in TURNS:
        with vectord.local() as server, vectord.Client(server.url) as client:
            worker = vectord.Worker("chat", url=server.url)
            worker.task(chat)
            with worker:
                written, seconds = written_bytes(server.process.pid), time.process_time()
                client.tasks.result(client.tasks.submit("chat", turns))
                written, seconds = written_bytes(server.process.pid) - written, time.process_time() - seconds
        stored = turns * TURN_BYTES
        print(f"| {turns} | {stored / 1e6:.0f} | {written / 1e6:,.0f} | {seconds:.1f} | {1000 * seconds / turns:.1f} |")


if __name__ == "__main__":
    main()
