"""Numba finds cached code by the kernel's name, so the name must change with every rule that the kernel calls."""

from __future__ import annotations

import sys
from typing import Any

import numpy as np
import pytest

from quorum.agents.frame import Floats, Frame
from quorum.agents.rules.indicators import bucket_of
from quorum.agents.rules.kernels import Specialized, in_place, inlined, kernel

STEP = 1.0


def _step(x: float) -> float:
    return x + STEP


_rule = _step


def _two_steps(x: float) -> float:
    return _rule(_rule(x))


def _named(step: float, monkeypatch: pytest.MonkeyPatch) -> str:
    """Return the name of a kernel that takes two steps of the given length."""
    here = sys.modules[__name__]
    monkeypatch.setattr(here, "STEP", step)
    monkeypatch.setattr(here, "_rule", inlined(_step))
    assert kernel(_two_steps)(1.0) == 1.0 + 2.0 * step
    return _two_steps.__qualname__


def test_a_changed_rule_changes_the_name_of_its_kernel(monkeypatch: pytest.MonkeyPatch) -> None:
    once, again, other = (_named(step, monkeypatch) for step in (1.0, 1.0, 2.0))
    assert once == again != other


@in_place
def _second(values: Floats) -> float:
    return float(values[1, 0])


def test_a_specialized_kernel_reads_a_frame_that_was_built_from_any_arrays() -> None:
    times, second = np.arange(2), Specialized(_second)
    whole = np.arange(24.0).reshape(4, 6)
    layouts: list[Any] = [whole[:2], whole[::2], np.asfortranarray(whole[:2]), whole[:2].astype(np.int64)]
    for values in layouts:
        frame = Frame(("BTC",), times, times, times, times, times, values)
        assert second.call(frame.values) == values[1, 0]


def test_the_bucket_does_not_depend_on_the_last_one() -> None:
    assert all(bucket_of(at, 7, float(last)) == at // 7 for at in range(50) for last in range(-1, 9))
