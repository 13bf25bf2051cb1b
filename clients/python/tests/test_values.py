"""Values arrive as they were given, or the client refuses them."""

import dataclasses
import datetime
import decimal
import enum
import json
import math
import re
import uuid
import zoneinfo
from typing import Any

import msgspec
import numpy
import pydantic
import pytest
from conftest import GIVE_UP_SECONDS
from pydantic import AliasChoices, AliasPath, BaseModel, Field
from pydantic.alias_generators import to_camel

import vectord
from vectord._values import decoder, encode, require_same
from vectord._worker import shapes


class Invoice(BaseModel):
    total: int
    currency: str = Field(default="USD", alias="currencyCode")


YEN = Invoice(total=900, currencyCode="JPY")


def model(kind: Any, field: Any = None, /, **config: Any) -> Any:
    """Returns a model with the field my_x."""
    return pydantic.create_model("M", __config__=pydantic.ConfigDict(**config), my_x=(kind, field))


def kept(value: object, wanted_json: object = None) -> None:
    data = encode(value)
    assert decoder(type(value))(data) == value
    assert decoder(list[type(value)])(encode([value])) == [value]
    assert wanted_json is None or json.loads(data) == wanted_json


def refused(value: object, reason: str) -> None:
    with pytest.raises((TypeError, ValueError), match=re.escape(reason)):
        encode({"in": [value]})


def test_fields_have_the_names_that_their_model_reads() -> None:
    def f(given: dict[str, Any], field: Any = None, **config: Any) -> None:
        kept(model(int, field, **config).model_validate(given), given)

    f({"a": 1}, Field(0, alias="a"))
    f({"a": 1}, Field(alias="a"), populate_by_name=True)
    f({"a": 1}, Field(0, validation_alias="a", serialization_alias="b"), serialize_by_alias=True)
    f({"my_x": 1}, Field(0, serialization_alias="b"))
    f({"my_x": 1}, Field(0, alias="a"), validate_by_alias=False, validate_by_name=True)
    f({"a": 1}, Field(0, validation_alias=AliasChoices("a", "b")))
    f({"a": {"b": 1}}, Field(0, validation_alias=AliasPath("a", "b")))
    f({"myX": 1, "other": 2}, alias_generator=to_camel, extra="allow")
    kept(model(dict[int, list[Invoice]], Field(alias="a"))(a={1: [YEN]}))
    kept(pydantic.RootModel[list[Invoice]]([YEN]))
    refused(model(int, Field(0, validation_alias=AliasPath("a", 0)))(a=[1]), "M.my_x")


def test_models() -> None:
    class Square(BaseModel):
        side: int

        @pydantic.computed_field
        @property
        def area(self) -> int:
            return self.side**2

    class StrictSquare(Square, extra="forbid"):
        pass

    class Cube(Square):
        height: int

    class Cents(BaseModel):
        amount: int

        @pydantic.field_validator("amount")
        @classmethod
        def convert(cls, amount: int) -> int:
            return 100 * amount

    class Private(BaseModel):
        _currency: str = "USD"

    private = Private()
    kept(private, {})
    private._currency = "JPY"  # pyright: ignore[reportPrivateUsage]
    refused(private, "Private._currency")
    kept(Square(side=2), {"side": 2, "area": 4})
    kept(StrictSquare(side=2), {"side": 2})
    kept(model(int, Field(0, exclude=True))())
    kept(model(pydantic.Json[list[int]])(my_x="[1]"))
    kept(model(tuple[set[int], bytes, decimal.Decimal, int])(my_x=({1}, b"a", "0.10", 10**30)))
    assert json.loads(encode(Invoice.model_construct(currency="JPY"))) == {"currencyCode": "JPY"}
    refused(model(int, Field(0, exclude=True))(my_x=1), "M.my_x would come back from JSON with another value")
    refused(model(int, Field(exclude=True))(my_x=1), "M.my_x would be lost")
    refused(model(pydantic.SecretStr)(my_x="swordfish"), "M.my_x")
    refused(model(pydantic.SecretStr, Field(min_length=12))(my_x="a long password"), "SecretStr")
    refused(model(Square)(my_x=Cube(side=1, height=2)), "M.my_x.height would be lost")
    refused(model(Any)(my_x=datetime.date(2030, 1, 2)), "as str, not as date")
    refused(Cents(amount=9), "Cents.amount")
    for kind in float, float | None, Any:
        refused(model(kind)(my_x=math.inf), "JSON")


