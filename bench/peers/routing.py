"""Measures how often vectord and semantic-router choose the right function. README.md has the setup.

    python bench/peers/routing.py DATA

The queues and the requests are those of bench/relevance, so vectord's column must agree with
`vectord bench relevance --sets bfcl-100,bfcl-1000,bfcl-100-mail,bfcl-100-middle`.
"""

import hashlib
import itertools
import json
import logging
import re
import statistics
import sys
import urllib.request
from pathlib import Path

import vectord
from semantic_router import IndexedRouter, Route
from semantic_router.encoders import HuggingFaceEncoder, TfidfEncoder

MODEL = "sentence-transformers/all-MiniLM-L6-v2"  # the one that is built into vectord
SETS = [(100, ""), (1000, ""), (100, "mail"), (100, "middle")]
PARTS = ["live_multiple", "live_simple", "multiple", "simple_python"]
REQUESTS_PER_TOOL = 2
PASTED_WORDS, PASTED_STRIDE = 300, 37
MAIL = (
    "Hello everyone,\n\nthank you for your help last week. There is something else today. {}"
    "\n\nThere is no hurry, tomorrow would be fine.\n\nKind regards,\nRobin Doe\nPurchasing, Acme Ltd\n\n"
    "If this mail has reached you by mistake, please let us know and do not forward it."
)


def main():
    data = Path(sys.argv[1])
    logging.getLogger("semantic_router").setLevel(logging.ERROR)
    encoder = HuggingFaceEncoder(name=MODEL)

    with vectord.local() as server, vectord.Client(server.url) as client:
        routers = {
            "vectord": lambda functions: vectord_router(client, server.url, functions),
            "semantic-router": lambda functions: peer_router(encoder, functions),
            "with names": lambda functions: peer_router(encoder, with_names(functions)),
            "with names and TF-IDF": lambda functions: peer_router(encoder, with_names(functions), TfidfEncoder()),
        }
        print("set", "requests", *routers, sep="\t")
        for size, situation in SETS:
            queues = list(read_queues(data, size, situation))
            shares = [f"{share_right(router, queues):.1f}" for router in routers.values()]
            count = sum(len(requests) for _, requests in queues)
            print(f"bfcl-{size}-{situation}".rstrip("-"), count, *shares, sep="\t", flush=True)


def share_right(new_router, queues):
    right = []
    for functions, requests in queues:
        choose = new_router(functions)
        right += [choose(text) == name for text, name in requests]
    return 100 * statistics.mean(right)


queue_numbers = itertools.count()


def vectord_router(client, url, functions):
    queue = f"tools-{next(queue_numbers)}"
    client.queues.set(queue)
    for i, (name, description) in enumerate(functions.items()):
        agent = {"queues": [queue], "lease_ttl_seconds": 3600, "functions": [{"name": name, "description": description}]}
        request = urllib.request.Request(f"{url}/agents/{queue}-{i}", json.dumps(agent).encode(), method="PUT")
        urllib.request.urlopen(request).close()

    def choose(text):
        decision = client.agents.route(queue, text=text, limit=1)
        return decision.candidates[0].function if decision.agent_id else None

    return choose


def peer_router(encoder, functions, sparse_encoder=None):
    routes = [Route(name=name, utterances=[description]) for name, description in functions.items()]
    router = IndexedRouter(encoder, routes, sparse_encoder=sparse_encoder)
    return lambda text: router(text).name


def with_names(functions):
    """Puts the words of each name before its description, as a user of semantic-router could."""
    words = lambda name: " ".join(re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+|\d+", name)).lower()
    return {name: f"{words(name)}: {description}" for name, description in functions.items()}


def read_queues(data, size, situation):
    """Yields for each queue the descriptions by name, and pairs of a request and its function."""
    functions, requests = read_toolbox(data / "bfcl")
    names = sorted(functions, key=lambda name: (name not in requests, hashlib.sha256(name.encode()).digest()))
    wrap = {"": str, "mail": MAIL.format, "middle": paster(data)}[situation]

    for at in range(0, max(len(requests) - size, 0) + 1, size):
        own = names[at : at + size]
        yield {name: functions[name] for name in own}, [(wrap(text), name) for name in own for text in requests.get(name, [])]


def read_toolbox(folder):
    functions, requests = {}, {}
    for part in PARTS:
        file = f"BFCL_v4_{part}.json"
        for case, answer in zip(json_lines(folder / file), json_lines(folder / "possible_answer" / file), strict=True):
            for function in case["function"]:
                if function["description"] not in functions.values():
                    functions.setdefault(function["name"], function["description"])

            messages, (name,) = case["question"][0], answer["ground_truth"][0]
            text, earlier = messages[-1]["content"], requests.get(name, [])
            usable = len(messages) <= 2 and text.isascii() and name in functions
            if usable and len(earlier) < REQUESTS_PER_TOOL and text not in earlier:
                requests[name] = [*earlier, text]
    return functions, requests


def json_lines(path):
    with path.open() as file:
        return [json.loads(line) for line in file]


def paster(data):
    """Returns the function that puts a request in the middle of a chat."""
    chat = []
    for sample in json.loads((data / "locomo10.json").read_text()):
        sessions = (sample["conversation"].get(f"session_{n}") for n in itertools.count(1))
        chat += [turn["text"] for turns in itertools.takewhile(bool, sessions) for turn in turns]
    starts = itertools.count(0, PASTED_STRIDE)

    def paste(request):
        start, pasted = next(starts), []
        while sum(len(paragraph.split()) for paragraph in pasted) < PASTED_WORDS:
            pasted.append(chat[(start + len(pasted)) % len(chat)])
        pasted.insert(len(pasted) // 2, request)
        return "\n\n".join(pasted)

    return paste


if __name__ == "__main__":
    main()
