"""Other projects' recordings and documentation, which stay out of this repository.

`python -m tests.support.clones` prints the commands that fetch them into the folder that QUORUM_CLONES names.
"""

import os
import subprocess
from functools import cache
from pathlib import Path

import pytest

COMMITS = {
    "alpacahq/alpaca-docs": "2080c5e0efbb",
    "alpacahq/alpaca-py": "bd1fa9ea2fc3",
    "bybit-exchange/docs": "072c197d0c11",
    "dgunning/edgartools": "ca5a70094da7",
    "felis33/INVESTOR-BENCH": "87e0f7bc83ba",
    "gadicc/node-yahoo-finance2": "c9dbcb6f7dea",
    "gw-moore/pyfredapi": "6c77e94c176c",
    "hyperliquid-dex/hyperliquid-python-sdk": "7ee976d123b1",
    "JKorf/HyperLiquid.Net": "2d24abecc754",
    "JKorf/OKX.Net": "88611596354d",
    "kxuff/stock_bigdata": "936c88e12773",
    "mementum/backtrader": "b853d7c90b67",
    "meta-llama/PurpleLlama": "4be64c3a2444",
    "microsoft/BIPIA": "1a2a91da6bb1",
    "nautechsystems/nautilus_trader": "a95c8042b001",
    "pydantic/pydantic-ai": "4fda38988f29",
    "slnparadise2018-inov/GMBTradeFlaskAPI": "cfef800351b4",
    "Trevor5008/market-sentiment-analysis": "fabeb87bcd4c",
    "ZenHive/bourse": "6dc15c8e4fca",
}
CCXT = {
    "request/bybit": "0532234266f653f0a31329386ed463f7bbeb935d",
    "request/hyperliquid": "006155ae661a5342b7bbc01f28650b897692b542",
    "request/okx": "02140ad047b4047caf72b2e8a98f99e3297a5398",
    "response/bybit": "04890d69ab3b30f431dc1da3534d1a3ed937b839",
    "response/okx": "02140ad047b4047caf72b2e8a98f99e3297a5398",
}
"""ccxt's recordings and their commits. Its repository has gigabytes, so these are single files."""


def _folder(repository: str) -> Path:
    return Path(os.environ.get("QUORUM_CLONES", ".."), repository.partition("/")[2])


def _git(repository: str, *words: str) -> str:
    if not _folder(repository).is_dir():
        pytest.skip(f"{repository} is not in QUORUM_CLONES; see `python -m tests.support.clones`")
    return subprocess.check_output(["git", "-C", str(_folder(repository)), *words], text=True)


@cache
def recorded(repository: str, path: str) -> str:
    """Return a file's text, or a folder's list of names. Skip the test without the clone."""
    return _git(repository, "show", f"{COMMITS[repository]}:{path}")


def versions(repository: str, path: str) -> list[str]:
    """Return each text that a file has had. Skip the test without the clone."""
    commits = _git(
        repository, "log", "--full-history", "--diff-filter=AM", "--format=%H", COMMITS[repository], "--", path
    )
    return [_git(repository, "show", f"{commit}:{path}") for commit in commits.split()]


def recorded_by_ccxt(name: str) -> str:
    """Return the text of one of `CCXT`. Skip the test without the file."""
    if not (file := _folder(f"ccxt/ccxt/{name}.json")).is_file():
        pytest.skip(f"ccxt's {name}.json is not in QUORUM_CLONES; see `python -m tests.support.clones`")
    return file.read_text()


if __name__ == "__main__":
    for name in COMMITS:
        print(f"git clone --bare --filter=blob:none https://github.com/{name} {_folder(name)}")  # noqa: T201
    for name, commit in CCXT.items():
        url = f"https://raw.githubusercontent.com/ccxt/ccxt/{commit}/ts/src/test/static/{name}.json"
        print(f"curl -fsS --create-dirs -o {_folder(f'ccxt/ccxt/{name}.json')} {url}")  # noqa: T201
