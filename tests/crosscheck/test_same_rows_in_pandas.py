"""Law: bars trade alike as pandas frames, as the files that pandas writes of them, and as plain files."""

import pytest

import quorum
from tests.support.cli.commands import quorum as command
from tests.support.laws.drawn import SERIES, VENUE, book_of, market_of, outcome_of, write_archive
from tests.support.tiers import sized

pd = pytest.importorskip("pandas")
pytestmark = [pytest.mark.filterwarnings("ignore::quorum.CaveatWarning"), pytest.mark.unaudited]


def frame_of(bars, zone):
    """Return bars as yfinance does: with capitalized columns, and their times as the index."""
    frame = bars.to_pandas()
    index = pd.DatetimeIndex(frame.pop(bars.column_names[0]))
    if zone:
        index = index.tz_convert(zone) if index.tz else index.tz_localize(zone)
    return frame.set_index(index).rename(columns=str.capitalize)


@pytest.mark.parametrize("seed", sized((1, 7), nightly=range(40)))
def test_a_market_trades_alike_from_pandas_and_from_files(seed, tmp_path):
    market = market_of(seed, has_texts=False)
    book = book_of(market)
    expected = outcome_of(quorum.backtest(book, archive=write_archive(market, tmp_path / "plain"), report=False))

    zone = ("", "America/New_York")[seed % 2]
    frames = {symbol: frame_of(bars, zone) for symbol, bars in market.bars.items()}
    series = None if market.series is None else {SERIES: market.series.to_pandas()}
    assert outcome_of(quorum.backtest(book, bars=frames, series=series)) == expected

    path = tmp_path / ("bars.csv", "bars.parquet")[seed // 2 % 2]
    table = pd.concat(frames, names=["Symbol"])
    (table.to_csv if path.suffix == ".csv" else table.to_parquet)(path)
    options = ["--define", "exchange=XNYS"] if market.is_daily else []
    result = command("import", path, "--instrument", f"{{symbol}}@{VENUE}", *options, "--into", tmp_path / "written")
    assert result.code == 0, result
    assert outcome_of(quorum.backtest(book, archive=tmp_path / "written", report=False)) == expected
