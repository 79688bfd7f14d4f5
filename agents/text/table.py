"""The table of word vectors that `benchmarks.meaning.distil` makes from all-MiniLM-L6-v2.

This is the only file that the core reads. Its digest is pinned here, so it is a constant like any other in the source.
Logs depend on it: a better table needs a new file and a new setting, and this one stays.
"""

from functools import cache
from hashlib import sha256
from pkgutil import get_data

import msgspec

from quorum.schemas.errors import ArchiveError

FILE = "table.bin"
SHA256 = "7fc2d96f6907305a93588073af340cdaf9e0aec9ce26b6b70d68db9f9f1b2a50"
DIMENSIONS = 256
MAX_COMPONENT = 7
"""Components lie between -7 and 7. In the same space, 256 of four bits find more paraphrases than 128 of eight."""


class EmbeddingTable(msgspec.Struct, frozen=True, kw_only=True):
    """The table of word embeddings, with one vector for each word or piece of a word."""

    rows: dict[str, int]
    """Row of each piece. A piece that continues a word starts with `##`."""
    vectors: bytes
    """The components, raised by `MAX_COMPONENT`, two per byte, the first in the high half."""
    weights: bytes
    """Weight of each row, up to 255. Frequent words weigh little."""
    is_name: bytes
    """1 for each row whose word is usually written with a capital."""


@cache
def embedding_table() -> EmbeddingTable:
    """Return the table of word embeddings, which is read from the package on first use.

    Raises ArchiveError if its file is missing or was changed, because replays would then decide differently.
    """
    try:
        data = get_data(__name__, FILE) or b""
    except OSError as error:
        raise ArchiveError(f"agents/text/{FILE} cannot be read ({error.strerror}): reinstall Quorum") from None
    if sha256(data).hexdigest() != SHA256:
        raise ArchiveError(f"agents/text/{FILE} was changed, so decisions would not pass an audit: reinstall Quorum")
    return msgspec.msgpack.decode(data, type=EmbeddingTable)
