"""A live book or a feed pays only with consent, keeps it over a restart, and runs on without it."""

import asyncio
import time
from decimal import Decimal
from pathlib import Path

import msgspec
import pytest
import yaml

from quorum.books.consent import agreed_to, limits_in, with_consent
from quorum.books.files import parse_settings
from quorum.cli.live.spending import agreed_book, agreed_feeds, agreed_restart, changes_more_than_consent
from quorum.connectors.budget import OverBudgetError
from quorum.connectors.feeds.settings import XFeed
from quorum.connectors.feeds.x import X
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.book.book import book_of, settings_of
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.market import QuoteTicked
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.texts import TweetPosted
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.ops.changes import Start
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.workers.alerts.events import kind_of
from quorum.streams.workers.feeds.book_feeds import alerts_of
from quorum.streams.workers.feeds.feed_runner import FeedAlert
from quorum.streams.workers.gateway.budgets import BudgetAccount
from quorum.streams.workers.sequencer.registry import loaded_registry
from quorum.user_code.trust import trust_budget
from tests.support.cli.commands import quorum
from tests.support.connectors.bound import bind
from tests.support.connectors.feeds.recorded_texts import START_NS, RecordedText
from tests.support.connectors.feeds.text_servers import TOKEN, XServer
from tests.support.connectors.feeds.texts_told import RecordingSink, failure, running, since_of, until
from tests.support.connectors.models.scripted_model import scripted
from tests.support.streams.transports.embedded.paper import await_entries, paper

PAID = {"kind": "openai", "model_id": "a", "usd_per_million_prompt_tokens": 1, "usd_per_million_reply_tokens": 1}
SETTINGS = {
    "name": "b",
    "currency": "USDT",
    "instruments": [{"id": "BTC/USDT@testvenue"}],
    "features": {"bar_s": 2, "ema_fast": 2, "ema_slow": 3},
    "models": {"one": PAID},
    "analysts": {"models": ["one"]},
    "consensus": {"agree": 1},
    "strategy": {"rule": "none"},
}
STREAM = "GET /2/tweets/search/stream"


def book(**changes):
    return parse_settings(with_consent(SETTINGS | changes, limits_in(changes)), Path("b.yaml"))


def confirmed():
    return agreed_book(book(), book(), None, yes=True)


def gateway_pays(stored, alerts=None):
    """Return whether a gateway that reads these settings from the log would make a call."""
    account = BudgetAccount(book_of(stored), ([] if alerts is None else alerts).append, time.time_ns)
    try:
        account.budget.reserve("one", Decimal("0.001"), time.time_ns())
    except OverBudgetError:
        return False
    return True


def test_a_gateway_pays_only_for_what_the_stored_book_has_consent_to():
    assert gateway_pays(settings_of(confirmed()))
    assert gateway_pays(settings_of(book(budget={"per_day_usd": 10})))
    assert not gateway_pays(settings_of(book()))
    other_model = msgspec.structs.replace(confirmed(), models=book(models={"one": PAID | {"model_id": "b"}}).models)
    assert not gateway_pays(settings_of(other_model))


def test_a_book_of_an_earlier_release_continues_without_paid_calls_until_a_yes():
    stored = msgspec.to_builtins(book())
    del stored["budget"]["agreed"], stored["budget"]["agreed_limits"]
    old = book_of(msgspec.json.encode(stored).decode())
    start = Start(old, book(), old, is_new_or_edited=False)
    assert agreed_restart(start, yes=False) == start

    alerts = []
    assert not gateway_pays(settings_of(old), alerts)
    assert [(kind_of(alert), "--yes" in alert.text) for alert in alerts] == [("budget", True)]

    agreed = agreed_restart(start, yes=True)
    (request,) = agreed.requests("me")
    assert (gateway_pays(request.settings), changes_more_than_consent(agreed)) == (True, False)


@pytest.mark.parametrize(
    ("budget", "agreed"),
    [({"per_day_usd": 10}, ["*"]), ({"per_day_usd": 5}, []), ({"models": {"one": {"per_hour_usd": 1}}}, [])],
)
def test_the_budget_of_a_running_book_of_an_earlier_release_holds_without_trust_until_it_is_raised(budget, agreed):
    stored = msgspec.to_builtins(book(budget=budget))
    stored["budget"]["agreed"] = agreed
    del stored["budget"]["agreed_limits"], stored["origins"]
    old = book_of(msgspec.json.encode(stored).decode())
    assert old == book(budget=budget)

    untrusted = agreed_to(old)
    assert agreed_book(untrusted, untrusted, old, yes=False) == old
    raised = agreed_to(book(budget={"per_day_usd": 50}))
    with pytest.raises(QuorumError, match="needs your consent"):
        agreed_book(raised, raised, old, yes=False)


@pytest.mark.parametrize(
    "changes", [{}, {"cash": 5_000}, {"analysts": {"models": ["one"], "every_min": 60}}], ids=["same", "cash", "rarer"]
)
def test_a_yes_holds_for_settings_that_cost_no_more(changes):
    assert gateway_pays(settings_of(agreed_book(book(**changes), book(**changes), confirmed(), yes=False)))


@pytest.mark.parametrize(
    "changes",
    [
        {"models": {"one": PAID, "two": PAID}, "analysts": {"models": ["one", "two"]}},
        {"models": {"one": PAID | {"model_id": "b"}}},
        {"models": {"one": PAID | {"usd_per_million_reply_tokens": 2}}},
        {"analysts": {"models": ["one"], "every_min": 1}},
        {"instruments": [{"id": "BTC/USDT@testvenue"}, {"id": "ETH/USDT@testvenue"}]},
        {"budget": {"per_day_usd": None}},
    ],
)
def test_a_dearer_book_needs_another_yes_and_a_restart_goes_on_as_it_was(changes):
    dearer = book(**changes)
    with pytest.raises(QuorumError, match="needs your consent"):
        agreed_book(dearer, dearer, confirmed(), yes=False)
    assert agreed_restart(Start(dearer, dearer, confirmed()), yes=False).book == confirmed()


