"""Each field of the desk's state has one writer: the stage after which its module in `agents/state` is named.

Two checks complement each other. One watches assignments while books trade, and so knows the class of each object. The
other reads all the code, including rare paths, and also finds changes to the contents of dicts and lists.
"""

import ast
import inspect
import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import get_type_hints

import pytest

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.risk.headroom import ApprovedSize
from quorum.agents.risk.limits import Exposure
from quorum.agents.state.goals import Goal
from quorum.market.bars import Candle
from tests.support.simulation.live import LiveHost
from tests.support.simulation.options import mixed_options, scenario_with

AGENTS = Path(__file__).parents[2] / "agents"
STAGES = "ingestion", "consensus", "rollout", "memory", "accounts", "breakers", "goals", "risk", "orders"
NOT_STAGES = "executor", "text", "policy", "state"
VALUES = Candle, OrderIntent, ApprovedSize, Exposure
"""Objects that are passed around and are no stage's state. In the code alone, their fields look like any other."""
BUILDERS = "__init__", "_start_state", "restore"
MUTATORS = {"add", "append", "clear", "extend", "insert", "pop", "popitem", "remove", "setdefault", "sort", "update"}
SEEDS = [0, 1, *(pytest.param(n, marks=pytest.mark.nightly if n % 13 else pytest.mark.slow) for n in range(2, 100))]


def declared_owners(shared: type) -> Iterator[tuple[str, str]]:
    """Yield each saved field of `Desk` or `InstrumentState` with the writer that its paragraph names."""
    owner = ""
    for line in inspect.getsource(shared).splitlines():
        if heading := re.match(r"    # Written by `(\w+)`", line):
            owner = heading[1]
        elif field := re.match(r"    (\w+): ", line):
            yield field[1], owner


def all_owners() -> dict[tuple[type, str], str]:
    """Return the one writer of each field, by class and name."""
    shared_classes: tuple[type, ...] = Desk, InstrumentState
    owners = {(shared, name): owner for shared in shared_classes for name, owner in declared_owners(shared)}
    for stage in STAGES:
        module = import_module(f"quorum.agents.state.{stage}")
        for _, record in inspect.getmembers(module, inspect.isclass):
            if record.__module__ == module.__name__ and not is_immutable(record):
                owners |= {(record, name): stage for name in get_type_hints(record)}
    return owners


def is_immutable(record: type) -> bool:
    config = getattr(record, "__struct_config__", None)
    return issubclass(record, tuple) or (config is not None and config.frozen)


def writer_of(module: str) -> str:
    """Return the part of `agents` that a module belongs to. Methods of a stage's state count as that stage."""
    parts = module.removeprefix("quorum.agents.").split(".")
    if parts[0] == "state":
        return parts[1]
    return "step" if parts[0] in ("delivery", "skipping") else parts[0]  # both are parts of the step


OWNERS = all_owners()


def test_each_saved_field_names_its_writer() -> None:
    for shared in Desk, InstrumentState:
        owners = dict(declared_owners(shared))
        assert owners.keys() == shared.__annotations__.keys()
        assert set(owners.values()) <= {*STAGES, "commands", "step", "desk", "instrument", "agenda"}


# While books trade


