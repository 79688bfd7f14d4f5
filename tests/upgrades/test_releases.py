"""Every release has a recording, and the current code can continue it.

"Stay compatible" in CONTRIBUTING.md says what to do if not.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from quorum.runs.rundir import RunDir
from quorum.schemas.events.lifecycle import SoftwareChanged
from tests.support.upgrades.compatibility import incompatibilities
from tests.support.upgrades.recordings import RECORDED, ROOT, Recording, released

PLANTED = {
    "a field of the desk's state is renamed": (
        "ledger/position.py",
        "    cost: Decimal = ZERO\n",
        '    cost: Decimal = msgspec.field(default=ZERO, name="basis")\n',
        "is not the state that the journal leads to",
    ),
    "a field of the paper account is renamed": (
        "streams/workers/paper/account.py",
        "    fills: int = 0\n",
        '    fills: int = msgspec.field(default=0, name="answers")\n',
        "loses state.offsets.fills",
    ),
    "an event's default changes": (
        "schemas/events/execution.py",
        "    reduce_only: bool = False\n",
        "    reduce_only: bool = True\n",
        "OrderRequested is now written differently",
    ),
    "a rule of the library is edited": (
        "strategies/library/donchian_breakout.py",
        "    return last\n",
        "    return last  # a comment changes its digest\n",
        "paused: the strategy's state",
    ),
}
CHECK = """
import pathlib, sys
from tests.support.upgrades.compatibility import Recording, incompatibilities
for finding in incompatibilities(Recording(sys.argv[2], pathlib.Path("recording"))):
    print(finding)
    if sys.argv[1] in finding:
        break
"""


def test_every_release_in_the_changelog_has_a_recording() -> None:
    versions = released((ROOT / "CHANGELOG.md").read_text("utf-8"))
    assert sorted(versions) == RECORDED, "record a release with `python -m tests.support.upgrades.record COMMIT`"


def test_only_headings_with_a_version_are_releases() -> None:
    assert released("## Unreleased\n### 3 fixes\n## 0.10.0 - 2027-01-04\n## [0.2.0rc1]\n") == ["0.10.0", "0.2.0rc1"]


@pytest.mark.slow
@pytest.mark.parametrize("version", RECORDED)
def test_the_current_code_continues_what_a_release_wrote(version: str, tmp_path: Path) -> None:
    recording = Recording(version, tmp_path)
    writers = {change.version for run in recording.runs for change in RunDir(run).events("books", SoftwareChanged)}
    assert writers == {version}
    assert list(incompatibilities(recording)) == []


@pytest.mark.slow
@pytest.mark.sample(4)
@pytest.mark.parametrize("name", PLANTED)
@pytest.mark.parametrize("version", RECORDED[-1:])
def test_a_planted_incompatibility_is_caught(name: str, version: str, tmp_path: Path) -> None:
    file, old, new, finding = PLANTED[name]
    path = shutil.copytree(ROOT / "quorum", tmp_path / "quorum") / file
    source = path.read_text("utf-8")
    assert old in source
    path.write_text(source.replace(old, new), "utf-8")
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    done = subprocess.run(
        [sys.executable, "-c", CHECK, finding, version],
        cwd=tmp_path,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert finding in done.stdout, done.stderr
