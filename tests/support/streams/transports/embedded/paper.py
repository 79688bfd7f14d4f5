"""Runs `quorum paper` as a process, and reads its journal."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import yaml

from quorum.schemas.base import Event
from quorum.schemas.events.execution import OrderExpired, OrderFilled
from quorum.schemas.events.market import QuoteTicked
from quorum.schemas.topics import JOURNAL
from quorum.streams.transports.embedded.log import EmbeddedLog
from tests.support.cli.commands import EXAMPLES, quorum
from tests.support.patience import wait_for

WITHOUT_KAFKA = """
import sys
sys.modules.update(dict.fromkeys(["confluent_kafka", "faust", "aiokafka", *sys.argv.pop(1).split()]))
from quorum.cli.__main__ import main
main()
"""


def arguments(*given: str | Path, lacking: str = "", command: str = "paper") -> list[str]:
    return [sys.executable, "-c", WITHOUT_KAFKA, lacking, command, *map(str, given), "--port", "0"]


@contextmanager
def paper(*given: str | Path, command: str = "paper") -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(arguments(*given, command=command), stdin=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


def entries(book: str, kind: type[Event]) -> list[Any]:
    event_log = EmbeddedLog.of(book)
    with closing(event_log.store) as store:
        return [each for each in event_log.events(JOURNAL, book) if isinstance(each, kind)] if store.exists else []


def await_entries(process: subprocess.Popen[bytes], book: str, kind: type[Event], count: int = 1) -> None:
    wait_for(lambda: len(entries(book, kind)) >= count or process.poll() is not None)
    assert process.poll() is None


def write_manual_book(file: Path) -> None:
    """Write the book `live`, which trades at the test venue, and only on request."""
    example = yaml.safe_load((EXAMPLES / "live.yaml").read_text())
    settings = {key: example[key] for key in ("name", "currency", "instruments")}
    settings["features"] = {"bar_s": example["features"]["bar_s"]}
    settings |= {"strategy": {"rule": "external"}, "risk": {"manual_trades": True, "order_pct": 10}}
    file.write_text(yaml.safe_dump(settings))


def try_to_buy(instrument: str) -> bool:
    """Ask for a long position, and return whether it was filled. A book that is behind opens none."""

    def count(kind: type[OrderFilled | OrderExpired]) -> int:
        return sum(each.key == instrument for each in entries("live", kind))

    fills = count(OrderFilled)
    expiries = count(OrderExpired)
    stop = 0.7 * next(each.bid for each in entries("live", QuoteTicked) if each.key == instrument)
    if quorum("control", "trade", "live", instrument, "long", "--stop", str(stop), "--wait", "300").code:
        return False
    wait_for(lambda: count(OrderFilled) > fills or count(OrderExpired) > expiries)
    return count(OrderFilled) > fills
