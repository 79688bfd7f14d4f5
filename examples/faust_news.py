"""A Faust agent that finds the coins in your own headlines, and passes them to Quorum. It imports nothing of Quorum.

Run it: python examples/faust_news.py worker --without-web
"""

import os
import re
import time

import faust

BROKERS = os.environ.get("QUORUM_KAFKA_BOOTSTRAP", "127.0.0.1:9092").split(",")
PREFIX = os.environ.get("QUORUM_KAFKA_NAMESPACE", "")
COINS = {"BTC": r"\b(bitcoin|btc)\b", "ETH": r"\b(ether|ethereum|eth)\b"}


class Headline(faust.Record):
    """What your scraper writes."""

    url: str
    publisher: str
    title: str
    published_ns: int
    summary: str | None = None


class News(faust.Record):
    """The fields of Quorum's `NewsPublished`."""

    id: str
    key: str
    occurred_at: int
    observed_at: int
    source: str
    title: str
    text: str | None = None
    type: str = "NewsPublished"


app = faust.App(f"{PREFIX}my-news", broker=[f"kafka://{each}" for each in BROKERS], topic_disable_leader=True)
news = app.topic(f"{PREFIX}news")


@app.agent(app.topic(f"{PREFIX}headlines", value_type=Headline))
async def tag_headlines(headlines):
    """Send a headline once for each coin that it names."""
    async for headline in headlines:
        for coin, pattern in COINS.items():
            if re.search(pattern, headline.title, re.IGNORECASE):
                tagged = News(
                    id=f"{headline.url}#{coin}",  # the same after a crash, so it counts once
                    key=coin,
                    occurred_at=headline.published_ns,
                    observed_at=time.time_ns(),
                    source=headline.publisher,
                    title=headline.title,
                    text=headline.summary,
                )
                await news.send(key=coin, value=tagged)


if __name__ == "__main__":
    app.main()
