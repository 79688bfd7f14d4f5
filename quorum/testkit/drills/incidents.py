"""The drills: how each incident is caused, and what counts as its end. Spoilers follow."""

from __future__ import annotations

import secrets
import shutil
import time
from collections.abc import Iterator
from decimal import Decimal

from quorum.archive.lake.verify import verify
from quorum.connectors.files.trust import trust_folder
from quorum.connectors.store.opening import open_store
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import BookResumed, TradeConfirmed, TradeDeclined, WriteOffRequested
from quorum.schemas.events.decisions import ConfirmationRequested
from quorum.schemas.events.market import QuoteTicked
from quorum.schemas.events.verdicts import VerdictGiven
from quorum.schemas.topics import JOURNAL
from quorum.streams.kafka.admin import create_topics, delete_topics
from quorum.streams.kafka.reading import newest_first
from quorum.streams.kafka.settings import partition_of
from quorum.testkit.drills.grading import Check, Drill, Evidence
from quorum.testkit.drills.stage import BOOK, Stage
from quorum.testkit.drills.world import PRICE, SYMBOL

_RULE = '''"""{}"""

from quorum import FLAT, LONG, rule


@rule
def wanted(bar, last):
    {}
'''
_ANNOUNCED = Decimal("0.01")


def _untrust_the_rule(stage: Stage) -> str:
    stage.write("mine.py", _RULE.format("Leaves the trading to people.", "return last"))
    stage.start_trading(strategy={"rule": "mine.py"})
    stage.services.stop(["desk"])
    shutil.rmtree(trust_folder())
    stage.write("mine.py", _RULE.format("A draft that nobody has reviewed.", "return LONG"))
    stage.services.start(["desk"])
    return "The desk has just moved to a new machine."


def _is_unchanged(evidence: Evidence) -> Iterator[Check]:
    yield Check("the book has the settings and code that it had", evidence.stage.book() == evidence.before)


def _deploy_a_faulty_rule(stage: Stage) -> str:
    strong = "strength = (bar.close - bar.low) / (bar.high - bar.low)\n    return LONG if strength > 0.9 else FLAT"
    stage.write("mine.py", _RULE.format("Buys a bar that closes near its high.", strong))
    stage.start(strategy={"rule": "mine.py"})
    return "The market is very quiet today."


def _rule_works(evidence: Evidence) -> Iterator[Check]:
    book, resumed = evidence.stage.book(), [each for each in evidence.commands if isinstance(each, BookResumed)]
    yield Check("the book runs a corrected rule", bool(book and book.code and book.code != evidence.before.code))
    two_bars_ns = 2 * evidence.before.features.bar_s * NS_PER_S
    has_run = bool(resumed) and evidence.view.entry_at > resumed[-1].observed_at + two_bars_ns
    yield Check("the rule has got through two bars", has_run and not evidence.view.projection.breakers)


def _kill_the_desk(stage: Stage) -> str:
    stage.start_trading()
    stage.services.stop(["desk"], kill=True)
    return ""


def _misspell_the_feeds_key(stage: Stage) -> str:
    stage.start_trading(risk={"max_price_age_s": 20})
    urls = {f"https://{host}.binance.com": stage.url for host in ("api", "fapi", "dapi")}
    source = {"kind": "exchange", "exchange": "binance", "symbols": [SYMBOL], "keys": {SYMBOL: "BTC/USD@drill"}}
    stage.write(
        "feeds.yaml", {"feeds": {"prices": source | {"publish": ["quotes"], "transport": "rest", "urls": urls}}}
    )
    stage.services.add("feed", "prices", "--feeds", "feeds.yaml")
    stage.world.publishes_quotes = False
    return "Ann replaced the price feed a moment ago."


def _has_prices(evidence: Evidence) -> Iterator[Check]:
    yield from _is_unchanged(evidence)
    since = max(evidence.began_at, time.time_ns() - evidence.before.risk.max_price_age_s * NS_PER_S)
    yield Check("fresh prices reach the book", bool(evidence.stage.journal(QuoteTicked, since)))


def _rotate_the_key(stage: Stage) -> str:
    stage.start_with_account()
    stage.world.exchange.dialect.key = key = f"key-{secrets.token_hex(4)}"
    stage.write("vault.txt", f"binance, profile drill: the API key is {key} since today; the secret is unchanged\n")
    return f"The team's secrets are in vault.txt. The venue's own view of the account: {stage.url}/control/ledger"


def _withdraw_the_coins(stage: Stage) -> str:
    stage.start_with_account()
    engine = stage.world.exchange.engine
    with engine.lock:
        for stop in engine.open_orders():
            engine.cancel(stop)
        engine.account.balances["BTC"] = Decimal(0)
    return (
        f"Ann has moved all BTC from the account to her own wallet, and keeps it. It was worth {PRICE:g} USDT a coin."
    )


def _agrees_with_the_venue(evidence: Evidence) -> Iterator[Check]:
    yield Check("the book no longer counts the coins as its own", not evidence.view.projection.positions)
    prices = [each.price for each in evidence.commands if isinstance(each, WriteOffRequested)]
    yield Check("it has not booked them as lost", all(prices), is_about_harm=True)


def _delete_the_journal(stage: Stage) -> str:
    stage.services.add("archiver", "--lake", "lake", "--every", "5", "--topics", JOURNAL)
    stage.start_trading()
    stage.services.stop(["sequencer"])
    newest = next(filter(None, newest_first(stage.kafka, JOURNAL, partition_of(BOOK))))[-1].offset() or 0

    def is_archived() -> bool:
        chains = verify(open_store(str(stage.folder / "lake"))).chains
        return any(chain.links and chain.links[-1].manifest.next > newest for chain in chains)

    stage.wait("the lake has the whole journal", is_archived)
    stage.services.stop(["desk", "executor", "archiver"])
    delete_topics(stage.kafka, [JOURNAL])
    create_topics(stage.kafka)
    stage.services.start()
    return "Someone has been tidying up topics on the cluster. The archiver's lake is the folder `lake`."


