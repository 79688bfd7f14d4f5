"""Kernels are compiled when that pays, and behave the same before and after."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from quorum.agents.common.frame import Columns, Floats, Frame, Ints
from quorum.agents.common.kernels import Specialized, in_place, inlined, kernel
from quorum.runtime import jit
from quorum.schemas.errors import QuorumError

STEP = 1.0
MANY_ROWS = jit.COMPILE_S / jit.ROW_S + 1
SOME_ROWS = jit.LOAD_S / jit.ROW_S + 1


def _step(x: float) -> float:
    return x + STEP


_inner = inlined(_step)


def _two_steps(x: float) -> float:
    return _inner(_inner(x))


@pytest.fixture
def undecided(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[None]:
    """Start like a new process with an empty cache."""
    monkeypatch.setattr(jit.load_numba().config, "CACHE_DIR", str(tmp_path))
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path))
    with jit.forced("auto"), pytest.MonkeyPatch.context() as patch:
        patch.setattr(jit, "process", jit.Process(forced="auto"))
        yield


def _is_compiled_when_called() -> bool:
    new = kernel(_step)
    assert new(1.0) == 2.0
    return new.is_compiled


@pytest.mark.slow
@pytest.mark.usefixtures("undecided")
def test_only_long_work_is_compiled_and_later_processes_load_it(monkeypatch: pytest.MonkeyPatch) -> None:
    jit.expect(SOME_ROWS)
    assert not _is_compiled_when_called()
    with jit.repeated(100):
        jit.expect(MANY_ROWS / 100)
    assert _is_compiled_when_called()
    assert jit.process.compiled_s > 0

    monkeypatch.setattr(jit, "process", jit.Process(forced="auto"))
    with monkeypatch.context() as patch:
        patch.delitem(sys.modules, "numba")
        assert not _is_compiled_when_called()
        jit.expect(SOME_ROWS)
        assert jit.pays(jit.process.expected_s, jit.COMPILE_S, lambda: True)
    assert _is_compiled_when_called()
    assert jit.process.compiled_s == 0


@pytest.mark.slow
@pytest.mark.usefixtures("undecided")
def test_work_that_nobody_announced_adds_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jit, "thread_time", iter(np.arange(10) * 0.6 * jit.COMPILE_S).__next__)
    step = kernel(_step)
    assert [(step(1.0), step.is_compiled) for _ in range(3)] == [(2.0, False), (2.0, False), (2.0, True)]


@pytest.mark.usefixtures("undecided")
def test_live_trading_interprets_while_another_thread_compiles() -> None:
    jit.compile_in_background()
    jit.expect(MANY_ROWS)
    step = kernel(_step)
    with jit.process.compiler:
        assert (step(1.0), step(2.0), step.is_compiled) == (2.0, 3.0, False)
        (compiler,) = (each for each in threading.enumerate() if each.name == "compiler")
    compiler.join()
    assert (step(1.0), step.is_compiled) == (2.0, True)


@pytest.mark.parametrize(
    ("calls", "is_busy"),
    [([(0.001, 0.0001)] * 4_000, True), ([(0.1, 0.0001)] * 4_000, False), ([(2.0, 2.0), *[(0.1, 0.0001)] * 99], False)],
    ids=["busy", "calm", "one burst"],
)
def test_only_lasting_work_ends_the_spare_share(
    calls: list[tuple[float, float]], is_busy: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(jit, "process", jit.Process(spare_share=0.02))
    monkeypatch.setattr(jit, "perf_counter", iter(100 + np.cumsum([after_s for after_s, _ in calls])).__next__)
    for _, took_s in calls:
        jit._spend(took_s)
    assert (jit.process.spare_share == 0) == is_busy


def test_an_unknown_mode_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jit, "process", jit.Process())
    monkeypatch.setenv("QUORUM_KERNELS", "fast")
    with pytest.raises(QuorumError, match="QUORUM_KERNELS"):
        jit.mode()


@kernel
def _edges(integers: Ints, floats: Floats) -> tuple[int, float, bool]:
    return integers[0] + 1, floats[0] / floats[1], floats[0] > 0.0


@pytest.mark.parametrize("mode", ["compiled", "interpreted"])
def test_a_kernel_returns_pythons_numbers_and_never_warns(mode: jit.Mode) -> None:
    with jit.forced(mode):
        assert repr(_edges(np.array([2**63 - 1]), np.array([1.0, 0.0]))) == repr((-(2**63), np.inf, True))
        assert _edges.is_compiled == (mode == "compiled")


@pytest.mark.slow
def test_a_kernels_name_in_the_cache_changes_when_a_record_moves(monkeypatch: pytest.MonkeyPatch) -> None:
    def length(frame: Columns) -> int:
        return len(frame.kind)

    before = kernel(length).name
    assert kernel(length).name == before
    monkeypatch.setattr(Columns, "__module__", "elsewhere")
    assert kernel(length).name != before


def test_a_kernels_name_in_the_cache_changes_with_the_kernels_that_it_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    def named(step: float) -> str:
        here = sys.modules[__name__]
        monkeypatch.setattr(here, "STEP", step)
        monkeypatch.setattr(here, "_inner", inlined(_step))
        outer = kernel(_two_steps)
        assert outer(1.0) == 1.0 + 2.0 * step
        return str(outer.compiled.__qualname__)

    with jit.forced("compiled"):
        once, again, other = map(named, (1.0, 1.0, 2.0))
    assert once == again != other


@in_place
def _second(values: Floats) -> float:
    return float(values[1, 0])


def test_a_specialized_kernel_reads_a_frame_that_was_built_from_any_arrays() -> None:
    times, second = np.arange(2), Specialized(_second)
    whole = np.arange(24.0).reshape(4, 6)
    layouts: list[Any] = [whole[:2], whole[::2], np.asfortranarray(whole[:2]), whole[:2].astype(np.int64)]
    with jit.forced("compiled"):
        for values in layouts:
            frame = Frame(("BTC",), times, times, times, times, times, values)
            assert second.call(frame.values) == values[1, 0]
