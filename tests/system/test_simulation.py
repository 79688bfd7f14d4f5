"""A few seeds of the whole system, and the simulation's own promises. `make simulate` runs thousands."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.system.bugs import BUGS, planted
from tests.support.system.run import Simulation

ROOT = Path(__file__).parents[2]


@pytest.mark.nightly
def test_a_seed_repeats_in_another_process_with_another_hash_seed() -> None:
    seeds = (2, 1, 0)
    script = f"from tests.support.system.run import Simulation; print(*(Simulation(n).run().digest for n in {seeds}))"
    environment = os.environ | {"PYTHONHASHSEED": "2" if os.environ.get("PYTHONHASHSEED") == "1" else "1"}
    other = subprocess.run([sys.executable, "-c", script], cwd=ROOT, env=environment, capture_output=True, check=True)
    digests = [Simulation(seed).run().digest for seed in reversed(seeds)]
    assert other.stdout.decode().split() == digests[::-1]
    assert len(set(digests)) == len(seeds)


@pytest.mark.parametrize("name", BUGS)
def test_each_bug_can_be_planted(name: str) -> None:
    with planted(name):
        pass
