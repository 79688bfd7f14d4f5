from hashlib import sha256

from quorum.runs.log import JOURNAL, FileLog, digest_of
from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.topics import TOPIC_OF


class MemoryLog:
    """A log in memory: canonical lines by topic."""

    def __init__(self) -> None:
        """Create an empty log."""
        self.lines: dict[str, list[bytes]] = {}

    def journal(self, event: Event) -> None:
        """Log an input."""
        self.lines.setdefault(JOURNAL, []).append(encode(event))

    def derived(self, event: Event) -> None:
        """Log a derived event."""
        self.lines.setdefault(TOPIC_OF[type(event)], []).append(encode(event))

    def sha256(self) -> str:
        """Return the digest that a `FileLog` with the same lines would have."""
        blocks = dict.fromkeys(FileLog.topics, b"")
        blocks |= {topic: b"".join(line + b"\n" for line in lines) for topic, lines in self.lines.items()}
        return digest_of({topic: sha256(block).hexdigest() for topic, block in blocks.items()})
