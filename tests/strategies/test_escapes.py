"""Files that attack the purity check and the compiler themselves. Each would go long at once if it got through."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from types import FunctionType, MappingProxyType, NoneType
from typing import Any

import pytest

from quorum.agents.series.define import Definition, Series, Want
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError, StoppedError
from quorum.strategies.load import BUILTINS, IMPORTS, MODULES, load
from tests.strategies.rules import STATE, rule_file
from tests.strategies.test_equal import COMPILED, PLAIN, book_with, compiling, replayed
from tests.strategies.test_hostile import refusal

BOX = "class Box(NamedTuple):\n    "
GRAB = "def grab(key): return key\n"
ABOVE_THE_RULE = {
    "reserved": [
        "NamedTuple = tuple\nclass Box(NamedTuple):\n    _fields: tuple = ('x\\nimport os',)",
        "for NamedTuple in (dict,): pass",
        "from quorum import Bar as NamedTuple",
        "(NamedTuple := list)",
        "typing = Want(1)",
        "match {'abs': []}:\n    case {**__builtins__}: pass",
        "match [1]:\n    case [*__spend__]: pass",
        "def helper(__turn__=abs): pass",
        "import math as __plain__",
        "__source__ = 'def wanted(bar, last): return 0.0'",
        "\uff4e\uff4f\uff54 = abs",  # `not`, in letters of full width
        "_\uff3fname__ = 'quorum.agents'",
    ],
    "could hide state": [
        "def keep(kind): return kind\n@keep\n" + BOX + "a: float = 0.0",
        "class Box(NamedTuple, metaclass=dict):\n    a: float = 0.0",
        BOX + "(seen := [])",
        BOX + "a: float = len(seen := [])",
        BOX + "(seen): list = []",
        BOX + "_make: float = 0.0",
        BOX + "a: float = 0.0\n    [].append(1)",
        "class Box(Want):\n    a: float = 0.0",
        "class Box(*[NamedTuple]):\n    a: float = 0.0",
    ],
    "can change": [
        BOX + "a: tuple = ({},)",
        BOX + "a: list\nbox = Box([])",
        "ticket = enumerate(range(99))",
        "ticket = reversed((1, 2))",
        "ticket = zip(range(99))",
        "step = [].append\nkept = (step,)\nstep = 0",
        "view = {1: 2}.values()",
        "error = ValueError([])",
        "count = 0\nticks = ((count := count + 1) for _ in range(99))",
        "def helper(*, seen={}): pass",
        "def helper(seen=[]): pass\nkept = formula(helper)",
        "def hide(function, seen=[]): return function\n@hide\ndef helper(): pass",
        "mark = rule(every='1h')",
        "kind = list[float]",
        "from quorum import risk_check\n@risk_check\ndef cap(entry, account=[]): pass",
        "from quorum import breaker\n@breaker\ndef halt(account=zip()): pass",
    ],
    "closure": [
        GRAB + "@formula\ndef mine(seen=0):\n    return indicator(grab(key=lambda bar, last: seen))()",
        "count = dict(key=lambda: 1)['key']",
        "def max(key): return key\ncount = max(key=lambda: 1)",
        "sorted = dict\ncount = sorted(key=lambda: 1)['key']",
        GRAB + BOX + "sort: float = grab\ncount = Box().sort(key=lambda: 1)",
        "if True:\n    def helper(): pass",
    ],
    "is a set": [
        "def list(view): return view\norder = tuple(list({'a': 1}.keys()) | {'b': 1}.values())",
        "def helper(tuple=abs): return tuple({}.items())",
    ],
    "only for annotations": ["Box = NamedTuple('Box', [('a', 'open(\"RAN\", \"w\")')])"],
    "not subscriptable": ["from typing import Optional\nseen = len(str(Optional[1.0]))"],
    "has no attribute": [
        "from typing import Sequence\nseen = len([Sequence.register(Want)])",
        "from quorum import breaker\ndef halt(account): pass\nforged = breaker(halt)._replace(function=5)",
    ],
    "nested too deeply": ["x = " + "+".join("1" * 900), "x = " + "-" * 9_000 + "1", "x = close" + ".a" * 900],
    "not available": [
        "x = b'a'",
        "x = abs(1 + 2j)",
        *["type X = 1", "def f[T](): pass"] * (sys.version_info >= (3, 12)),
    ],
    "ValueError": ["x = 10\nfor _ in range(14): x *= x\nraise ValueError(x)"],
    "calls itself": [
        "def down(again, n): return n and again(again, n - 1)\nx = down(down, 5)",
        "def down(n): return n and sum(also(k) for k in range(n))\nalso = down\nx = down(2)",
        "def start(function): return function(function, 5)\n@start\ndef down(f, n): return n and f(f, n - 1)",
    ],
    "outside function": ["return 1"],
}
IN_THE_RULE = {
    "as text it differs": [
        "str(zip())",
        "str([{1: (rule,)}])",
        "f'{reversed(())}'",
        "f'{rule!r:.60}'",
        "f'{1:{zip()}}'",
        "'%s' % zip()",
        "'%(a)r' % {'a': zip()}",
        "text = '%s'\ntext %= zip()",
        "sorted([zip()], key=str)",
        "str(ValueError(zip()))",
        "str([].append)",
    ],
    "reach into the interpreter": [
        "'{a.gi_frame}'.format_map({'a': (x for x in ())})",
        "f'{(x for x in ()).gi_frame}'",
        "f'{1:{bar.__class__}}'",
        "bar._\uff3fclass__",
        "(x for x in ()).\uff47i_code",
        "Want._field_defaults.clear()",
        "ema(2).definition.function(bar, last)",
        "'a'.encode('idna')",
        "match 1:\n    case Want._fields: pass",
        "x: bar.__class__ = 1",
        "assert 1, bar.__class__",
    ],
    "would hide state": ["[0 for wanted.seen in (1,)]", "wanted.seen: int = 1", "a, *math.pi = 1, 2"],
    "equal numbers": ["None is last"],
    "not available": ["type(bar)", "super()", "iter(())", "breakpoint()"],
    "is not defined": ["__spend__()", "__source__"],
}
RENEWING = "def idle():\n    for i in range(999): pass\nalso = idle"
FILES = [
    *((words, rule_file("return LONG", above=line)) for words, lines in ABOVE_THE_RULE.items() for line in lines),
    *((words, rule_file(f"{line}\nreturn LONG")) for words, lines in IN_THE_RULE.items() for line in lines),
    ("nested loops", rule_file("for i in range(2_000 * (not last)): also()\nreturn LONG", above=RENEWING)),
    ("only numbers", rule_file("return LONG, State('1.5')", "state=State()", STATE)),
]


@pytest.mark.parametrize(("words", "code"), FILES, ids=[f"{n} {words}" for n, (words, _) in enumerate(FILES)])
def test_check_refuses(words: str, code: Code) -> None:
    sentence = refusal(code)
    assert sentence.startswith("mine.py")
    assert words in sentence


@pytest.mark.parametrize(
    "body",
    [
        "return len(f'{bar} {[1, {2: None}]} {last:.{2}f}' + '%s %d' % ('a', 1) + str(range(3))) > bar.weekday % 7.5",
        "xs = [2, 1]\nxs.sort(key=lambda x: -x)\nreturn min(xs, key=lambda x: x % xs[0]) > 0",
        "xs = [2.0]\nxs[0] **= 2\nformation: float = xs[0] / 4\nreturn formation",
    ],
)
def test_the_same_syntax_is_allowed_where_it_is_harmless(body: str) -> None:
    assert replayed(book_with(rule_file(body)), PLAIN)[0]["orders"]


def test_annotations_are_never_evaluated() -> None:
    load(rule_file("return LONG", "a: 1 / 0 = 1", BOX + "a: 1 / 0 = 0.0\n    b: 'if if' = 0.0\nx: 1 / 0 = 1"))


@pytest.mark.parametrize(
    "code",
    [
        rule_file("return LONG if state.a in (math.nan,) else FLAT, State(math.nan)", "state=State()", STATE),
        rule_file(
            "return LONG if x else FLAT",
            "x=mine()",
            "@indicator\ndef mine(bar, last):\n    return 1.0 if last in (math.nan,) or last == 1 else math.nan",
        ),
    ],
)
def test_the_identity_of_a_nan_holds_no_state_that_a_snapshot_would_lose(code: Code) -> None:
    assert "orders" not in replayed(book_with(code), PLAIN)[0]


@pytest.mark.slow
def test_the_compiler_takes_the_function_that_was_checked_and_no_name_from_the_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORUM_CACHE_DIR", str(tmp_path))
    above = (
        'class Odd(NamedTuple):\n    oddly: float = 0.0\n"""\ndef odd(): return -1.0\n"""\ndef\\\n odd(): return 1.0'
    )
    code = rule_file("return odd(), state._replace(oddly=1)", "state=Odd()", above)
    assert compiling(code) == ""
    assert replayed(book_with(code), COMPILED) == replayed(book_with(code), PLAIN)
    assert ["odd" in each.read_text().lower() for each in tmp_path.glob("*/*.py")] == [False]


@pytest.mark.slow
@pytest.mark.parametrize("body", ["return LONG, Twin(1, 2)", "state = Twin(1, 2)\nreturn LONG, state._replace(a=3)"])
def test_a_record_that_only_looks_like_the_state_fails_compiled_or_not(body: str) -> None:
    code = rule_file(body, "state=State()", STATE + STATE.replace("State", "Twin"))
    compiling(code)
    with pytest.raises(StoppedError, match="in place of its State"):
        replayed(book_with(code), COMPILED)


def reachable(value: object) -> Iterator[Any]:
    """Yield the attributes of a value that a file may read, and its items."""
    for name in dir(value):
        if is_readable(name):
            with suppress(AttributeError):
                yield getattr(value, name)
    yield from value if isinstance(value, tuple) else value.values() if isinstance(value, dict) else ()


@cache
def is_readable(attribute: str) -> bool:
    try:
        load(Code.of("mine.py", f"def read(x): return x.{attribute}"))
    except BookError:
        return False
    return True


def test_no_chain_of_attributes_leads_from_what_is_offered_to_anything_shared_that_can_change() -> None:
    offered = [value for names in (*IMPORTS.values(), BUILTINS) for name, value in names.items() if name[0] != "_"]
    made = ["", 1, 1.0, range(1), zip(strict=True), (x for x in ""), {}.values(), ValueError(), Want(1)]
    offered += MODULES.values()
    layer: list[Any] = [*offered, *made]
    seen: dict[int, Any] = {}
    for _ in range(8):
        seen |= {id(each): each for each in layer}
        found = [(each, part) for each in layer for part in reachable(each) if id(part) not in seen]
        for owner, part in found:  # a dict is harmless if each read makes a new one
            assert type(part) is not dict or not any(part is again for again in reachable(owner))
        layer = list({id(part): part for _, part in found if type(part) not in (int, float, str)}.values())
    methods = ["".join, str.join, Want(1)._replace, vars(Want)["stop"], vars(float)["real"], vars(range)["start"]]
    harmless = {Definition, Series, FunctionType, NoneType, MappingProxyType, dict, *map(type, made + methods)}
    others = [each for each in seen.values() if type(each) not in harmless and not isinstance(each, tuple | int)]
    assert [each for each in others if not any(each is known for known in offered)] == []
