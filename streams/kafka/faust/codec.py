"""The Faust codec `quorum`, for users' own agents. Faust finds it by the entry point in pyproject.toml."""

from __future__ import annotations

from logging import getLogger

from faust.serializers import codecs

from quorum.schemas.base import Event
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import RefusedError

log = getLogger("quorum.codec")


class EventCodec(codecs.Codec):
    """Reads records as Quorum's events. Writes events, and any `faust.Record` or dict with an event's fields.

    Writing an invalid event raises RefusedError. An invalid record is logged and read as None: Faust would answer an
    exception by crashing the agent, so any writer of the topic could keep it from working.
    """

    def _loads(self, s: bytes) -> Event | None:
        try:
            return decode(s)
        except RefusedError as error:
            log.warning("read an invalid record as None: %s", error)
            return None

    def _dumps(self, s: object) -> bytes:
        return encode(decode(encode(s) if isinstance(s, Event) else codecs.dumps("json", s)))
