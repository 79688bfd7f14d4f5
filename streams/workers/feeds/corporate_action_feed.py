"""Publishes the corporate actions that a file lists, each at local midnight before its ex-date.

Feeds of US stocks fetch their own. This is for other markets, and for an action that their source lacks.
"""

import asyncio
from pathlib import Path

from msgspec.structs import replace

from quorum.archive.action_rules import action_id, at_local_midnight, order_of
from quorum.connectors.feeds.protocol import Since, Sink, Stream
from quorum.connectors.feeds.settings import ActionsFeed
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.run import read_batches
from quorum.importers.files.settings import ImportSettings, check_options
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.errors import ArchiveError, FeedError
from quorum.schemas.events.corporate_actions import CorporateActionTaken

POLL_S = 30
CATCH_UP_NS = 4 * NS_PER_DAY
"""Age in ns up to which a missed corporate action is still published. A book ignores those already applied."""


class ActionsFile:
    """A file of corporate actions. It is read again at every poll."""

    streams: tuple[Stream, ...] = ()
    """Empty, so that this feed is never reported as stale: a stock may have no corporate action for years."""

    def __init__(self, name: str, settings: ActionsFeed) -> None:
        """Raises FeedError if the file cannot be used."""
        self._name = name
        self._settings = settings
        self._published_ids: set[str] = set()
        self._read()

    def _read(self) -> list[CorporateActionTaken]:
        """Return the file's actions in order, dated at local midnight. Raises FeedError if the file is unusable."""
        path = Path(self._settings.path)
        zone = self._settings.tz
        settings = ImportSettings(kind="actions", instrument=self._settings.instrument, tz=zone)
        try:
            check_options(settings)
            tables = [batch.table.drop_columns(ROW) for batch in read_batches(path, path.parent, settings)]
        except ArchiveError as error:
            raise FeedError(f"feed {self._name}: {error}") from None
        return sorted(
            (at_local_midnight(CorporateActionTaken(**row), zone) for table in tables for row in table.to_pylist()),
            key=order_of,
        )

    def publish(self, sink: Sink) -> None:
        """Publish the actions that have come due. Their ids stay the same when the file changes."""
        now = sink.now()
        for event in self._read():
            event_id = action_id(event.key, event.action, event.occurred_at, "feed")
            has_recently_come_due = 0 <= now - event.occurred_at < CATCH_UP_NS
            if has_recently_come_due and event_id not in self._published_ids:
                self._published_ids.add(event_id)
                sink.put(replace(event, id=event_id, observed_at=now))
        sink.heartbeat()

    async def run(self, sink: Sink, since: Since) -> None:
        """Poll until canceled. Raises FeedError if the file has become unusable."""
        while True:
            # The wait comes first. After an outage, the price feeds can then deliver the missed prices from before a
            # split ahead of the split itself.
            await asyncio.sleep(POLL_S)
            self.publish(sink)
