"""A matrix never reports what an earlier version of the user's modules or data files gave."""

import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorum.research.experiments import sweep_runner
from quorum.runs.study import Study
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, write_book

SIDES = {
    "module": "__import__('own_side').SIDE",
    "data file": "int(__import__('pathlib').Path('side.txt').read_text())",
}


@pytest.fixture(autouse=True)
def _in_a_new_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.chdir(tmp_path)
    import_bars(tmp_path, "ACME@us", dates("2024-03-04", 10, weekdays=True), range(100, 110))
    Path("matrix.yaml").write_text(json.dumps({"books": ["book.yaml"], "parameters": {"risk.order_pct": [50]}}))
    yield
    sys.modules.pop("own_side", None)


def write_strategy(side: str) -> None:
    write_book(Path.cwd(), ["ACME@us"], side)
    rule = Path("rule.py")
    rule.write_text(f"import sys\nsys.dont_write_bytecode = True\nsys.path.insert(0, '.')\n{rule.read_text()}")


def sweep_with(side: int) -> str:
    Path("own_side.py").write_text(f"SIDE = {side}\n")
    Path("side.txt").write_text(str(side))
    return quorum("sweep", "matrix.yaml", "--workers", "1", "--out", "out").out


def is_gain() -> bool:
    return (Study.read(Path("out")).rows[0].metrics["total_return_pct"] or 0) > 0


@pytest.mark.slow
@pytest.mark.parametrize("source", SIDES)
def test_a_finished_matrix_runs_the_users_code_again(source: str) -> None:
    write_strategy(SIDES[source])
    sweep_with(1)
    assert is_gain()
    sweep_with(-1)
    assert not is_gain()


@pytest.mark.slow
@pytest.mark.parametrize(("side", "replayed"), [(1, 0), (-1, 1)], ids=["unchanged", "edited"])
def test_an_interrupted_matrix_resumes_unless_a_module_has_changed(
    side: int, replayed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    write_strategy(SIDES["module"])
    with monkeypatch.context() as patched:
        patched.setattr(sweep_runner, "conclude", interrupt)
        sweep_with(1)
    assert f"{replayed} replayed now" in sweep_with(side)
    assert is_gain() == (side > 0)
