"""`quorum ask --alerts`: sends the result to the channels of a routes file, as a daily summary."""

import time
from pathlib import Path

from quorum.connectors.alerts.channels import open_channel
from quorum.connectors.alerts.message import message_of
from quorum.connectors.alerts.routes import load_routes
from quorum.connectors.alerts.transports import in_time
from quorum.display.output import dollars
from quorum.reports.pages.league import league_lines
from quorum.reports.pages.opinions import Opinions, symbol_lines
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.notices import NoticeQueued
from quorum.streams.workers.alerts.outbox import notice_of


class SummarySender:
    """The channels that get a book's summaries. Quiet hours do not apply, since the user has chosen the time."""

    def __init__(self, path: Path, book: str) -> None:
        """Open the channels, before any model is paid. Raises QuorumError if there is none, or a secret is missing."""
        routes = load_routes(path)
        self._book = book
        names = routes.channels_for(self._notice("", ""))
        if not names:
            raise QuorumError(f"{path}: no route takes summaries; add one such as `{{to: [phone], kinds: [summary]}}`")
        self._channels = {name: in_time(open_channel(routes.channels[name])) for name in names}

    def send(self, found: Opinions) -> list[str]:
        """Send each symbol, and then the league with the bill. Return a sentence for each channel that fails."""
        texts = {each.symbol: "\n".join(symbol_lines(each, found)) for each in found.symbols}
        bill = f"Cost: {dollars(found.bill_usd)}. No order was sent."
        texts["bill"] = "\n".join([*league_lines(found.league), bill, *found.problems])

        failures = []
        for name, send in self._channels.items():
            try:
                for about, text in texts.items():
                    send(message_of(self._notice(about, text), time.time_ns()))
            except QuorumError as error:
                failures.append(f"the channel {name} has not taken the result: {error}")
        return failures

    def _notice(self, about: str, text: str) -> NoticeQueued:
        now = time.time_ns()
        return notice_of(f"{self._book}/ask/{about}/{now}", "summary", "info", text, at=now, book=self._book)
