"""Encodes events as canonical JSON and decodes them. Each event has exactly one encoding, which never changes.

Fields are in order of declaration, defaults are left off, decimals are strings and maps are sorted by key. Decoding is
strict: invalid records are refused with the event, the field and the reason. Records of older versions are first
converted by upcasters, and those of other serializers by `schemas.dialects`.
"""

import re
from binascii import crc32
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, reduce
from operator import or_
from typing import Any

import msgspec
from msgspec import inspect

from quorum.schemas.base import Event
from quorum.schemas.checks import check, check_read
from quorum.schemas.dialects import FAUST_FIELD, frame_length, from_faust, unframed
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.execution import ExecutorRecord, OrderAnswer
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.fields import PLAIN_DECIMAL
from quorum.schemas.topics import EVENT_TYPES
from quorum.schemas.values import annotated, record_test, struct_of, unbounded

Upcaster = Callable[[dict[str, Any]], dict[str, Any]]
UPCASTERS: dict[tuple[str, int], Upcaster] = {}
"""Functions that convert a record to the next version, by type and version. They use nothing but the record."""

MAX_RECORD_BYTES = 1_000_000
"""Kafka's default limit for a message. A longer record is refused without being read."""

_encoder = msgspec.json.Encoder(decimal_format="string", order="deterministic")
encode: Callable[[msgspec.Struct], bytes] = _encoder.encode
"""Return the canonical bytes of an event or a record."""

_QUOTE = ord('"')
_ESCAPE, _DELETE = b"\\\x7f"
"""The only characters besides printable ones in canonical ASCII JSON. As integers, because `in` finds those faster."""
UNREADABLE = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
"""Exceptions of msgspec for bytes that are not JSON or do not match the type."""
_PATH = re.compile(r" - at `\$\.?(?P<field>.*)`$", re.DOTALL)
_NAMED = re.compile(r"Object (?P<what>missing required|contains unknown) field `(?P<field>.*)`$", re.DOTALL)
_STRING = re.compile(rb'"((?:[^"\\]|\\.)*+)"(\s*:)?', re.DOTALL)
_PLAIN_NAME = re.compile(rb'"(\w+)"\s*:')
_PLAIN_DECIMAL = re.compile(PLAIN_DECIMAL)
_FAUST_MARK = f'"{FAUST_FIELD}"'.encode()


class _Head(msgspec.Struct, frozen=True):
    """The fields that determine how to decode the rest of a record."""

    type: object = ""
    id: object = ""
    v: object = 1


_head_decoder = msgspec.json.Decoder(_Head)


