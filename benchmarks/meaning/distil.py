"""Distil all-MiniLM-L6-v2 into a table of integers: `python -m benchmarks.meaning.distil OUT`.

As in model2vec, the network reads each piece of its vocabulary alone, and principal components shorten the results. No
text is learned from. Needs the extra `local`, and half a minute. Another processor
may round a few components differently, which is why the table is shipped and not built on installation.
"""

import argparse
import re
from hashlib import sha256
from pathlib import Path

import msgspec
import numpy as np
import numpy.typing as npt

from quorum.agents.text.table import DIMENSIONS, MAX_COMPONENT, SHA256, EmbeddingTable
from quorum.connectors.documents.embeddings import MiniLM, download

CASED = (
    "google-bert/bert-base-cased",
    "cd5ef92a9fb2f889e972770a36d4ed042daf221e",
    "vocab.txt",
    "eeaa9875b23b04b4c54ef759d03db9d1ba1554838f8fb26c5d96fa551df93d02",
)
"""A vocabulary with capitals, most frequent first. MiniLM's has none, so it cannot tell names from other words."""
MARKET_WORDS = (
    "bitcoin btc crypto cryptocurrency cryptocurrencies blockchain ethereum eth nft nfts defi altcoin altcoins"
).split()
"""Frequent words that the vocabulary lacks. In pieces, each would weigh as much as three rare words."""
MARKET_RANK = 200
CHARACTER_RANK = 10
HALF_WEIGHT_RANK = 300
"""Frequency rank at which a word has half the full weight (smooth inverse frequency, assuming Zipf's law)."""
STEPS_PER_DEVIATION = 2.8
"""Scale at which 15 levels lose the least of a normal distribution."""


def packed(outputs: npt.NDArray[np.float64]) -> bytes:
    """Return the whitened principal components of each row, at equal length and in four bits each."""
    centred = outputs - outputs.mean(axis=0)
    axes = np.linalg.eigh(centred.T @ centred)[1][:, ::-1][:, :DIMENSIONS]
    vectors = centred @ (axes * np.sign(axes[0]))  # the sign of an axis is arbitrary
    vectors /= vectors.std(axis=0)
    vectors /= np.sqrt((vectors**2).mean(axis=1, keepdims=True))
    levels = (np.rint(vectors * STEPS_PER_DEVIATION).clip(-MAX_COMPONENT, MAX_COMPONENT) + MAX_COMPONENT).astype(
        np.uint8
    )
    return bytes((levels[:, ::2] << 4 | levels[:, 1::2]).tobytes())


def distil(model: MiniLM) -> EmbeddingTable:
    """Build the table from the pieces that consist of Latin letters or of digits."""
    ids = model.vocabulary
    pieces = [piece for piece in sorted(ids, key=ids.__getitem__) if re.fullmatch("(##)?([a-z]+|[0-9]+)", piece)]
    texts = [[ids["[CLS]"], ids[piece], ids["[SEP]"]] for piece in pieces] + [model.ids(word) for word in MARKET_WORDS]
    # The vocabulary lists single characters, then the other pieces by frequency.
    ranks = [ids[piece] - ids["the"] + 1 if len(piece) > 1 else CHARACTER_RANK for piece in pieces]
    ranks += [MARKET_RANK] * len(MARKET_WORDS)
    pieces += MARKET_WORDS
    usual = {word.lower(): word for word in reversed(download(*CASED).read_text(encoding="utf-8").split())}
    return EmbeddingTable(
        rows={piece: row for row, piece in enumerate(pieces)},
        vectors=packed(model.encode(texts)),
        weights=bytes(round(255 * rank / (rank + HALF_WEIGHT_RANK)) for rank in ranks),
        is_name=bytes(len(piece) > 1 and usual.get(piece, piece) != piece for piece in pieces),
    )


def main() -> None:
    """Write the table, and say whether it is the shipped one."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out", type=Path, help="file to write")
    out = parser.parse_args().out
    data = msgspec.msgpack.encode(distil(MiniLM()))
    out.write_bytes(data)
    digest = sha256(data).hexdigest()
    print(f"{out}: {len(data):,} bytes, SHA-256 {digest}: {'' if digest == SHA256 else 'not '}the shipped table")


if __name__ == "__main__":
    main()
