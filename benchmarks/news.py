"""Measures how much of a day's important news reaches the models, on headlines that GDELT really sent.

    python -m benchmarks.news

The headlines are served to `quorum data download`, and a daily book asks its question at the end of the day. They come
from another project's repository; see `python -m tests.support.clones`. The labels are in `news_labels.yaml`.
"""

import csv
import io
import json
import os
import re
from collections.abc import Iterator
from contextlib import chdir
from datetime import date, datetime, timedelta
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import NamedTuple

import yaml

from quorum.runs.rundir import RunDir
from quorum.schemas.events.verdicts import QuestionAsked, TextPart
from quorum.schemas.press_names import Mentions, press_names
from tests.support.cli.commands import quorum
from tests.support.clones import versions
from tests.support.connectors.sources.services import Article, Services

REPOSITORY = "Trevor5008/market-sentiment-analysis"
LABELS = yaml.safe_load(Path(__file__).with_name("news_labels.yaml").read_text("utf-8"))
NAMES = {
    "AAPL": "Apple",
    "AMZN": "Amazon",
    "GOOGL": "Alphabet",
    "META": "Meta Platforms",
    "MSFT": "Microsoft",
    "NVDA": "NVIDIA",
    "TSLA": "Tesla",
}
"""What `quorum new` makes of the names that Yahoo gives."""


class Headline(NamedTuple):
    """One of GDELT's rows, with the ticker for which it was found."""

    ticker: str
    seen: datetime
    title: str
    domain: str


def headlines() -> list[Headline]:
    """Return the distinct English rows of all versions of the recording, oldest first."""
    found = {}
    for text in versions(REPOSITORY, "data/raw/gdelt_articles.csv"):
        for row in csv.DictReader(io.StringIO(text)):
            if row.get("title") and row.get("seendate") and row.get("language") == "English":
                seen = datetime.fromisoformat(row["seendate"])
                found[row["ticker"], row["url"]] = Headline(row["ticker"], seen, row["title"], row["domain"])
    return sorted(found.values(), key=lambda each: (each.seen, each))


def run(*words: str) -> None:
    """Run a command, which must succeed."""
    done = quorum(*words)
    if done.code:
        raise SystemExit(done.err)


def prepare(services: Services, ticker: str, day: date, rows: list[Headline]) -> None:
    """Download a day's headlines into the working folder, and write prices and a daily book for them."""
    services.articles = [Article(f"{each.seen:%Y-%m-%dT%H:%M:%SZ}", each.title, domain=each.domain) for each in rows]
    period = "--from", str(day), "--to", str(day + timedelta(1))
    run("data", "download", "news", "--source", "gdelt", "--symbol", ticker, "--name", NAMES[ticker], *period)

    bars = (f"{day + timedelta(n)},100,102,99,{100 + n % 2},1000\n" for n in range(-9, 3))
    Path("bars.csv").write_text("date,open,high,low,close,volume\n" + "".join(bars))
    instrument = f"{ticker}/USDT@binance"  # always open, so it is asked about at midnight
    run("import", "bars", "bars.csv", "--instrument", instrument)

    book = {
        "name": "news",
        "archive": "archive",
        "currency": "USDT",
        "instruments": [{"id": instrument, "name": NAMES[ticker]}],
        "features": {"bar_s": 86_400},
        "models": {"finance": {"kind": "finance"}},
        "analysts": {"models": ["finance"]},
        "consensus": {"agree": 1},
        "strategy": {"rule": "none"},
    }
    Path("book.yaml").write_text(json.dumps(book))


def shown(day: date, *changes: str) -> Iterator[str]:
    """Yield the texts in the question at the end of a day."""
    run("replay", "book.yaml", "--no-report", "--out", "run", "--force", *(f"--set={each}" for each in changes))
    end_s = (day + timedelta(1) - date(1970, 1, 1)).total_seconds()
    for question in RunDir(Path("run")).events("verdict-requests", QuestionAsked):
        if question.observed_at // 10**9 == end_s:
            yield from (f"{part.text} {part.last_headline}" for part in question.prompt if type(part) is TextPart)


def measure_stories(rows: list[Headline]) -> None:
    """Print how many of the labeled stories reach the question: as it is, and if it has only eight places."""
    reached = {(): 0, ("text.max_texts=8",): 0}
    with Services() as services:
        os.environ["QUORUM_SOURCES_URL"] = services.environment["QUORUM_SOURCES_URL"]
        for label, patterns in LABELS["stories"].items():
            ticker, text = label.split()
            day = date.fromisoformat(text)
            with TemporaryDirectory() as folder, chdir(folder):
                prepare(services, ticker, day, [x for x in rows if (x.ticker, x.seen.date()) == (ticker, day)])
                for changes in reached:
                    question = "\n".join(shown(day, *changes))
                    reached[changes] += sum(bool(re.search(each, question, re.IGNORECASE)) for each in patterns)

    whole, in_eight = reached.values()
    print(f"{whole} of {3 * len(LABELS['stories'])} important stories reach the question; {in_eight} with eight places")


def measure_names(rows: list[Headline]) -> None:
    """Print the recall and the precision with which the companies are found, in headlines from the other days."""
    labeled = {each.title for each in rows if f"{each.ticker} {each.seen.date()}" in LABELS["stories"]}
    others = [each for each in {(x.ticker, x.title): x for x in rows}.values() if each.title not in labeled]
    sample = Random(2).sample(others, 100)  # noqa: S311 - the labels belong to this draw

    mentions = {ticker: Mentions(ticker, press_names(ticker, name)) for ticker, name in NAMES.items()}
    found = {number for number, each in enumerate(sample) if mentions[each.ticker].find(each.title) is not None}
    wanted = set(LABELS["about_the_company"])
    right = len(found & wanted)
    print(f"names in 100 other headlines: recall {right} of {len(wanted)}, precision {right} of {len(found)}")


if __name__ == "__main__":
    recorded = headlines()
    measure_stories(recorded)
    measure_names(recorded)
