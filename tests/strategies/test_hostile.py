"""Hostile and broken strategy files: `check` names each problem in one sentence, and none causes an order.

Every file would go long at once if its problem went unnoticed.
"""

from __future__ import annotations

import sys
from contextlib import suppress

import pytest

from quorum.agents.series.evaluate import Runtime
from quorum.replay import rule_check
from quorum.schemas.book.code import Code
from quorum.schemas.errors import QuorumError
from quorum.strategies.load import load
from tests.replay.market import IDS, Market, engine_of
from tests.replay.memorylog import MemoryLog
from tests.strategies.rules import STATE, rule_book, rule_file

IN_THE_RULE = {
    "reads the clock": ["import time", "from datetime import datetime", "import time as t", "import calendar"],
    "reaches the network": ["import socket", "import urllib.request", "from http import client", "import requests"],
    "reaches files": ["import os", "from pathlib import Path", "import sys", "import subprocess", "import pickle"],
    "is random": ["import random", "from secrets import randbits", "import uuid"],
    "another machine": ["import numpy as np", "from numpy.random import rand", "import pandas"],
    "cannot be imported": [
        "import ctypes",
        "import gc",
        "import inspect",
        "import importlib",
        "import threading",
        "from . import other",
        "from quorum import replay",
        "import quorum.cli.main",
        "from typing import sys",
        "math.sin(1)",
    ],
    "reads from outside": ["open('future.csv')", "input()", "reader = open"],
    "writes outside": ["print(bar)"],
    "differs from run to run": [
        "id(bar)",
        "hash('a')",
        "set()",
        "{'a', 'b'}",
        "{x for x in 'ab'}",
        "{}.keys() | 'ab'",
        "view = {}.keys()",
    ],
    "not available": [
        "eval('1')",
        "exec('1')",
        "globals()",
        "vars()",
        "getattr(bar, 'x')",
        "__import__('os')",
        "exit()",
    ],
    "reach into the interpreter": [
        "bar.__class__",
        "rsi.function.__globals__",
        "(x for x in ()).gi_frame.f_back",
        "'{0.__class__}'.format(bar)",
        "ValueError.mro()",
    ],
    "reach into objects": ["match bar:\n    case tuple(__class__=kind): pass"],
    "lost in a restart": ["global seen"],
    "would hide state": ["wanted.count = 1", "math.pi = 3", "for math.e in (1,): pass"],
    "closure": ["def later(): return bar", "later = lambda: bar", "class Box: pass"],
    "hidden state": ["yield LONG"],
    "hide a failure": ["try: 1 / 0\nexcept Exception: pass", "with bar: pass"],
    "reserved": ["__builtins__ = {}"],
    "not a name": ["bar.instrument == 'ETH'", "eth = 'ETH'\nbar.instrument in (eth,)"],
    "equal numbers": ["last is LONG"],
    "a loop runs more than": [
        "while True: pass",
        "for _ in range(10_000_000_000): pass",
        "sum(range(10_000_000_000))",
        "xs = [1]\nfor x in xs: xs.append(x)",
        "for i in range(1000):\n    for j in range(1000): pass",
    ],
    "calls itself": ["wanted(bar, last)"],
    "ZeroDivisionError": ["1 / 0", "1 / round(1, -100_000_000)"],
    "IndexError": ["bar[99]"],
    "AssertionError": ["assert last"],
    "AttributeError": ["bar.next"],
    "OverflowError": ["9 ** 9 ** 9"],
    "no good": ["raise ValueError('\\x1b[2Jno\\n good')"],
    "is not defined": ["tomorrow"],
    "above 0": [
        "math.log(0)",
        *(f"return Want(LONG, {x})" for x in ("stop=math.nan", "stop=0", "target=-1", "limit=math.inf", "minutes=-5")),
    ],
    "from -1 to 1": ["return math.nan", "return math.inf", "return 100", "return Want(math.nan)"],
    "not a position": ["return 'BUY'", "return [[LONG]]", "return LONG, None", "return Want(LONG, reason=5)"],
    "only as a parameter": ["if rsi(14) < 30: pass", "close[1]", "if close == 1: pass"],
    "invalid syntax": ["if if"],
}
ABOVE_THE_RULE = {
    "can change": [
        "seen = []",
        "seen = {}",
        "x = ([],)\nfor _ in range(3000): x = (x, x)",
        "seen = ([],)",
        "seen = (x for x in range(9))",
        "remember = [].append",
        "def helper(seen=[]): pass",
        "class Box(NamedTuple):\n    seen: list = []",
        "hidden = sma([])",
    ],
    "hide state": ["class Box:\n    seen = 0", "seen = []\ndel seen"],
    "a loop runs more than": ["while True: pass"],
    "calls itself": ["def a(): b()\ndef b(): a()"],
    "exactly one": ["@rule\ndef other(bar, last): return LONG"],
    "defined twice": ["@rule\ndef wanted(bar, last): return FLAT", "def cap(): pass\ncap = 5"],
    "bar, last": ["@indicator\ndef other(market): return 1"],
}
PARAMETERS = {
    "a period must be": ["x=window(10_000_000)", "x=window(-1)"],
    "can be saved": [", ".join(f"x{n}=window({5000 - n})" for n in range(9))],
    "finite number": ["x=math.nan", "x='text'"],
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
    ("only numbers", rule_file("return LONG, State([0] * 1000)", "state=State()", STATE)),
    ("in place of its State", rule_file("return LONG, (*state, 1)", "state=State()", STATE)),
    ("nested loops", rule_file("[0 for i in range(9999) for j in range(9999) if not j]\nreturn LONG")),
    ("nested loops", rule_file("while not idle(): pass", above="def idle():\n    for i in range(9999): pass")),
    ("never called", with_indicator("math.nan")),
    ("became inf", with_indicator("math.inf")),
    ("became nan", with_indicator("1 if math.isnan(last) else math.nan")),
    ("return a number", with_indicator("None")),
]


def refusal(code: Code) -> str:
    with pytest.raises(QuorumError) as raised:
        list(rule_check.check_rule(rule_book(code, IDS), code, next(Market(1, 30).frames()), []))
    return str(raised.value)


def test_there_are_over_a_hundred_files() -> None:
    assert len({code for _, code in FILES}) > 100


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
    with suppress(QuorumError):
        list(engine_of(rule_book(code, IDS), log, runtime=Runtime(load)).run(Market(1, 30).frames()))
    return log.lines.get("orders", [])


@pytest.mark.slow
def test_check_ends_loops_that_are_each_within_bounds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rule_check, "MAX_CPU_S", 1.0)
    assert "takes too long" in refusal(rule_file("return sum(max(range(99_999)) for i in range(99_999))"))


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux limits the memory of a process")
def test_check_ends_a_rule_that_fills_the_memory() -> None:
    assert "MemoryError" in refusal(rule_file("return len([0] * 300_000_000) > 0"))
