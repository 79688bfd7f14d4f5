"""The Faust codec `quorum`, for users' own agents. Faust finds it by the entry point in pyproject.toml."""

from logging import getLogger

from faust.serializers import codecs

from quorum.schemas.base import Event
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import RefusedError

log = getLogger("quorum.codec")


class EventCodec(codecs.Codec):
    """The Faust codec named `quorum`, with which your own Faust agents read and write Quorum's events.

    Records are read as the event classes of docs/reference/events.md. You can write such an event, or any
    `faust.Record` or dict with an event's fields.

    An invalid record is logged and read as None. Faust crashes an agent whose codec raises an exception, so one bad
    record could otherwise stop your agent.

    Raises:
        RefusedError: A value that you write is not a valid event.

    Example:
        bars = app.topic("bars", value_serializer="quorum")
    """

    def _loads(self, s: bytes) -> Event | None:
        """Decode a record's value. Return None if it is invalid, because an exception would crash the agent."""
        try:
            return decode(s)
        except RefusedError as error:
            log.warning("read an invalid record as None: %s", error)
            return None

    def _dumps(self, s: object) -> bytes:
        """Encode an event, or a `faust.Record` or dict with an event's fields. Raises RefusedError if it is invalid."""
        unchecked_json = encode(s) if isinstance(s, Event) else codecs.dumps("json", s)
        event = decode(unchecked_json)  # decoding is what validates
        return encode(event)
