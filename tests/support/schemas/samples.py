"""Golden events: for each type, one with every field set and one with only the required fields."""

from pathlib import Path

from quorum.schemas.base import Event
from quorum.schemas.codec import decode

GOLDEN = Path(__file__).parents[2] / "golden" / "events"
HINT = "write its canonical bytes there: first line every field set, second line only what is required"


def golden_lines(path: Path) -> list[bytes]:
    """Return the canonical bytes of each event in a golden file."""
    assert path.is_file(), f"{path} is missing; {HINT}"
    return path.read_bytes().removesuffix(b"\n").split(b"\n")


def full[E: Event](kind: type[E]) -> E:
    """Return the golden event with every field set."""
    return _golden(kind, 0)


def sparse[E: Event](kind: type[E]) -> E:
    """Return the golden event with only the required fields."""
    return _golden(kind, 1)


def _golden[E: Event](kind: type[E], line: int) -> E:
    event = decode(golden_lines(GOLDEN / "v1" / f"{kind.__name__}.jsonl")[line])
    assert type(event) is kind
    return event
