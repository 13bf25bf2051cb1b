"""A signature tells apart what a step pays for, and is the same in every process."""

import dataclasses
import datetime
import functools
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pydantic
from pydantic_ai import Agent

from vectord._worker import signatures


@dataclasses.dataclass(frozen=True)
class Supplier:
    name: str

    def pay(self) -> None:
        pass


class Account:
    def __init__(self, owner: object) -> None:
        self.owner = owner


class Order(pydantic.BaseModel):
    items: set[str]
    due: datetime.date


def pay(to: object = None, note: object = None) -> None:
    pass


def of(function: Any, *args: Any, ignore: Any = (), **kwargs: Any) -> str:
    return signatures.of_call("task", function, args, kwargs, ignore, is_new=False).text


def test_inputs() -> None:
    def f(a: object, b: object, *, differ: bool) -> None:
        assert signatures.inputs_differ(of(pay, a), of(pay, b)) == differ

    day = datetime.date(2030, 1, 2)
    f("acme", "bolt", differ=True)
    f(Supplier("acme"), Supplier("bolt"), differ=True)
    f(Order(items={"a"}, due=day), Order(items={"b"}, due=day), differ=True)
    f({1: "a", (2, 3): "b"}, {1: "a", (2, 4): "b"}, differ=True)
    f("\ud800", "\ud801", differ=True)
    f(Path("a.pdf"), Path("b.pdf"), differ=True)
    f(Account("acme"), Account("bolt"), differ=True)
    f(Account([]), Account(["an earlier step has added this"]), differ=False)
    f(Agent("test"), Agent("test", retries=7), differ=False)
    f(2**70, 2**70 + 1, differ=True)
    f([threading.Lock(), 1], [threading.Lock(), 2], differ=True)
    f({"a": 1, "b": 2}, {"b": 2, "a": 1}, differ=False)
    f({1: "a", "2": "b"}, {"2": "b", 1: "a"}, differ=False)
    f(threading.Lock(), threading.Lock(), differ=False)


def test_cycle_is_no_error() -> None:
    cycle: list[Any] = []
    cycle.append(cycle)
    assert not signatures.has_whole_input(of(pay, cycle))


def test_method_of_a_value() -> None:
    assert signatures.inputs_differ(of(Supplier("acme").pay), of(Supplier("bolt").pay))


def test_forms_of_one_call() -> None:
    assert of(pay, "acme") == of(pay, to="acme") == of(functools.partial(pay, "acme"))
    assert of(pay, "acme", note=1, ignore=["note"]) == of(pay, "acme", note=2, ignore=["note"])
    assert not signatures.inputs_differ(of(pay, "acme", ignore=["*"]), of(pay, "bolt"))


def test_lambda_has_the_values_that_it_captures() -> None:
    def paying(to: object) -> str:
        return of(lambda: pay(to))

    assert signatures.inputs_differ(paying(Supplier("acme")), paying(Supplier("bolt")))
    assert signatures.inputs_differ(of(lambda to="acme": pay(to)), of(lambda to="bolt": pay(to)))
    assert not signatures.inputs_differ(paying([]), paying(["an earlier step has added this"]))
    assert not signatures.has_whole_input(paying([]))
    assert of(lambda: pay("acme")) != of(lambda: pay("bolt"))


def test_sets_in_other_processes() -> None:
    program = """
from vectord._worker.signatures import digest_of
words = {"acme", "bolt", "cork", "dune"}
print(digest_of([words, {(word, 1) for word in words}, {frozenset(word): 1 for word in words}, {*words, 1, None}]))
"""
    path = ":".join(sys.path)
    runs = [{"PYTHONHASHSEED": seed, "PYTHONPATH": path} for seed in "12"]
    first, second = (subprocess.check_output([sys.executable, "-c", program], env=env) for env in runs)
    assert first == second
    assert b"True" in first
