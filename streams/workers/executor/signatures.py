"""Tells an executor's own records on `fills` from those that anyone else has written there.

A restart rebuilds orders, stops and positions from these records, so a false one could cancel a stop or sell. Each is
therefore signed with a key that follows from the account's secret. Others can only append to a topic, so what precedes
the first signature is fixed: it is inherited, from an embedded log or from an executor with an earlier secret.
"""

import hmac
from collections.abc import Iterable, Sequence
from hashlib import sha256
from logging import getLogger

from msgspec.structs import replace

from quorum.schemas.base import Event, derived_event
from quorum.schemas.codec import encode
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.execution import ExecutorRecord
from quorum.schemas.events.placements import DifferenceFound, RequestCopied

RUNBOOK = "docs/runbook.md#forged-records"
FORGED = f"The executor ignores it, but the desk may have booked it. Find out who can write there; see {RUNBOOK}."
SIGNATURE_BYTES = 16
log = getLogger("quorum.executor")


class Signer:
    """Signs and checks the records of one venue."""

    def __init__(self, venue: str, secret: str) -> None:
        self._venue = venue
        # Venues sign requests with the secret itself, and nothing on a topic may be valid there.
        self._key = hmac.digest(secret.encode(), b"quorum executor records", "sha256")

    def signed(self, events: Iterable[Event]) -> list[Event]:
        """Return records of `fills` with their signatures."""
        return [replace(record, signature=self._signature(record)) for record in events]

    def verified(self, fills: Sequence[ExecutorRecord], now: int) -> tuple[list[ExecutorRecord], list[DifferenceFound]]:
        """Return a book's authentic records at this venue, and a report of each forgery not yet reported.

        Records from before the first signature are trusted, except for copies of requests.

        Raises KafkaError if another key has signed since this key last did. The signer may have been a real executor,
        whose trades would be repeated if its records were ignored.
        """
        records = _without_repeats(filter(self._is_of_this_venue, fills))
        authentic_indexes = {index for index, record in enumerate(records) if self._is_signed_with_this_key(record)}
        last_authentic = max(authentic_indexes, default=len(records))
        _refuse_other_signatures(records[last_authentic + 1 :])
        if records and not authentic_indexes:
            log.warning("this secret has signed nothing yet, so %d records are taken on trust", len(records))

        trusted, forged = _split_off_forgeries(records, authentic_indexes)
        reported = _reported_fingerprints(trusted)
        return trusted, [_forgery_report(record, now) for record in forged if _fingerprint(record) not in reported]

    def is_current(self, fills: Iterable[ExecutorRecord]) -> bool:
        """Return whether the newest signature at this venue, if there is one, was made with this secret."""
        signed = _without_repeats(record for record in fills if record.signature and self._is_of_this_venue(record))
        return not signed or self._is_signed_with_this_key(signed[-1])

    def _is_of_this_venue(self, record: ExecutorRecord) -> bool:
        """Return whether a record's key, an instrument id of the form `SYMBOL@venue`, names this signer's venue."""
        _symbol, _, venue = record.key.partition("@")
        return venue == self._venue

    def _signature(self, record: Event) -> str:
        """Return a record's HMAC under this signer's key, shortened and in hex."""
        return hmac.digest(self._key, _signed_bytes(record), "sha256")[:SIGNATURE_BYTES].hex()

    def _is_signed_with_this_key(self, record: ExecutorRecord) -> bool:
        """Return whether a record's signature is valid under this signer's key. Compares in constant time."""
        return hmac.compare_digest(record.signature.encode(), self._signature(record).encode())


def _refuse_other_signatures(later_records: Iterable[ExecutorRecord]) -> None:
    """Raise KafkaError if a record after this key's last one is signed, since another key must have done that."""
    for record in later_records:
        if record.signature:
            raise KafkaError(
                f"{_described(record)} is signed with another secret than the records before it; start the executor"
                f" with the secret that was used last, and if you have, see {RUNBOOK}"
            )


def _split_off_forgeries(
    records: Sequence[ExecutorRecord], authentic_indexes: set[int]
) -> tuple[list[ExecutorRecord], list[ExecutorRecord]]:
    """Return the trusted records and the forged ones. Those at `authentic_indexes` are signed with the present key.

    Old records are inherited from earlier executors: unsigned ones from before any signature, and those with an earlier
    key's signature from before the present key's first. A topic is only appended to, so nobody can add to them.

    An inherited `RequestCopied` is in neither list. It is a backup from which an executor places an order that topic
    `orders` has lost, so it counts only with the present key's signature.
    """
    first_authentic = min(authentic_indexes, default=len(records))
    first_signed = next((index for index, record in enumerate(records) if record.signature), len(records))
    trusted = []
    forged = []
    for index, record in enumerate(records):
        is_inherited = index < (first_authentic if record.signature else first_signed)
        if index in authentic_indexes:
            trusted.append(record)
        elif not is_inherited:
            forged.append(record)
        elif not isinstance(record, RequestCopied):
            trusted.append(record)
    return trusted, forged


def without_reported_forgeries(fills: Sequence[ExecutorRecord]) -> list[Event]:
    """Return the records that no executor has reported as forged, without their signatures. It needs no secret."""
    reported = _reported_fingerprints(fills)
    return [replace(record, signature="") for record in fills if not (reported and _fingerprint(record) in reported)]


def _without_repeats(records: Iterable[ExecutorRecord]) -> list[ExecutorRecord]:
    """Return the records with each repeat left out, because anyone can write a signed record again."""
    first_by_fingerprint: dict[str, ExecutorRecord] = {}
    for record in records:
        first_by_fingerprint.setdefault(_fingerprint(record), record)
    return list(first_by_fingerprint.values())


def _signed_bytes(record: Event) -> bytes:
    """Return the signed bytes. They lack what a sequencer may change, since `fills` is restored from the journal."""
    return encode(replace(record, signature="", seq=0, occurred_at=0, observed_at=0))


def _fingerprint(record: ExecutorRecord) -> str:
    """Return a hash of a record's content and signature. An id would not do, since a forger can copy one."""
    return sha256(_signed_bytes(record) + record.signature.encode()).hexdigest()


def _reported_fingerprints(records: Iterable[ExecutorRecord]) -> set[str]:
    """Return the fingerprints of the forged records that have been reported. Each report has one as its `cause`."""
    return {record.cause for record in records if isinstance(record, DifferenceFound) and record.about == "forgery"}


def _described(record: Event) -> str:
    """Return the words by which a message names a record of the topic `fills`."""
    return f"the {type(record).__name__} {record.id} on topic `fills`"


def _forgery_report(forged: ExecutorRecord, now: int) -> DifferenceFound:
    """Build the event that reports a forged record. Its `cause` is the record's fingerprint, so it is reported once."""
    cause = _fingerprint(forged)
    text = f"{_described(forged)} was not written by the book's executor"
    fields = {"key": forged.key, "cause": cause, "about": "forgery", "text": text, "advice": FORGED}
    return derived_event(DifferenceFound, cause, "forgery", now, book=forged.book, at=now, **fields)
