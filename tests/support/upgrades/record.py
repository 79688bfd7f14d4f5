"""Run the upgrade scenario with the code of a commit.

python -m tests.support.upgrades.record HEAD              # write tests/golden/releases/VERSION.zip
python -m tests.support.upgrades.record COMMIT --upgrade  # write nothing; let this tree take over on the same broker
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
import zipfile
from pathlib import Path

import msgspec

from deploy.kafka.broker import Broker
from quorum.schemas.topics import TOPICS
from quorum.streams.transports.kafka.admin import create_topics, disable_retention
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.agents.builders import at
from tests.support.upgrades.recordings import RECORDINGS, ROOT, Outside
from tests.support.upgrades.scenario import open_positions, take_over, upgrade

RECORDED_AT = at(10 * 60 + 1)
"""A time in the past of every machine that restores the recording, and far from the end of a day."""


def check_out(commit: str, folder: Path) -> str:
    """Unpack a commit into `folder`, so that Python finds it there as if it were installed, and return its version."""
    archive = folder.with_suffix(".tar")
    subprocess.run(["git", "archive", "--output", archive, commit], cwd=ROOT, check=True)
    shutil.unpack_archive(archive, folder, filter="data")
    project = tomllib.loads((folder / "pyproject.toml").read_text("utf-8"))["project"]
    metadata = folder / f"quorum_trading-{project['version']}.dist-info" / "METADATA"
    metadata.parent.mkdir()
    metadata.write_text(f"Metadata-Version: 2.4\nName: {project['name']}\nVersion: {project['version']}\n")
    return str(project["version"])


def run(name: str, folder: Path, *, upgrades: bool) -> None:
    resolve = ["git", "rev-parse", "--verify", "--quiet", f"{name}^{{commit}}"]
    commit = subprocess.run(resolve, cwd=ROOT, capture_output=True, text=True, check=False).stdout.strip()
    if not commit:
        sys.exit(f"{name} is not a commit of this repository")
    version = check_out(commit, folder / "release")
    recording = RECORDINGS / f"{version}.zip"
    if not upgrades and "dev" in version:
        sys.exit(f"{name} is {version}, which is no release; commit the new version in pyproject.toml first")
    if not upgrades and recording.exists():
        sys.exit(f"{recording} exists; delete it only if {version} has not been released")
    os.environ["QUORUM_TRUST_DIR"] = str(folder / "trusted")
    with Broker(folder / "kafka") as broker:
        kafka = Kafka(bootstrap=broker.bootstrap)
        create_topics(kafka)
        disable_retention(kafka, [topic.name for topic in TOPICS])
        with upgrade(kafka, folder, time.time_ns() if upgrades else RECORDED_AT) as session:
            session.root = folder / "release"
            sys.stdout.write(f"opening positions with {name} ({version}); this takes a few minutes\n")
            open_positions(session)
            if upgrades:
                session.root = ROOT
                sys.stdout.writelines(f"{line}\n" for line in take_over(session))
                return
            outside = Outside(time.time_ns(), session.calls, session.committed())
            (session.state / "outside.json").write_bytes(msgspec.json.encode(outside))
    with zipfile.ZipFile(shutil.make_archive(str(RECORDINGS / version), "zip", session.state), "a") as archive:
        archive.comment = commit.encode()  # `make release` checks that the code has not changed since
    sys.stdout.write(f"wrote {recording.relative_to(ROOT)}\n")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit")
    parser.add_argument("--upgrade", action="store_true", help="let this tree take over, trade on and audit")
    arguments = parser.parse_args()
    scratch = Path(tempfile.mkdtemp(prefix="quorum-upgrade-"))
    try:
        run(arguments.commit, scratch, upgrades=arguments.upgrade)
    except AssertionError:
        sys.stderr.write(f"the workers' logs are in {scratch}\n")
        raise
    except SystemExit:
        shutil.rmtree(scratch)
        raise
    shutil.rmtree(scratch)