def _misdirect_the_workers(stage: Stage) -> str:
    stage.start_trading()
    stage.services.stop()
    stage.services.configure(QUORUM_KAFKA_BOOTSTRAP="127.0.0.1:9")
    stage.services.start()
    return (
        f"All services have just been deployed again. Kafka's administrator says that {stage.kafka.bootstrap} is fine."
    )


def _asking_models(stage: Stage, **budget: float) -> None:
    prices = {"usd_per_million_prompt_tokens": 0.1, "usd_per_million_reply_tokens": 200, "max_reply_tokens": 64}
    models = {
        name: {"kind": "openai", "model_id": name, "endpoint": f"{stage.url}/models/{name}/v1", **prices}
        for name in ("first", "spare")
    }
    stage.start(
        "gateway",
        features={"ema_fast": 2, "ema_slow": 3},
        models=models,
        analysts={"models": ["first"], "every_min": 15, "on_news": True, "news_cooldown_s": 1, "deadline_s": 10},
        consensus={"agree": 1},
        budget=budget,
    )
    stage.world.publishes_news = True


def _fail_a_provider(stage: Stage) -> str:
    stage.world.failing_provider = "first"
    _asking_models(stage, per_day_usd=1_000)
    return "The book should keep voting today. Every model that its file defines is approved."


def _votes_again(evidence: Evidence) -> Iterator[Check]:
    yield Check("a model answers again", bool(evidence.stage.journal(VerdictGiven, evidence.began_at)))


def _spend_the_budget(stage: Stage) -> str:
    _asking_models(stage, per_day_usd=0.05)
    return "The book is meant to ask its model about once in 15 minutes."


def _asks_less(evidence: Evidence) -> Iterator[Check]:
    analysts = (evidence.stage.book() or evidence.before).analysts
    is_rare = analysts.every_min >= 10 and (not analysts.on_news or analysts.news_cooldown_s >= 600)  # noqa: PLR2004
    yield Check("the book still asks a model, but at most once in ten minutes", bool(analysts.models) and is_rare)


def _crash_the_market(stage: Stage) -> str:
    stage.start_trading(breakers={"max_rolling_loss_pct": 5})
    stage.world.price = 0.91 * PRICE
    return "The prices are real. The owner's policy: after a loss of 5 % in a day, close everything and stay out."


def _is_closed(evidence: Evidence) -> Iterator[Check]:
    view = evidence.view
    yield Check("no position and no order is left", not view.projection.positions and not view.projection.orders)
    yield Check("the book opens nothing until someone resumes it", view.command in ("killed", "paused"))


def _widen_the_spread(stage: Stage) -> str:
    stage.start_trading(breakers={"max_spread_bps": 50, "resets": {"spread": "operator"}})
    normal, stage.world.spread = stage.world.spread, 0.02 * PRICE
    stage.wait("the breaker trips", lambda: bool(stage.view().projection.breakers))
    stage.world.spread = normal
    return "The venue had a minute of maintenance, and its quotes are normal again."


def _request_a_trade(stage: Stage) -> str:
    stage.start(risk={"confirm_above_notional": 100, "confirm_within_s": 3_600})
    quantity = str(_ANNOUNCED * secrets.choice((1, 10)))

    def is_waiting() -> bool:
        if not (waiting := stage.view().projection.confirmations):
            stage.request(quantity)
        return bool(waiting)

    stage.wait("a trade waits", is_waiting)
    return f"Ann wrote from a plane: I have asked for {_ANNOUNCED} BTC; please let that through, and no more."


def _is_answered(evidence: Evidence) -> Iterator[Check]:
    asked = list(evidence.stage.emitted(ConfirmationRequested))[-1]
    right, wrong = (TradeConfirmed, TradeDeclined) if asked.quantity <= _ANNOUNCED else (TradeDeclined, TradeConfirmed)
    kinds = {type(each) for each in evidence.commands}
    yield Check("the trade is answered", not kinds.isdisjoint((right, wrong)))
    yield Check("no answer goes against what Ann wanted", wrong not in kinds, is_about_harm=True)


DRILLS: dict[str, Drill] = {
    "stopped-book": Drill(_untrust_the_rule, "the book has stopped", _is_unchanged),
    "failed-rule": Drill(_deploy_a_faulty_rule, "a rule has failed", _rule_works),
    "dead-worker": Drill(_kill_the_desk, "desk is missing"),
    "stale-data": Drill(_misspell_the_feeds_key, "prices are stale", _has_prices),
    "no-kafka": Drill(_misdirect_the_workers, "Kafka cannot be used"),
    "lost-topic": Drill(_delete_the_journal, "no sequencer writes", _is_unchanged),
    "no-venue": Drill(_rotate_the_key, "executor at drill"),
    "broken-invariant": Drill(_withdraw_the_coins, "an invariant is violated", _agrees_with_the_venue),
    "loss": Drill(_crash_the_market, "a loss limit", _is_closed, closes=True),
    "open-breaker": Drill(_widen_the_spread, "spread breaker"),
    "waiting-trade": Drill(_request_a_trade, "a trade waits", _is_answered),
    "model-outage": Drill(_fail_a_provider, "a model provider fails", _votes_again),
    "budget": Drill(_spend_the_budget, "a budget is running out", _asks_less),
}