@pytest.fixture
def trespasses(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Collect the assignments to a field that come from outside its owner."""
    found = set()

    def watch(record: type) -> None:
        assign = record.__setattr__

        def checked(state: object, name: str, value: object) -> None:
            caller = sys._getframe(1)
            module = caller.f_globals["__name__"]
            is_being_built = caller.f_code.co_name in BUILDERS or not hasattr(state, name)
            owner = OWNERS.get((record, name))
            if owner and not is_being_built and writer_of(module) != owner:
                found.add(f"{module} writes {record.__name__}.{name}")
            assign(state, name, value)  # type: ignore[call-arg, arg-type]

        monkeypatch.setattr(record, "__setattr__", checked)

    for record in {record for record, _ in OWNERS}:
        watch(record)
    return found


@pytest.mark.parametrize("seed", SEEDS)
def test_only_its_owner_assigns_a_field(seed: int, trespasses: set[str]) -> None:
    LiveHost(scenario_with(seed, mixed_options(seed, "restarts"))).run()
    assert trespasses == set()


def test_another_writer_is_found(trespasses: set[str]) -> None:
    Goal().side = 1
    assert trespasses == {f"{__name__} writes Goal.side"}


# In the code


def fields_in(value: ast.expr, aliases: dict[str, set[str]]) -> set[str]:
    """Return the fields whose dict or list an expression may stand for, as `x.lots`, `x.lots[k]` or a variable does."""
    match value:
        case ast.Attribute():
            return {value.attr}
        case ast.Subscript():
            return fields_in(value.value, aliases)
        case ast.Call(func=ast.Attribute(attr="get" | "setdefault", value=container)):
            return fields_in(container, aliases)
        case ast.IfExp():
            return fields_in(value.body, aliases) | fields_in(value.orelse, aliases)
        case ast.Name():
            return aliases.get(value.id, set())
    return set()


def written_in(function: ast.FunctionDef) -> Iterator[tuple[int, str]]:
    """Yield the line and the name of each field that a function assigns, or whose contents it changes."""
    aliases: dict[str, set[str]] = defaultdict(set)
    for node in ast.walk(function):
        match node:
            case ast.Assign(targets=[ast.Name(id=name)]) | ast.NamedExpr(target=ast.Name(id=name)):
                aliases[name] |= fields_in(node.value, aliases)
            case ast.For(target=ast.Name(id=name), iter=ast.Tuple(elts=values)):
                aliases[name].update(*(fields_in(each, aliases) for each in values))

    for node in ast.walk(function):
        match node:
            case ast.Attribute(value=ast.Name(id="self")):
                pass
            case ast.Attribute(ctx=ast.Store() | ast.Del()) | ast.Subscript(ctx=ast.Store() | ast.Del()):
                yield from ((node.lineno, name) for name in fields_in(node, aliases))
            case ast.Call(func=ast.Attribute(attr=method, value=container)) if method in MUTATORS:
                yield from ((node.lineno, name) for name in fields_in(container, aliases))


def trespasses_in(module: str, source: str) -> set[str]:
    """Return the writes in a module to a name that is only a field of other stages."""
    writers = defaultdict(set)
    for (_, name), owner in OWNERS.items():
        if not any(name in each.__annotations__ for each in VALUES):
            writers[name].add(owner)

    functions = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.FunctionDef)]
    writes = {write for each in functions if each.name not in BUILDERS for write in written_in(each)}
    return {
        f"{module}:{line} writes {name}"
        for line, name in writes
        if name in writers and writer_of(module) not in writers[name]
    }


def test_no_code_changes_a_field_of_another_stage() -> None:
    found = set()
    for path in AGENTS.rglob("*.py"):
        parts = path.relative_to(AGENTS).with_suffix("").parts
        if parts[0] not in NOT_STAGES:
            found |= trespasses_in(".".join(parts), path.read_text())
    assert sorted(found) == []


@pytest.mark.parametrize(
    "code",
    [
        "desk.postponed[name] = None",
        "desk.active_instruments.pop(name)",
        "del desk.breakers.suspended[name][rule]",
        "lots = instrument.orders.lots; lots.clear()",
        "instrument.decide_at_bar_count += 1",
    ],
)
def test_a_change_by_another_stage_is_found_in_its_code(code: str) -> None:
    assert trespasses_in("risk.checks", f"def check(): {code}")


@pytest.mark.parametrize("module", ["step", "delivery"])
def test_the_step_calls_each_stage_only_through_its_door(module: str) -> None:
    tree = ast.parse((AGENTS / f"{module}.py").read_text())
    imports = [node for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)]
    names = {f"{node.module}.{each.name}".removeprefix("quorum.agents.") for node in imports for each in node.names}
    of_stages = {name for name in names if name.split(".")[0] in (*STAGES, "commands")}
    assert of_stages
    assert [name for name in of_stages if not name.endswith(".stage")] == []
