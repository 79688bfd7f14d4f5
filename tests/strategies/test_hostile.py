"""Broken strategy files: `check` names each problem in one sentence, and none causes an order.

Every file would go long at once if its problem went unnoticed.
"""

from contextlib import suppress

import pytest

from quorum.replay import rule_check
from quorum.schemas.book.code import Code
from quorum.schemas.errors import QuorumError
from tests.support.replay.market import IDS, Market, engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.strategies.rules import STATE, rule_book, rule_file

IN_THE_RULE = {
    "ModuleNotFoundError": ["import nompy"],
    "SystemExit": ["raise SystemExit"],
    "RecursionError": ["wanted.function(bar, last)"],
    "MemoryError": ["[0] * 10**15"],
    "ZeroDivisionError": ["1 / 0"],
    "IndexError": ["bar[99]"],
    "AssertionError": ["assert last"],
    "AttributeError": ["bar.next"],
    "OverflowError": ["9.0 ** 9 ** 9"],
    "no good": ["raise ValueError('\\x1b[2Jno good\\nat all')"],
    "is not defined": ["tomorrow"],
    "above 0": [
        *(
            f"return Want(LONG, {x})"
            for x in ("stop=math.nan", "stop=0", "take_profit=-1", "limit=math.inf", "minutes=-5")
        ),
    ],
    "from -1 to 1": ["return math.nan", "return math.inf", "return 100", "return Want(math.nan)"],
    "not a position": ["return 'BUY'", "return [[LONG]]", "return LONG, None", "return Want(LONG, reason=5)"],
    "only as a parameter": ["if rsi(14) < 30: pass", "close[1]", "if close == 1: pass"],
    "invalid syntax": ["if if"],
}
ABOVE_THE_RULE = {
    "SystemExit": ["raise SystemExit"],
    "exactly one": ["@rule\ndef other(bar, last): return LONG"],
    "bar, last": ["@indicator\ndef other(market): return 1"],
}
PARAMETERS = {
    "a period must be": ["x=window(10_000_000)", "x=window(-1)"],
    "finite number": ["x=close + math.nan", "x=close + 'text'"],
    "not a timeframe": ["x=close.every('-1h')"],
    "cannot be built": ["x=close.every('90s')"],
    "book's instruments": ["x=close.of('SOL')"],
    "must call its indicator": ["x=rsi"],
    "has no `tomorrow`": ["x=close.tomorrow"],
    "has no value for": ["x"],
}


def with_indicator(value: str) -> Code:
    return rule_file("return LONG", "x=sma(2, mine())", f"@indicator\ndef mine(bar, last): return {value}")


FILES = [
    *((words, rule_file(f"{line}\nreturn LONG")) for words, lines in IN_THE_RULE.items() for line in lines),
    *((words, rule_file("return LONG", above=line)) for words, lines in ABOVE_THE_RULE.items() for line in lines),
    *((words, rule_file("return LONG", line)) for words, lines in PARAMETERS.items() for line in lines),
    ("not a position", rule_file("return LONG, (*state, 1)", "state=State()", STATE)),
    ("never called", with_indicator("math.nan")),
    ("became inf", with_indicator("math.inf")),
    ("became nan", with_indicator("1 if math.isnan(last) else math.nan")),
    ("return a number", with_indicator("None")),
]


def refusal(code: Code) -> str:
    with pytest.raises(QuorumError) as raised:
        list(rule_check.check_rule(rule_book(code, IDS), code, next(Market(1, 30).frames()), []))
    return str(raised.value)


@pytest.mark.parametrize(("words", "code"), FILES)
def test_check_names_the_problem_and_no_order_follows(words: str, code: Code) -> None:
    sentence = refusal(code)
    assert sentence.startswith("mine.py")
    assert words in sentence
    assert sentence.isprintable()
    assert not orders_of(code)


def test_a_sound_file_does_cause_an_order() -> None:
    assert orders_of(rule_file("return LONG"))


def orders_of(code: Code) -> list[bytes]:
    log = MemoryLog()
    with suppress(Exception):
        list(engine_of(rule_book(code, IDS), log).run(Market(1, 30).frames()))
    return log.lines.get("orders", [])


@pytest.mark.slow
def test_check_ends_an_endless_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rule_check, "MAX_CPU_S", 1.0)
    assert "takes too long" in refusal(rule_file("while True: pass"))
