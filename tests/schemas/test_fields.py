"""Every field of every event accepts values at its bounds and rejects values beyond them."""

from decimal import Decimal
from math import inf, nextafter
from typing import Annotated

import msgspec
import pytest

from quorum.ledger.money import to_cent
from quorum.schemas.base import Event
from quorum.schemas.checks import check
from quorum.schemas.codec import Catalogue, decode, encode
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.control import RulesChanged
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.targets import Target
from quorum.schemas.events.verdicts import (
    InstructionPart,
    QuestionAsked,
    VerdictGiven,
)
from quorum.schemas.fields import MAX_AMOUNT, MAX_PAID, MAX_PRICE, MAX_SIZE, MIN_PRICE, MIN_SIZE, PRICE
from quorum.schemas.topics import EVENT_TYPES
from tests.support.schemas.bounds import (
    BAD_NUMBERS,
    CASES,
    ENUMS,
    GOOD_NUMBERS,
    LIMITS,
    MAY_BE_EMPTY,
    MULTILINE,
    NAME_CHARS,
    NUMBERS,
    RECORDS,
    TEXTS,
    as_type_of,
    changed,
    fields_of,
    part_of,
)
from tests.support.schemas.samples import full


def assert_refused(path: str, value: object) -> None:
    event, field = changed(path, value)
    with pytest.raises(RefusedError) as refusal:
        check(event)
    assert (refusal.value.event, refusal.value.field) == (type(event).__name__, field)
    assert refusal.value.event_id == event.id
    assert refusal.value.reason


def assert_refused_as_read(path: str, value: object) -> None:
    """Assert that the value is rejected for the same reason in an event and in its encoded bytes."""
    assert_refused(path, value)
    event, _ = changed(path, value)
    assert reading_refusal(encode(event)) == checking_refusal(event)


def checking_refusal(event: Event) -> str:
    with pytest.raises(RefusedError) as refusal:
        check(event)
    return str(refusal.value)


def reading_refusal(payload: bytes) -> str:
    with pytest.raises(RefusedError) as refusal:
        decode(payload)
    return str(refusal.value)


def assert_accepted(path: str, value: object) -> None:
    event, _ = changed(path, value)
    check(event)
    assert decode(encode(event)) == event


def test_the_tables_cover_every_field_exactly_once() -> None:
    numbers = [path for paths in NUMBERS.values() for path in paths.split()]
    assert sorted(numbers) == sorted(fields_of(int, float, Decimal))
    lines = [path for paths in MULTILINE.values() for path in paths.split()]
    assert len(lines) == len(set(lines))
    texts = set(TEXTS)
    assert set(lines) < texts
    assert set(MAY_BE_EMPTY.split()) < texts


@pytest.mark.parametrize(("path", "rule"), CASES)
def test_rejects_a_number_beyond_its_bounds(path: str, rule: str) -> None:
    for number in BAD_NUMBERS[rule]:
        value = as_type_of(path, number)
        if value is not None:
            assert_refused_as_read(path, value)


@pytest.mark.parametrize(("path", "rule"), [case for case in CASES if not case[0].startswith(("Bar", "Quote"))])
def test_accepts_a_number_at_its_bounds(path: str, rule: str) -> None:
    for number in GOOD_NUMBERS[rule]:
        value = as_type_of(path, number)
        if value is not None:
            assert_accepted(path, value)


@pytest.mark.parametrize("path", fields_of(float))
def test_a_float_field_accepts_only_finite_floats(path: str) -> None:
    for value in (float("nan"), float("inf"), -float("inf"), 1, True, Decimal(1), "1"):
        assert_refused(path, value)


@pytest.mark.parametrize("path", fields_of(int))
def test_an_integer_field_accepts_only_64_bit_integers(path: str) -> None:
    for value in (2**63, -(2**63) - 1, 10**30, True, 1.0, "1"):
        assert_refused(path, value)


@pytest.mark.parametrize("path", fields_of(Decimal))
def test_a_decimal_field_accepts_only_finite_decimals_of_bounded_length(path: str) -> None:
    for number in ("NaN", "sNaN", "Infinity", "-Infinity", "1E+2", "1E+999999", "1E-41", "1" * 41):
        assert_refused(path, Decimal(number))
    for value in (1.0, 1, "1"):
        assert_refused(path, value)


@pytest.mark.slow
def test_rejects_a_text_longer_than_its_limit() -> None:
    for path in TEXTS:
        limit = LIMITS.get(path, NAME_CHARS)
        assert_accepted(path, "é" * limit)
        assert_refused_as_read(path, "x" * (limit + 1))
        assert_refused_as_read(path, "é" * (limit + 1))