def test_other_values() -> None:
    @dataclasses.dataclass
    class Order:
        invoice: Invoice
        id: uuid.UUID
        sizes: dict[int, tuple[bytes, frozenset[str]]]

    @dataclasses.dataclass
    class Cents:
        amount: float

        def __post_init__(self) -> None:
            self.amount *= 100

    @pydantic.dataclasses.dataclass
    class Price:
        currency: str = Field(default="USD", alias="currencyCode")

    class Renamed(msgspec.Struct, rename="camel"):
        my_x: float

    class Name(str):
        pass

    kept(Order(YEN, uuid.uuid4(), {1: (b"\xff", frozenset("ab"))}))
    kept(Price(currencyCode="JPY"))
    kept(model(Price)(my_x=Price(currencyCode="JPY")))
    kept(Renamed(1), {"myX": 1})
    kept(-(10**30))
    for value in math.nan, {"a": (-math.inf,)}, Renamed(math.nan):
        refused(value, "JSON has no number")
    refused(Cents(9), "Cents.amount")
    refused({1: "a", "1": "b"}, "two keys")
    assert encode(Name("a")) == b'"a"'


def test_results_of_steps() -> None:
    class Color(enum.Enum):
        RED = "red"

    class Other(BaseModel):
        total: int | None
        currency: str = Field(default="USD", alias="currencyCode")

    def f(value: object, wanted: Any, reason: str = "") -> None:
        got = decoder(wanted)(encode(value))
        if not reason:
            return require_same(value, got, "result")
        with pytest.raises(ValueError, match=re.escape(reason)):
            require_same(value, got, "result")

    repeated_hour = datetime.datetime(2030, 10, 27, 2, 30, tzinfo=zoneinfo.ZoneInfo("Europe/Berlin"))
    for value in repeated_hour, b"a", {1}, Color.RED, decimal.Decimal("0.1"):
        f([value], list[type(value)])
        f([value], Any, "result[0] would come back from JSON as")
    f({1: "a"}, dict[int, str])
    f({1: "a"}, Any, "a key of result would come back from JSON as str")
    f({"1": "2030-01-02"}, dict[int, datetime.date])
    f((1, YEN), Any)
    f(2**53 + 1, float, "as float")
    f(YEN, Other | Invoice, "as Other, not as Invoice")


@dataclasses.dataclass(frozen=True)
class Branch:
    length: int = 1
    branches: "list[Branch]" = dataclasses.field(default_factory=list["Branch"])


def test_defaults_of_decoded_dataclasses_are_written() -> None:
    value = decoder(dict[str, Branch])(b'{"trunk": {"branches": [{}]}}')
    assert json.loads(encode(value)) == {"trunk": {"length": 1, "branches": [{"length": 1, "branches": []}]}}


class Score(float):
    pass


class Count(int):
    pass


def test_numbers_of_other_classes() -> None:
    for number in Score(0.5), Count(3), numpy.float64(0.1), numpy.float32(0.1), numpy.int64(7), numpy.True_:
        [again] = shapes.store([number]).value
        assert (again, type(again)) == (number, type(number))

    with pytest.raises(ValueError, match="JSON has no number"):
        encode(numpy.float32("nan"))


def test_unions() -> None:
    @pydantic.dataclasses.dataclass
    class Price:
        total: int
        currency: str = Field(default="USD", alias="currencyCode")

    @dataclasses.dataclass
    class Refund:
        order: int

    class Charge(BaseModel):
        order: int

    for value in Price(total=900, currencyCode="JPY"), Refund(1):
        assert decoder(Price | Refund)(encode(value)) == value
    for wanted in Refund | Charge, list[Charge | Refund | None]:
        with pytest.raises(TypeError, match="cannot tell"):
            decoder(wanted)


def test_through_the_server(client: vectord.Client, queue: str) -> None:
    def extract() -> Invoice:
        return YEN

    worker = vectord.Worker(queue)

    @worker.task
    def echo(given: Any) -> Any:
        return given

    @worker.task
    def book(given: Invoice, task: vectord.RunningTask) -> list[Invoice]:
        step = task.step("extract", extract)
        child = task.call("child", echo, given, returns=Invoice)  # so that the step is replayed
        numbers = [10**30]
        task.submit(queue, numbers, type="echo", metadata={"follows": True})
        numbers.clear()
        return [given, step, child]

    @worker.task
    def leak(task: vectord.RunningTask) -> None:
        task.step("secret", lambda: pydantic.SecretStr("swordfish"))

    with worker:
        ids = [client.tasks.submit(queue, YEN, type="book"), client.tasks.submit(queue, type="leak")]
        booked, failure = client.tasks.results(ids, return_exceptions=True, timeout=GIVE_UP_SECONDS)
        assert [Invoice.model_validate(one) for one in booked] == 3 * [YEN]
        assert failure.code == "invalid_result"
        [follower] = [task for task in client.tasks.list(queue=queue) if task.metadata]
        assert client.tasks.result(follower.task_id) == [10**30]
    client.states.set(queue, bytearray(b"\xff"))
    assert client.states.get(queue).value == b"\xff"
    with pytest.raises(ValueError, match="nan"):
        client.states.set(queue, [math.nan])
