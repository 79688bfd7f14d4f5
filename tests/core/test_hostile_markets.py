"""The reconciling core in hostile markets. `python -m tests.core.hostile` runs more of them."""

from __future__ import annotations

import pytest

from quorum.schemas.codec import encode_lines
from tests.core.hostile import covered_scenario, faults, run
from tests.tiers import sized

FOUND_FAULTS = 72, 160, 169, 215, 304, 365, 525, 1_050, 1_484, 1_503, 1_780


@pytest.mark.parametrize("seed", sorted({*range(sized(15, nightly=500)), *FOUND_FAULTS}))
def test_the_checker_finds_nothing(seed: int) -> None:
    scenario = covered_scenario(seed)
    assert [*faults(scenario, run(scenario))] == []


@pytest.mark.parametrize("seed", range(sized(5, nightly=100)))
def test_neither_snapshots_nor_the_size_of_frames_change_a_byte(seed: int) -> None:
    done = run(scenario := covered_scenario(seed))
    assert encode_lines(done.audited(restart_every=23)) == encode_lines(done.events)
    assert encode_lines(run(scenario, frame_rows=7).events) == encode_lines(done.events)