def test_rejects_an_empty_text_unless_the_field_allows_it() -> None:
    for path in TEXTS:
        if path in MAY_BE_EMPTY.split():
            assert_accepted(path, "")
        else:
            assert_refused_as_read(path, "")


@pytest.mark.slow
def test_rejects_texts_that_could_control_a_terminal_or_break_a_log_line() -> None:
    for path in TEXTS:
        for mark in ("\x00", "\x1b[2J", "\x07", "\x7f"):
            assert_refused_as_read(path, f"a{mark}b")
        for mark in ("\ud800", "\udfff"):
            assert_refused(path, f"a{mark}b")
        assert_refused(path, b"bytes")
        for mark in ("\n", "\r\n", "\t", "\x92", "\u2028", "\u202e"):
            if path in LIMITS:
                assert_accepted(path, f"a{mark}b")
            else:
                assert_refused_as_read(path, f"a{mark}b")
        assert_accepted(path, "Zoë: 50 % “quoted” \\ \U0001f600 \u200d \u05d0")


@pytest.mark.parametrize("path", ENUMS)
def test_rejects_a_word_outside_the_fields_list(path: str) -> None:
    for value in ("", "perhaps", 1):
        assert_refused(path, value)
    is_optional = path in (
        "VotePart.plan",
        "OutcomeMeasured.timeframe",
        "OutcomeMeasured.regime",
        "TermsPart.rule",
        "AlertRaised.kind",
        "OrderRequested.auction",
        "Leg.at",
        "VerdictFailed.code",
        "AdviceGiven.consensus",
    )
    (assert_accepted if is_optional else assert_refused)(path, None)


@pytest.mark.parametrize("path", fields_of(bool))
def test_a_flag_accepts_only_true_and_false(path: str) -> None:
    for value in (0, 1, "true"):
        assert_refused(path, value)
    (assert_accepted if path == "PastCall.was_correct" else assert_refused)(path, None)


@pytest.mark.parametrize("path", fields_of(bytes))
def test_rejects_bytes_too_long_for_a_record(path: str) -> None:
    assert_accepted(path, b"\xff" * 700_000)
    assert_refused_as_read(path, b"x" * 700_001)
    assert_refused(path, "text")


@pytest.mark.parametrize("path", fields_of(tuple))
def test_a_list_has_a_maximum_length_and_items_of_its_own_type(path: str) -> None:
    name, field = path.split(".")
    items = getattr(part_of(RECORDS[name]), field) or (0.5,)  # the first golden bar has no spreads
    item = items[-1 if field == "depth" else 0]  # only empty levels may repeat
    if isinstance(item, Target):  # the most must fit into one record
        item = Target(instrument=item.instrument, legs=())
    limits = {
        "BarClosed.spreads": 4,
        "QuoteTicked.depth": 396,
        "HistoryGiven.bars": 5_000,
        "HistoryGiven.calls": 1_000,
        "RecordGiven.calls": 1_000,
        "RecordGiven.votes": 1_000,
        "QuestionAsked.prompt": 5_000,
        "TargetsStated.targets": 10_000,
    }
    limit = limits.get(path, 100)
    assert_accepted(path, (item,) * limit)
    assert_refused_as_read(path, (item,) * (limit + 1))
    assert_refused(path, [item])
    for stranger in (None, "1" if type(item) is float else 1.0, full(RulesChanged)):
        event, place = changed(path, (item, stranger))
        with pytest.raises(RefusedError) as refusal:
            check(event)
        assert refusal.value.field == f"{place}[1]"


@pytest.mark.parametrize(
    ("changes", "field"),
    [
        ({"order_pct": float("nan")}, "changes.order_pct"),
        ({"order_pct": float("inf")}, "changes.order_pct"),
        ({"order_pct": -1.0}, "changes.order_pct"),
        ({"order_pct": 1}, "changes.order_pct"),
        ({"": 1.0}, "changes."),
        ({"a\nb": 1.0}, "changes.a\\nb"),
        ({f"limit{n}": 1.0 for n in range(101)}, "changes"),
        ([], "changes"),
    ],
)
def test_every_name_and_value_in_a_rule_change_is_checked(changes: object, field: str) -> None:
    event = msgspec.structs.replace(full(RulesChanged), changes=changes)
    with pytest.raises(RefusedError) as refusal:
        check(event)
    assert refusal.value.field == field


