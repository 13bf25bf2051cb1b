"""Records what tools do to a context, and makes the same changes to a new one."""

import asyncio
import collections
import dataclasses
import datetime
import decimal
import itertools
import json
import threading
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, NoReturn

import httpx
import pydantic
import pytest

import vectord
from vectord import _snapshots
from vectord._contexts import Changes, Tracker


class Task:
    def __init__(self) -> None:
        self.lines: list[str] = []

    def log(self, text: str, level: str) -> None:
        self.lines.append(text)

    def park(self, reason: str) -> NoReturn:
        raise vectord.Suspended(reason)


class Item:
    def __init__(self, name: str) -> None:
        self.name = name

    def __repr__(self) -> str:
        return f"Item({vars(self)})"


class Customer(pydantic.BaseModel, extra="allow"):
    name: str = pydantic.Field(default="", alias="Name")
    _visits: int = 0


@dataclasses.dataclass(slots=True)
class Shop:
    items: list[Any] = dataclasses.field(default_factory=lambda: [Item("tea"), "b", "c"])
    notes: dict[Any, Any] = dataclasses.field(default_factory=lambda: {"a": {"b": [1]}})
    tags: set[str] = dataclasses.field(default_factory=lambda: {"old"})
    customer: Customer = dataclasses.field(default_factory=Customer)
    count: int = 0
    other: Any = None
    lock: Any = dataclasses.field(default_factory=threading.Lock, repr=False)


def tracker_of(context: object, task: Any = None) -> Tracker:
    return Tracker.of(task or Task(), context)  # pyright: ignore[reportArgumentType]


def recorded(context: object, *tools: Callable[[Any], Awaitable[Any]]) -> list[Changes]:
    async def main() -> list[Any]:
        tracker = tracker_of(context)
        return await asyncio.gather(*(tracker.record(tool(context)) for tool in tools))

    return [json.loads(json.dumps(changes)) for _, changes in asyncio.run(main())]


def replayed(context: Any, *stored: Changes) -> Any:
    tracker = tracker_of(context)
    for changes in stored:
        tracker.apply(changes)
    tracker.check()
    return context


def doing(*statements: str) -> Callable[[Any], Coroutine[Any, Any, None]]:
    """Returns a tool that lets others run after each statement."""

    async def tool(shop: Any) -> None:
        names = {"collections": collections, "datetime": datetime, "decimal": decimal, **globals(), "shop": shop}
        for statement in statements:
            exec(statement, names)
            await asyncio.sleep(0)

    return tool


def test_changes_come_back() -> None:
    def f(statement: str, then: str = "pass") -> None:
        first = Shop()
        second = replayed(Shop(), *recorded(first, doing(statement)))
        for shop in first, second:
            asyncio.run(doing(then)(shop))
        assert repr(second) == repr(first) != repr(Shop()), statement

    f("shop.count = 3")
    f("shop.items.append(Item('milk'))")
    f("shop.items[0].name = 'milk'; shop.items.reverse()")
    f("del shop.items[0].name; del shop.items[1]")
    f("shop.notes['a']['b'].append(float('inf')); shop.notes[1, 2] = None")
    f("shop.notes.clear()")
    f("shop.tags.clear(); shop.tags.add('new')")
    f(
        "shop.customer.name = 'Ada'; shop.customer.age = 36; shop.customer._visits = 2",
        "shop.count = shop.customer._visits",
    )
    f("shop.other = Customer(Name='Ada'), datetime.date(2020, 1, 2), decimal.Decimal('1.10'), b'x'")
    f("shop.other = collections.defaultdict(list, a=[1]), collections.deque([1], 2), collections.Counter('aa')")
    f("shop.other = shop.items[0]", then="shop.other.name = 'both'")
    f("shop.other = []; shop.notes['same'] = shop.other; shop.other.append(shop.other)", then="shop.other.append(1)")


def test_dict_list_and_local_class_as_contexts() -> None:
    class Local(Item): ...

    async def add(items: list[Any]) -> None:
        items.append(Local("tea"))

    assert replayed({}, *recorded({}, doing("shop['a'] = 1"))) == {"a": 1}
    assert type(replayed([], *recorded([], add))[0]) is Local
    assert recorded(None, doing("pass")) == [[]]


def test_parallel_tools_in_any_order() -> None:
    def tool(name: str) -> Any:
        return doing(
            f"item = Item('{name}'); shop.items.append(item); shop.count += 1",
            f"item.seen = True; shop.other = '{name}'; shop.notes.setdefault('new', []).append('{name}')",
            f"shop.items.append('{name}2'); shop.count += 10",
        )

    first = Shop()
    for stored in itertools.permutations(recorded(first, tool("x"), tool("y"), tool("z"))):
        assert repr(replayed(Shop(), *stored)) == repr(first)