class Catalogue:
    """The event types that a reader knows, each at its current version, with the upcasters for older records.

    A type at version 2 declares `v: PositiveInt = msgspec.field(default_factory=lambda: 2)`. A plain default would be
    left off the wire, where a missing `v` means version 1.
    """

    def __init__(self, types: tuple[type[Event], ...], upcasters: Mapping[tuple[str, int], Upcaster]) -> None:
        self._types = {kind.__name__: kind for kind in types}
        self._upcasters = upcasters

    @cached_property
    def _versions(self) -> dict[type[Event], int]:
        return {kind: version_of(kind) for kind in self._types.values()}

    @cached_property
    def _decoder(self) -> msgspec.json.Decoder[Event]:
        """Built at first use: it resolves the type hints of every event, and most replays decode none."""
        union: Any = reduce(or_, self._types.values())
        return msgspec.json.Decoder(union)

    @cached_property
    def _fewest_quotes(self) -> dict[type[Event], int]:
        """For ticks and bars, the number of quotation marks in a record that has only the required fields.

        These types have no decimals, no nested records and no older versions.
        """
        flat_types = [kind for kind, version in self._versions.items() if kind in MARKET_EVENTS and version == 1]
        return {kind: _quotes_of_required_fields(kind) for kind in flat_types}

    def parse(self, payload: bytes) -> Event | None:
        """Return a record's event without validating it, or None if only `decode` can read it or say what is wrong."""
        try:
            return self._decoder.decode(payload)
        except UNREADABLE:
            frame_bytes = frame_length(payload)
        try:
            return self._decoder.decode(payload[frame_bytes:]) if frame_bytes else None
        except UNREADABLE:
            return None

    def decode(self, payload: bytes, parsed: Event | None = None) -> Event:
        """Decode and validate one event. `parsed` is what `parse` has returned for it, if it was called before.

        Raises RefusedError, which names the event, the field and the reason, if the record is incomplete, unknown or
        invalid, or if decoding would change a value.
        """
        if len(payload) > MAX_RECORD_BYTES:
            raise RefusedError("record", "", f"is longer than {MAX_RECORD_BYTES:,} bytes")
        event = self.parse(payload) if parsed is None else parsed
        if event is None or event.v != self._versions[type(event)]:
            return self._read(payload)

        # Parsing may hide a repeated name or change a decimal. Neither has happened in canonical bytes. A tick or a bar
        # has no decimals, so in any other spelling only its names need a check. Usually it has no room for a repeat.
        fewest_quotes = self._fewest_quotes.get(type(event))
        if fewest_quotes is None or payload.count(_QUOTE) != fewest_quotes:
            canonical = encode(event)
            if canonical != payload and (fewest_quotes is None or not _has_distinct_names(payload, canonical)):
                return self._read(payload)
        check_read(event, printable=_is_printable(payload))
        return event

    def decode_canonical_lines(self, lines: bytes) -> list[Event] | None:
        """Decode and validate events that are written as `encode_lines` writes them, faster than one by one.

        Return None if only `decode` can read one of the lines, or say what is wrong with it.
        """
        if len(lines) > MAX_RECORD_BYTES:
            return None
        printable = _is_printable(lines)
        versions = self._versions
        try:
            events = self._decoder.decode_lines(lines)
            for event in events:
                if event.v != versions[type(event)]:
                    return None
                check_read(event, printable=printable)
        except (*UNREADABLE, RefusedError):
            return None
        return events if encode_lines(events) == lines else None

    def decode_trusted(self, payload: bytes) -> Event:
        """Decode an event that was validated before `encode` wrote it. Only msgspec's own checks are repeated."""
        return self._decoder.decode(payload)

    def decode_trusted_lines(self, lines: bytes) -> list[Event]:
        """Decode such events, one a line, much faster than one by one. Any white space separates them."""
        return self._decoder.decode_lines(lines)

    def plain_json(self, payload: bytes) -> bytes:
        """Return a record without what Schema Registry or Faust have added. Raises RefusedError if that fails."""
        payload = unframed(payload)
        if _FAUST_MARK not in payload:
            return payload
        try:
            kind = self._types.get(str(_head_decoder.decode(payload).type))
            return payload if kind is None else msgspec.json.encode(from_faust(_parsed(payload), kind))
        except UNREADABLE as error:
            raise _refusal("record", "", error) from None

    def _read(self, payload: bytes) -> Event:
        """Decode a record that is not canonical: written by another program, of an older version, or invalid."""
        payload = self.plain_json(payload)
        kind, version, event_id = self._head(payload)
        current = self._versions[self._types[kind]]
        present = payload
        try:
            if version == current:
                event = self._decoder.decode(payload)
                record = _parsed(payload)
            else:
                record = self._lifted(_parsed(payload), kind, version, event_id)
                present = msgspec.json.encode(record)
                event = self._decoder.decode(present)
        except UNREADABLE as error:
            raise _broken_bound(self._types[kind], present, event_id) or _refusal(kind, event_id, error) from None
        check(event)
        canonical = encode(event)
        if len(canonical) > MAX_RECORD_BYTES:  # it might not fit into a record of the journal
            raise RefusedError(kind, "", f"is longer than {MAX_RECORD_BYTES:,} bytes once written in full", event_id)
        alteration = _alteration(record, msgspec.json.decode(canonical))
        if alteration is not None:
            raise RefusedError(kind, *alteration, event_id)
        return event

    def _head(self, payload: bytes) -> tuple[str, int, str]:
        try:
            head = _head_decoder.decode(payload)
        except UNREADABLE as error:
            raise _refusal("record", "", error) from None
        event_id = head.id if isinstance(head.id, str) else ""
        if not isinstance(head.type, str) or head.type not in self._types:
            raise RefusedError("record", "type", f"{head.type!r} is not a type of event", event_id)
        current = self._versions[self._types[head.type]]
        if type(head.v) is not int or not 1 <= head.v <= current:
            raise RefusedError(head.type, "v", f"version {head.v!r} is not known (1 to {current} are)", event_id)
        return head.type, head.v, event_id

    def _lifted(self, record: dict[str, Any], kind: str, version: int, event_id: str) -> dict[str, Any]:
        for v in range(version, self._versions[self._types[kind]]):
            upcaster = self._upcasters.get((kind, v))
            if upcaster is None:
                raise RefusedError(kind, "v", f"no upcaster from version {v} to {v + 1}", event_id)
            try:
                record = {**upcaster(record), "v": v + 1}
            except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError) as error:
                reason = f"not a record of version {v}: its upcaster raised {type(error).__name__}: {error}"
                raise RefusedError(kind, "v", reason, event_id) from error
        return record


def encode_lines(events: Sequence[msgspec.Struct]) -> bytes:
    """Encode events as canonical JSON, one per line. This is faster than encoding them one by one."""
    return _encoder.encode_lines(events)


def version_of(kind: type[Event]) -> int:
    """Return the current version of an event type: the default of its `v`."""
    field = next(field for field in msgspec.structs.fields(kind) if field.name == "v")
    version = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
    return int(version)


def _is_printable(json: bytes) -> bool:
    """Return True if the texts in this JSON certainly have only printable ASCII characters."""
    return json.isascii() and _ESCAPE not in json and _DELETE not in json