@pytest.mark.parametrize(
    "changes",
    [{"order_pct": -1.0}, {"order_pct": 1.1e18}, {"": 1.0}, {"a\nb": 1.0}, {f"limit{n}": 1.0 for n in range(101)}],
)
def test_a_rule_change_is_rejected_for_the_same_reason_when_decoded(changes: dict[str, float]) -> None:
    event = msgspec.structs.replace(full(RulesChanged), changes=changes)
    assert reading_refusal(encode(event)) == checking_refusal(event)


def test_bounds_are_enforced_to_the_last_digit() -> None:
    """The tables contain only values that a JSON Schema can tell apart. These are just beyond the bounds."""
    for path, lowest, highest in (
        ("OrderFilled.price", "1E-20", "10000000000000"),
        ("OrderFilled.quantity", "1E-18", 10**18),
    ):
        assert_refused_as_read(path, Decimal(lowest) * Decimal("0.999"))
        assert_refused_as_read(path, Decimal(highest) + Decimal("0.001"))
    assert_refused_as_read("TradeTicked.price", nextafter(1e-18, 0))
    assert_refused_as_read("TradeTicked.price", nextafter(1e12, inf))
    assert_refused_as_read("QuoteTicked.bid_size", nextafter(1e18, inf))


def test_arithmetic_on_allowed_prices_and_sizes_does_not_overflow() -> None:
    largest = MAX_PRICE / MIN_PRICE
    smallest = MIN_PRICE * MIN_SIZE
    assert (largest * 100) ** 4 < inf
    assert smallest**4 > 0
    notional = Decimal(repr(MAX_PAID)) * Decimal(repr(MAX_SIZE))
    assert notional <= Decimal(repr(MAX_AMOUNT))
    assert to_cent(notional) == notional
    assert to_cent(Decimal(repr(MAX_AMOUNT))) == Decimal(repr(MAX_AMOUNT))


class Unbounded(Event, frozen=True, kw_only=True):
    """An event type whose fields declare no bounds to msgspec."""

    count: int = 0
    name: str = ""
    names: tuple[str, ...] = ()
    blob: bytes = b""
    map: dict[str, float] = msgspec.field(default_factory=dict)
    share: Annotated[float, msgspec.Meta(extra={"range": PRICE})] = 1.0
    amount: Decimal = Decimal(0)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("count", 2**63),
        ("name", "x" * 513),
        ("names", ("",) * 101),
        ("names", ("", "x" * 513)),
        ("blob", b"x" * 700_001),
        ("map", {f"name{n}": 1.0 for n in range(101)}),
        ("map", {"x" * 513: 1.0}),
        ("share", 0.0),
        ("amount", Decimal(10**32)),
    ],
)
def test_fields_without_msgspec_bounds_are_checked_too(field: str, value: object) -> None:
    at = full(RulesChanged).observed_at
    event = msgspec.structs.replace(Unbounded(id="u-1", key="k", occurred_at=at, observed_at=at), **{field: value})
    with pytest.raises(RefusedError) as refusal:
        Catalogue((Unbounded,), {}).decode(encode(event))
    assert str(refusal.value) == checking_refusal(event)


@pytest.mark.parametrize("factor", ["x" * 2_001, "\x00", 1.0])
def test_a_key_factor_is_checked_like_any_text(factor: object) -> None:
    event = msgspec.structs.replace(full(VerdictGiven), key_factors=("fine", factor))
    with pytest.raises(RefusedError) as refusal:
        check(event)
    assert refusal.value.field == "key_factors[1]"


@pytest.mark.parametrize("kind", EVENT_TYPES, ids=lambda kind: kind.__name__)
def test_rejects_none_unless_the_field_is_optional(kind: type[Event]) -> None:
    sample = full(kind)
    if isinstance(sample, OrderRequested):
        sample = msgspec.structs.replace(sample, order_type="market")
    for field in msgspec.structs.fields(kind):
        event = msgspec.structs.replace(sample, **{field.name: None})
        if field.name == "cost_usd":  # no cost is a cost of zero
            assert event == msgspec.structs.replace(sample, cost_usd=Decimal(0))
        elif field.default is None:
            assert getattr(decode(encode(event)), field.name) is None
        else:
            with pytest.raises(RefusedError) as refusal:
                check(event)
            assert refusal.value.field == field.name


def test_rejects_a_prompt_too_long_for_a_record() -> None:
    part = InstructionPart(text="x" * 20_000)
    fits = msgspec.structs.replace(full(QuestionAsked), prompt=(part,) * 44)
    check(fits)
    assert decode(encode(fits)) == fits
    with pytest.raises(RefusedError, match=r"prompt .* over the limit of 900,000"):
        check(msgspec.structs.replace(fits, prompt=(part,) * 45))
