"""No mix of a live book's features stops its desk, and restarts change nothing."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.fuzz.mixed_books import case_of
from tests.fuzz.mixed_host import Host
from tests.tiers import sized


@pytest.mark.parametrize("seed", range(sized(60, nightly=400)))
def test_restarts_change_no_event(seed: int) -> None:
    case = case_of(seed)
    restarted, steady = Host(case), Host(replace(case, restarts=set()))
    restarted.run()
    steady.run()
    for one, other in zip(restarted.events, steady.events, strict=True):
        assert one == other, case.options