def _quotes_of_required_fields(kind: type[Event]) -> int:
    """Return the number of quotation marks around the names and texts of a flat event's required fields and type."""
    required = [field for field in struct_of(kind).fields if field.required]
    texts = [field for field in required if isinstance(annotated(field.type)[0], inspect.StrType)]
    type_name_and_text = 2
    return 2 * (len(required) + len(texts) + type_name_and_text)


def _has_distinct_names(payload: bytes, canonical: bytes) -> bool:
    """Return True if a record without nested objects certainly has no name twice. `canonical` is its event's encoding.

    This is much faster than `_parsed`, which decides the other cases.
    """
    # An escape could hide a quote, or spell a name in another way. An escaped slash, which PHP writes, does neither.
    if _ESCAPE in payload and payload.count(b"\\") != payload.count(b"\\/"):
        return False

    # The record has every name and text of its canonical form. Any further name would take further quotes.
    if payload.count(_QUOTE) == canonical.count(_QUOTE):
        return True

    # It has further names, usually those of defaults that its serializer writes out.
    names = _PLAIN_NAME.findall(payload)
    return len(set(names)) == len(names)


def _parsed(payload: bytes) -> dict[str, Any]:
    """Return the record as maps and lists.

    Raises ValidationError if a map contains a name twice, because parsers disagree on which value counts.
    """
    record: dict[str, Any] = msgspec.json.decode(payload)
    names = [match[1] for match in _STRING.finditer(payload) if match[2]]
    held = Counter(_names(record))
    if len(names) != held.total():
        written = Counter(msgspec.json.decode(b'"%b"' % name, type=str) for name in names)
        raise msgspec.ValidationError(f"stands twice - at `$.{next(iter(written - held))}`")
    return record


def _names(value: object) -> Iterator[str]:
    if isinstance(value, dict):
        yield from value
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from _names(item)


def _alteration(given: Any, read: object, path: str = "") -> tuple[str, str] | None:  # noqa: ANN401
    """Return the first text that decoding changed, and how to write it. A decimal may be `1E-7` or written in full."""
    if isinstance(read, str):
        if given == read or (isinstance(given, str) and _PLAIN_DECIMAL.fullmatch(given)):
            return None
        return path, f"{given!r} must be written as {read!r}"
    parts: Iterable[tuple[Any, Any]]
    if isinstance(read, dict):
        parts = read.items()
    elif isinstance(read, list):
        parts = enumerate(read)
    else:
        parts = ()
    for name, part in parts:
        inner = f"{path}[{name}]" if isinstance(name, int) else f"{path}.{name}".removeprefix(".")
        alteration = _alteration(given[name], part, inner)
        if alteration is not None:
            return alteration
    return None


def _broken_bound(kind: type[Event], payload: bytes, event_id: str) -> RefusedError | None:
    """Return the bound that a record breaks, or None if the record is unreadable for another reason."""
    lax = unbounded(kind)
    try:
        fault = record_test(lax)(msgspec.json.decode(payload, type=lax))
    except UNREADABLE:
        return None
    return fault and RefusedError(kind.__name__, fault.path, fault.reason, event_id)


def _refusal(kind: str, event_id: str, error: Exception) -> RefusedError:
    """Convert an error of msgspec into a RefusedError with field and reason."""
    message = str(error)
    if isinstance(error, RecursionError):
        return RefusedError(kind, "", "is nested too deeply", event_id)
    if isinstance(error, UnicodeDecodeError):
        return RefusedError(kind, "", f"not UTF-8: {error.reason}", event_id)
    if not isinstance(error, msgspec.ValidationError):
        return RefusedError(kind, "", f"not JSON: {message}", event_id)
    found = _PATH.search(message)
    field, reason = (found["field"], message[: found.start()]) if found else ("", message)
    named = _NAMED.match(reason)
    if named:
        field = f"{field}.{named['field']}".removeprefix(".")
        reason = "is missing" if named["what"] == "missing required" else "is not a field of this event"
    return RefusedError(kind, field, reason, event_id)


CATALOGUE = Catalogue(EVENT_TYPES, UPCASTERS)
parse = CATALOGUE.parse
decode = CATALOGUE.decode
decode_canonical_lines = CATALOGUE.decode_canonical_lines
decode_trusted = CATALOGUE.decode_trusted
decode_trusted_lines = CATALOGUE.decode_trusted_lines
plain_json = CATALOGUE.plain_json


def checksum_of(event: Event) -> int:
    """Return a checksum of what a repeat must share with an event. A sender that learns of it again has new times."""
    if not isinstance(event, ExecutorRecord):
        return crc32(encode(msgspec.structs.replace(event, observed_at=0)))

    # The journal adds the book and the number.
    occurred_at = 0 if isinstance(event, OrderAnswer) else event.occurred_at
    bare = msgspec.structs.replace(event, occurred_at=occurred_at, observed_at=0, book="", seq=0, signature="")
    return crc32(encode(bare))
