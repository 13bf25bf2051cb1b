#!/usr/bin/env bash
# langgraph 1.3.5 (PyPI): an answer that is sent again after an error also answers the node's next question.
#
# A node asks twice, and fails once between its questions. The state still lists the first interrupt as open, so
# the caller sends the same Command(resume={id: answer}) again. LangGraph has kept the first answer, and gives the
# repeated one to the second interrupt, although that has another id. Nobody ever sees the second question. After
# an error, resume with None: the node goes on with the answers that it has, and asks for the others.
#
# Observed, after "yes" to "Save a draft?" and an error:
#   the same answer again: {'Save a draft?': 'yes', 'Send it to everybody?': 'yes'}
#   None: asks 'Send it to everybody?'
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder"
"$folder/bin/pip" install --quiet langgraph==1.3.5 langgraph-checkpoint==4.4.1
"$folder/bin/python" - <<'PYTHON'
import contextlib

from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, StateGraph
from langgraph.types import Command, interrupt

DRAFT, SEND = "Save a draft?", "Send it to everybody?"
THREAD = {"configurable": {"thread_id": "1"}}


def retry(repeat):
    errors = [ConnectionError()]

    def mail(state):
        draft = interrupt(DRAFT)
        if errors:
            raise errors.pop()
        return {DRAFT: draft, SEND: interrupt(SEND)}

    graph = StateGraph(dict).add_node(mail).add_edge(START, "mail").compile(checkpointer=InMemorySaver())
    [first] = graph.invoke({}, THREAD)["__interrupt__"]
    answer = Command(resume={first.id: "yes"})
    with contextlib.suppress(ConnectionError):
        graph.invoke(answer, THREAD)
    assert [one.id for one in graph.get_state(THREAD).interrupts] == [first.id], "LangGraph behaves differently now"
    return graph.invoke(answer if repeat else None, THREAD)


repeated, [asked] = retry(repeat=True), retry(repeat=False)["__interrupt__"]
print("the same answer again:", repeated)
print(f"None: asks {asked.value!r}")
assert repeated == {DRAFT: "yes", SEND: "yes"} and asked.value == SEND, "LangGraph behaves differently now"
PYTHON
