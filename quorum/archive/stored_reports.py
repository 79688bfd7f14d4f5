"""Where an archive keeps its import reports. A replay reads some of them, without loading the importers."""

from collections.abc import Iterator

import msgspec

from quorum.archive.import_report import ImportReport
from quorum.connectors.external_data import printable
from quorum.connectors.store.protocol import Store
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError

REPORTS = "_reports"
"""Folder of the archive with the import reports. Readers skip it."""
UNMODELED = "_unmodeled"
"""Folder with a copy of each report that has `unmodeled` or `prices`, so that a replay need not read all the others."""


def unmodeled_reports(store: Store) -> Iterator[ImportReport]:
    """Yield the import reports that a backtest needs for its warnings about the data. Raises ArchiveError."""
    for listed in store.list(f"{UNMODELED}/"):
        try:
            yield msgspec.json.decode(store.get(listed.key) or b"", type=ImportReport)
        except UNREADABLE:
            raise ArchiveError(f"{store.where}: {printable(listed.key)} is not an import report; remove it") from None
