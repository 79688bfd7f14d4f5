"""What the tests with real workers read from a log and from a metrics page."""

from collections import defaultdict
from collections.abc import Iterable

from prometheus_client.parser import text_string_to_metric_families

from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.topics import TOPIC_OF


def is_crash_warning(event: Event) -> bool:
    """Return whether an event is a sequencer's warning of a crash. Unlike the desk's events, it has no `seq`."""
    return isinstance(event, AlertRaised) and not event.seq and "without shutting down" in event.text


def differing_topics(rebuilt: Iterable[Event], logged: Iterable[Event]) -> list[str]:
    """Return the topics in which a log differs from what a desk has rebuilt, byte for byte and in order.

    The log's crash warnings do not count, because the journal does not record a crash.
    """
    expected = _lines_by_topic(rebuilt)
    found = _lines_by_topic(event for event in logged if not is_crash_warning(event))
    return [topic for topic in sorted(expected.keys() | found.keys()) if expected[topic] != found[topic]]


def _lines_by_topic(events: Iterable[Event]) -> defaultdict[str, list[bytes]]:
    lines = defaultdict[str, list[bytes]](list)
    for event in events:
        lines[TOPIC_OF[type(event)]].append(encode(event))
    return lines


def only_order(events: Iterable[Event]) -> OrderRequested:
    """Return the one order among some events. Exact copies do not count: the desk repeats an exit without an answer."""
    orders = {encode(each): each for each in events if isinstance(each, OrderRequested)}
    assert len(orders) == 1, orders
    return next(iter(orders.values()))


class JournalCount:
    """Follows how many of a book's records a worker's sequencer processes say that they have journaled."""

    def __init__(self, book: str) -> None:
        self._book = book
        self._counts: dict[str, float] = {}

    def has_grown(self, page: str) -> bool:
        """Return whether a metrics page shows more than the last one, which a dead process's series never does."""
        before = self._counts
        self._counts = {
            sample.labels["process"]: sample.value
            for family in text_string_to_metric_families(page)
            for sample in family.samples
            if sample.name == "quorum_journal_entries_total"
            and sample.labels["book"] == self._book
            and sample.labels.get("process", "").startswith("sequencer")
        }
        return any(count > before.get(process, count) for process, count in self._counts.items())
