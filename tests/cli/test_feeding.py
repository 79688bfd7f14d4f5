from pathlib import Path

import pytest

from tests.support.cli.commands import refusal

TWO = """feeds:
  a: {kind: exchange, exchange: kraken, symbols: [BTC/USD]}
  b: {kind: exchange, exchange: nowhere, symbols: [X]}
"""


@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (("ops", "worker", "feed", "a"), "or a feed and its file"),
        (("ops", "worker", "feed", "c", "--feeds", "{}"), "no feed 'c'; the choices are: a, b"),
        (("ops", "worker", "feed", "b", "--feeds", "{}"), "exchange nowhere: not supported by ccxt"),
        (("ops", "worker", "feed", "a", "--feeds", "nowhere.yaml"), "nowhere.yaml: cannot be read"),
        (("ops", "worker", "desk", "--feeds", "{}"), "--feeds does not apply to the role desk"),
    ],
)
def test_rejects_a_feed_that_cannot_run_in_one_sentence(
    tmp_path: Path, arguments: tuple[str, ...], sentence: str
) -> None:
    path = tmp_path / "feeds.yaml"
    path.write_text(TWO, encoding="utf-8")
    assert sentence in refusal(*(each.format(path) for each in arguments))