@pytest.mark.slow
def test_a_running_book_stores_its_yes_and_a_change_is_a_door_too(tmp_path):
    file = tmp_path / "b.yaml"
    with scripted() as model:
        paying = SETTINGS | {"models": {"one": model.settings}}
        file.write_text(yaml.safe_dump(paying))
        with paper(file, "--yes") as process:
            await_entries(process, "b", QuoteTicked)
            assert gateway_pays(settings_of(loaded_registry(EmbeddedLog.of("b")).book("b")))
            dearer = quorum("books", "apply", file, "--set", "models.one.model_id=other", "--accept-edits")
            assert (dearer.code, "needs your consent" in dearer.err) == (2, True)
            same = quorum("books", "apply", file, "--edits")
            assert (same.code, "as you have confirmed" in same.err) == (0, True)


def post(second):
    return RecordedText(START_NS + second * NS_PER_S, "who", "", f"bitcoin {second}", "")


def x_feed(server, **settings):
    bind("X_BEARER_TOKEN", server.url)
    return X("posts", XFeed(keys={"BTC": ("bitcoin",)}, url=server.url, **settings))


@pytest.fixture
def x_server(monkeypatch):
    monkeypatch.setenv("X_BEARER_TOKEN", TOKEN)
    return XServer()


def test_x_closes_its_stream_at_the_cap_also_after_a_restart(x_server):
    async def run():
        sink = RecordingSink()
        cap = {"per_day_usd": Decimal("0.015")}
        async with x_server.listening():
            async with running(x_feed(x_server, **cap), sink) as task:
                for second in range(3):
                    await x_server.stream(post(second))
                await until(task.done)
                assert "is used up" in str(task.exception())
            assert "is used up" in str(await failure(x_feed(x_server, **cap)))
            assert (len(sink.events), x_server.requests[STREAM]) == (3, 1)

            tomorrow = RecordingSink(lambda: time.time_ns() + NS_PER_DAY)
            async with running(x_feed(x_server, **cap), tomorrow) as task:
                await until(lambda: x_server.requests[STREAM] == 2, task)
        return sink.alerts

    (alert,) = alerts_of(book(), [FeedAlert(*each) for each in asyncio.run(run())], 0)
    assert (type(alert), alert.severity, kind_of(alert)) == (AlertRaised, "critical", "budget")


def test_x_never_connects_without_a_cap_or_beyond_what_the_log_shows(x_server):
    async def run():
        async with x_server.listening():
            assert "is not stated" in str(await failure(x_feed(x_server)))
            feed = x_feed(x_server, per_day_usd=Decimal("0.005"))
            times = {"occurred_at": 1, "observed_at": 1}
            paid = TweetPosted(id="1", key="BTC", author="a", text="bitcoin", url="https://x.com/a/status/1", **times)
            feed.count_published([paid], time.time_ns())
            assert "is used up" in str(await failure(feed))

    asyncio.run(run())
    assert not x_server.requests


@pytest.mark.slow
def test_a_paper_book_gets_the_alert_of_its_feed_and_a_restart_keeps_the_count(x_server, tmp_path):
    file, feeds = tmp_path / "b.yaml", tmp_path / "feeds.yaml"
    file.write_text(yaml.safe_dump(SETTINGS | {"models": {"one": {"kind": "trend"}}}))

    def alerts():
        return [each for each in EmbeddedLog.of("b").events(TOPIC_OF[AlertRaised], "b") if "is used up" in each.text]

    async def run():
        async with x_server.listening():
            bind("X_BEARER_TOKEN", x_server.url)
            feed = {"kind": "x", "keys": {"BTC": ["bitcoin"]}, "url": x_server.url, "per_day_usd": 0.005}
            feeds.write_text(yaml.safe_dump({"feeds": {"posts": feed}}))
            trust_budget(feeds)
            with paper(file, "--feeds", feeds):
                await x_server.stream(post(1))
                await until(alerts)
            with paper(file, "--feeds", feeds):
                await until(lambda: len(alerts()) == 2 or x_server.requests[STREAM] > 1)

    asyncio.run(run())
    assert x_server.requests[STREAM] == 1


def test_a_gap_gets_at_most_half_of_the_money_that_is_left(x_server):
    async def run():
        x_server.published = [post(second) for second in range(100)]
        x_server.page_size = 10
        sink = RecordingSink(lambda: START_NS + 200 * NS_PER_S)
        async with x_server.listening():
            feed = x_feed(x_server, per_day_usd=Decimal("0.2"))
            async with running(feed, sink, since_of(TweetPosted, "BTC", START_NS)) as task:
                await until(lambda: sink.refused, task)

    asyncio.run(run())
    assert [search["max_results"] for search in x_server.searches] == ["20", "10"]


def test_a_yes_to_a_feed_is_remembered_for_the_same_settings():
    feeds = {"posts": XFeed(keys={"BTC": ("bitcoin",)})}
    assert agreed_feeds(feeds, yes=False, is_required=False) == feeds
    agreed = agreed_feeds(feeds, yes=True, is_required=True)
    assert (agreed["posts"].per_day_usd, agreed_feeds(feeds, yes=False, is_required=True)) == (10, agreed)
    with pytest.raises(QuorumError, match="per_day_usd"):
        agreed_feeds({"posts": XFeed(keys={"BTC": ("bitcoin", "btc")})}, yes=False, is_required=True)
