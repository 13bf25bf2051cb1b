"""Sends the same random points and requests to vectord and to Qdrant's engine, and compares the answers.

Each round has a seed, a new collection and REQUESTS requests. After each write, all points are compared.
These variables choose the rounds:

    DIFFERENTIAL_SEED=N      the seed of the first round; the next rounds count up from it
    DIFFERENTIAL_ROUNDS=N    the number of rounds
"""

import collections
import contextlib
import os
import pathlib
import re

import pytest

from differential.compare import Mismatch, Pair
from differential.differences import DIFFERENCES, EXAMPLE_CONFIG, intended
from differential.generate import Generator
from server import Server

SEED = int(os.environ.get("DIFFERENTIAL_SEED", 0))
ROUNDS = int(os.environ.get("DIFFERENTIAL_ROUNDS", 20))
REQUESTS = 150
AGREED_SHARE_MIN = 0.5  # below it, the differences or the ties hide too much
PAGE = pathlib.Path(__file__).resolve().parents[3] / "docs" / "reference" / "qdrant-differences.md"


@pytest.fixture(scope="module")
def url():
    server = Server()
    yield server.url
    server.stop()


@pytest.mark.long
@pytest.mark.parametrize("seed", range(SEED, SEED + ROUNDS))
def test_random_requests(url, seed):
    generator, outcomes = Generator(seed), collections.Counter()
    with contextlib.closing(Pair(url, generator.config())) as pair:
        for request in generator.requests(REQUESTS):
            try:
                outcomes["differs on purpose" if intended(pair, request) else pair.check(request)] += 1
            except Mismatch as mismatch:
                raise pytest.fail.Exception(
                    f"{mismatch}\nrequest: {request}\nvectors: {pair.vectors}\nindexes: {pair.indexes}\n"
                    f"repeat it: DIFFERENTIAL_SEED={seed} DIFFERENTIAL_ROUNDS=1 TEST_LONG=1 "
                    "tools/test-clients python test/clients/python/test_differential.py",
                    pytrace=False,
                ) from None
    assert outcomes["agreed"] >= AGREED_SHARE_MIN * REQUESTS, outcomes


@pytest.mark.long
@pytest.mark.parametrize("difference", DIFFERENCES, ids=lambda d: "_".join(re.findall(r"\w+", d.title)))
def test_still_differs(url, difference):
    *setup, request = difference.example
    with contextlib.closing(Pair(url, EXAMPLE_CONFIG)) as pair:
        for write in setup:
            assert pair.check(write) == "agreed"
        assert difference.covers(pair, request)
        with pytest.raises(Mismatch):
            pair.check(request)


def test_page_lists_the_differences():
    titles = re.findall(r"^\| \*\*(.+?)\*\* \|", PAGE.read_text(), re.MULTILINE)
    assert titles == [difference.title for difference in DIFFERENCES]