def test_each_tool_has_only_its_own_changes() -> None:
    async def in_thread(shop: Shop) -> None:
        await asyncio.to_thread(shop.tags.add, "thread")

    one, other = recorded(Shop(), doing("shop.count += 1", "shop.count += 1"), doing("shop.other = 1"))
    assert (replayed(Shop(), one).other, replayed(Shop(), other).count) == (None, 0)
    assert "thread" in replayed(Shop(), *recorded(Shop(), in_thread, doing("pass"))).tags


def test_hooks_count_once() -> None:
    async def run(shop: Shop, stored: Changes | None) -> Changes:
        tracker = tracker_of(shop)
        hook = tracker.repeated(doing("shop.count += 1; shop.items.append('hook')")(shop))
        if stored is None:
            (_, stored), _ = await asyncio.gather(tracker.record(doing("pass", "shop.count += 10")(shop)), hook)
        else:
            tracker.apply(stored)
            await hook
        return stored

    first, second = Shop(), Shop()
    asyncio.run(run(second, asyncio.run(run(first, None))))
    assert (second.count, second.items[3:]) == (11, ["hook"])


def test_failed_try_is_undone_and_finds_its_inner_changes_again() -> None:
    shop = Shop()
    tracker = tracker_of(shop)
    [inner] = recorded(Shop(), doing("shop.items.append('inner')"))

    async def outer(error: str) -> None:
        tracker.apply(inner)
        await tracker.record(doing("shop.count += 1")(shop))
        await doing("shop.tags.clear()", error)(shop)

    with pytest.raises(ZeroDivisionError):
        asyncio.run(tracker.record(outer("1 / 0")))
    assert repr(shop) == repr(Shop())

    _, changes = asyncio.run(tracker.record(outer("pass")))
    assert (shop.items[3:], shop.count) == (["inner"], 1)
    assert repr(replayed(Shop(), changes)) == repr(shop)


def test_waiting_tool_keeps_only_the_changes_of_its_steps() -> None:
    shop = Shop()
    tracker = tracker_of(shop)

    async def tool() -> None:
        shop.count += 1
        await tracker.record(doing("shop.other = 'seat'")(shop), is_step=True)
        raise vectord.Suspended

    with pytest.raises(vectord.Suspended):
        asyncio.run(tracker.record(tool()))
    assert (shop.count, shop.other) == (0, "seat")


def test_shared_object_has_only_the_changes_of_its_coroutine() -> None:
    """Other tasks use it while the coroutine waits."""
    task: Any = Task()

    async def main(shop: Shop) -> Changes:
        hook = Tracker(task, shop, is_shared=True).record(doing("shop.count += 1", "pass")(shop))
        (_, changes), _ = await asyncio.gather(hook, doing("shop.other = 'secret'")(shop))
        return changes

    shop = replayed(Shop(count=5), asyncio.run(main(Shop())))
    assert (shop.count, shop.other) == (6, None)


def test_object_that_outlives_the_function_changes_once() -> None:
    shared: list[Any] = []
    stored = recorded(Shop(other=shared), doing("shop.other.append(1); shop.count = 1"))
    assert (replayed(Shop(other=shared), *stored).count, shared) == (1, [1])


def test_resources_are_left_alone() -> None:
    class Cache(Item):
        def __getstate__(self) -> None: ...

    task, shop = Task(), Shop(other=httpx.Headers(), items=[Cache("old")])
    tool = doing("shop.other['key'] = 'secret'; shop.items[0].name = 'secret'; shop.lock = threading.Lock()")
    assert asyncio.run(tracker_of(shop, task).record(tool(shop))) == (None, [])
    assert task.lines == ["context.lock has got a lock, which cannot be stored: a replay will lack it"]


def test_change_without_its_part_parks() -> None:
    with pytest.raises(vectord.Suspended):
        replayed(Shop(notes={}), *recorded(Shop(), doing("shop.notes['a']['b'].append(2)")))


def test_large_contexts(monkeypatch: pytest.MonkeyPatch) -> None:
    stored = recorded(Shop(items=list(range(10_000))), doing("shop.items.append(1)"))
    assert len(json.dumps(stored)) < 400

    monkeypatch.setattr(_snapshots, "VALUES_MAX", 100)
    with pytest.raises(vectord.Fail, match="more than 100 values"):
        tracker_of(list(range(101)))
