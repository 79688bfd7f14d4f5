"""Other projects' recordings and documentation, which stay out of this repository.

`python -m tests.clones` prints the commands that fetch them into the folder that QUORUM_CLONES names.
"""

from __future__ import annotations

import os
import subprocess
from functools import cache
from pathlib import Path

import pytest

COMMITS = {
    "alpacahq/alpaca-docs": "2080c5e0efbb",
    "alpacahq/alpaca-py": "bd1fa9ea2fc3",
    "Alreaan/DS_Research_APPL_Historical": "0a646bc08314",
    "antmikinka/tf-training": "d3cef55e0f06",
    "bybit-exchange/docs": "072c197d0c11",
    "CGillain/LastHomework": "767ee55a2172",
    "DaliDalmas/stock_performance": "f849d9638206",
    "dgunning/edgartools": "ca5a70094da7",
    "Ethannloo/VaR": "2b6371e48ad1",
    "felis33/INVESTOR-BENCH": "87e0f7bc83ba",
    "gadicc/node-yahoo-finance2": "c9dbcb6f7dea",
    "gurpreet-28/shiba-inu": "d361dbc2033f",
    "gw-moore/pyfredapi": "6c77e94c176c",
    "haghehog-hee/csvdata": "7c14ddd950c7",
    "hyperliquid-dex/hyperliquid-python-sdk": "7ee976d123b1",
    "isobelleanna/CFG-Final-Project-Doge": "1bc2b92d1b64",
    "James-Akerman/yahoo-finance-anz-cba-etl": "7c1234ecd511",
    "JKorf/HyperLiquid.Net": "2d24abecc754",
    "JKorf/OKX.Net": "88611596354d",
    "jvgitti/predict_ibovespa": "8a645fd74e5d",
    "KThompson0308/TimeSeriesProject": "d4133819c46b",
    "kxuff/stock_bigdata": "936c88e12773",
    "M-Abozaid/linear-discriminant-analysis-and-SVC-for-market-direction-prediction-": "d2491bc252bb",
    "mementum/backtrader": "b853d7c90b67",
    "meta-llama/PurpleLlama": "4be64c3a2444",
    "microsoft/BIPIA": "1a2a91da6bb1",
    "mr-rossy/LLoyds-Project": "e8bdc124843b",
    "nautechsystems/nautilus_trader": "a95c8042b001",
    "nkawanto/ETH-prediction": "c7d326d223ae",
    "oscar50513/stock_project": "d9acdf8b0174",
    "Paulannesha/Reliance_stock_market_analysis": "9fe376a2531c",
    "pydantic/pydantic-ai": "4fda38988f29",
    "QuantKang/stock_data": "80f3b215c41e",
    "rizkialvian/Machine_Learning_Terapan_Proyek_Pertama": "17195f9d8c49",
    "simbe000/usdjpy": "ac4858981f92",
    "slnparadise2018-inov/GMBTradeFlaskAPI": "cfef800351b4",
    "Szymongr14/MACD-Trading-Indicator": "a9528cabf7ac",
    "ThanhDatIU/vn30_20211108": "88e0977e1d6d",
    "ZenHive/bourse": "6dc15c8e4fca",
    "zshicode/MambaStock": "ff0b16cb3e57",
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


@cache
def recorded(repository: str, path: str) -> str:
    """Return a file's text, or a folder's list of names. Skip the test without the clone."""
    if not _folder(repository).is_dir():
        pytest.skip(f"{repository} is not in QUORUM_CLONES; see `python -m tests.clones`")
    command = ["git", "-C", str(_folder(repository)), "show", f"{COMMITS[repository]}:{path}"]
    return subprocess.check_output(command, text=True)


def recorded_by_ccxt(name: str) -> str:
    """Return the text of one of `CCXT`. Skip the test without the file."""
    if not (file := _folder(f"ccxt/ccxt/{name}.json")).is_file():
        pytest.skip(f"ccxt's {name}.json is not in QUORUM_CLONES; see `python -m tests.clones`")
    return file.read_text()


if __name__ == "__main__":
    for name in COMMITS:
        print(f"git clone --bare --filter=blob:none https://github.com/{name} {_folder(name)}")  # noqa: T201
    for name, commit in CCXT.items():
        url = f"https://raw.githubusercontent.com/ccxt/ccxt/{commit}/ts/src/test/static/{name}.json"
        print(f"curl -fsS --create-dirs -o {_folder(f'ccxt/ccxt/{name}.json')} {url}")  # noqa: T201
