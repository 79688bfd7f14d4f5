"""What each release left behind, in tests/golden/releases/VERSION.zip."""

import re
import shutil
from pathlib import Path

import msgspec

from quorum.connectors.store.opening import open_store
from quorum.lake.format.kafka_record import KafkaRecord
from quorum.lake.format.records import records_in
from quorum.lake.format.verify import verify
from quorum.testkit.venue.server import HttpRequest

ROOT = Path(__file__).parents[3]
RECORDINGS = ROOT / "tests" / "golden" / "releases"
RECORDED = sorted(path.stem for path in RECORDINGS.glob("*.zip"))


def released(changelog: str) -> list[str]:
    """Return the versions that have a heading in a changelog."""
    return re.findall(r"^## \[?(\d[^\s\]]*)", changelog, re.MULTILINE)


Offsets = list[tuple[str, str, int, int]]
"""Group, topic, partition and offset."""


class Call(msgspec.Struct, frozen=True):
    """A request that changed the account at the venue, and its time in ns."""

    at: int
    request: HttpRequest


class Outside(msgspec.Struct, frozen=True):
    """The state that no topic contains: the time in ns, the venue, and the consumer groups."""

    now: int
    calls: list[Call]
    offsets: Offsets


class Recording:
    """A release's recording, unpacked: the books' files, a lake of all topics, and each book's exported run."""

    def __init__(self, version: str, folder: Path) -> None:
        shutil.unpack_archive(RECORDINGS / f"{version}.zip", folder)
        self.version = version
        self.folder = folder
        self.store = open_store(str(folder / "lake"))
        self.outside = msgspec.json.decode((folder / "outside.json").read_bytes(), type=Outside)
        self.runs = sorted((folder / "runs").iterdir())

    def records(self) -> dict[str, list[KafkaRecord]]:
        """Return each topic's records, partition after partition."""
        report = verify(self.store)
        assert not report.faults
        found: dict[str, list[KafkaRecord]] = {}
        for chain in report.chains:
            for batch in records_in(self.store, chain):
                found.setdefault(chain.topic, []).extend(batch)
        return found
