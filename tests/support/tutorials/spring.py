"""The world of the tutorial on tickers: a spring of invented prices with a crash, a model, a phone and a broker.

The model peeks at the outcome and is mostly right. UNH falls by 22 % on the day of its earnings.
"""

import json
import shlex
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from random import Random

import pytest

from quorum.connectors.alerts.routes import TELEGRAM_ENV
from quorum.connectors.alerts.telegram_bot import API_ENV
from quorum.schemas.base import NS_PER_S
from quorum.testkit.venue.account import VenuePosition
from quorum.testkit.venue.broker import time_on
from quorum.testkit.venue.pushes import pushes_at
from quorum.testkit.venue.server import serve
from quorum.testkit.venue.simulation import Simulation
from quorum.testkit.venue.tape import Print
from tests.support.cli.mornings import HORIZON_DAYS, STAKE, DailyBar, Said, by_hand
from tests.support.connectors.bot_api import TOKEN, BotApi, bot_api
from tests.support.connectors.models.scripted_model import Json, Scripted, scripted
from tests.support.connectors.sources.services import Article, Services
from tests.support.manual.blocks import is_shown
from tests.support.patience import PATIENCE_S, is_reached, wait_for
from tests.support.tutorials.reader import Reader
from tests.support.tutorials.shared_clock import SharedClock

HOLIDAYS = """2024-01-15 2024-02-19 2024-03-29 2024-05-27 2024-06-19 2024-07-04 2024-09-02 2024-11-28 2024-12-25
2025-01-01 2025-01-09 2025-01-20 2025-02-17 2025-04-18""".split()
_DAYS = (date(2024, 1, 2) + timedelta(n) for n in range(490))
SESSIONS = [str(day) for day in _DAYS if day.weekday() < 5 and str(day) not in HOLIDAYS]
MORNINGS = [day for day in SESSIONS if "2025-03-10" <= day <= "2025-04-21"]
CRASH_DAY, PAPER_DAY, LIVE_DAY = "2025-04-17", "2025-04-22", "2025-04-23"
SYMBOLS = "UNH", "NVDA", "AAPL"
CASH = 78_000
SHARES_OF_NVDA = 50
Bars = Mapping[str, Sequence[DailyBar]]

_EVERY_MORNING = """
import sys, sitecustomize
from quorum.cli.main import run_command
from quorum.connectors.sources import service
service.sleep = lambda _: None
for now in sys.argv[1:]:
    sitecustomize.CLOCK.set(int(now))
    sys.argv = ["quorum", "ask", "--alerts", "alerts.yaml"]
    try:
        run_command()
    except SystemExit as end:
        assert not end.code
"""


def invented_bars() -> Bars:
    """Return random walks that pass through a set price on the day before the first morning."""
    paths = {"UNH": (490, 0.005), "NVDA": (110, 0.003), "AAPL": (235, 0.0), "SPY": (575, 0.0)}
    return {symbol: [*_walk(symbol, *path)] for symbol, path in paths.items()}


def _walk(symbol: str, price: float, drift: float) -> Iterator[DailyBar]:
    random = Random(symbol)
    moves = [(random.gauss(0, 0.003), random.gauss(drift * (day >= MORNINGS[0]), 0.008)) for day in SESSIONS]
    close = price
    for gap, move in moves[: SESSIONS.index(MORNINGS[0])]:
        close /= (1 + gap) * (1 + move)

    for day, (gap, move) in zip(SESSIONS, moves, strict=True):
        first = close * (0.78 if (symbol, day) == ("UNH", CRASH_DAY) else 1 + gap)
        close = first * (1 + move)
        prices = first, max(first, close) * 1.008, min(first, close) * 0.992, close
        yield DailyBar(day, *(round(each, 2) for each in prices), 10**7)  # type: ignore[call-arg]


class Spring:
    """What goes on around the tutorial's reader. Times of day are those of New York."""

    def __init__(self, bars: Bars, clock: SharedClock, model: Scripted, phone: BotApi) -> None:
        self.bars = bars
        self.model = model
        self.phone = phone
        self.said: list[Said] = []
        self._clock = clock
        self._last_message: Json = {}
        model.answer_to = self._answer

        self.set_time(MORNINGS[0], 8)
        prices = dict.fromkeys(bars, Decimal(100))
        costs = {"fee_bps": Decimal(0), "fee_in": "quote"}
        self.venue = Simulation(
            "alpaca", prices, {"USD": Decimal(CASH)}, {}, **costs, volatility_pct=0, seed=0, clock=clock.now
        )
        self.venue.engine.account.positions["NVDA@alpaca"] = VenuePosition(
            quantity=Decimal(SHARES_OF_NVDA), cost=Decimal(5_500)
        )

    def set_time(self, day: str, hour: int, minute: int = 0, second: int = 0) -> None:
        self._clock.set(time_on(date.fromisoformat(day), hour, minute) + second * NS_PER_S)

    @property
    def _now(self) -> datetime:
        return datetime.fromtimestamp(self._clock.now() // NS_PER_S, UTC).replace(tzinfo=None)

    def _answer(self, request: Json) -> str:
        question = str(request["messages"][-1]["content"])
        symbol = min((each for each in SYMBOLS if each in question), key=question.index)
        today = str(self._now.date())
        ahead = [bar for bar in self.bars[symbol] if bar.day >= today]
        will_rise = ahead[HORIZON_DAYS - 1].close > ahead[0].open

        action = "BUY" if will_rise == (Random(f"{symbol} {today}").random() < 0.8) else "SELL"
        if symbol == "UNH" or (symbol == "NVDA" and today >= CRASH_DAY):
            action = "HOLD"
        elif today >= PAPER_DAY:
            action = "BUY"
        self.said.append(Said(self._now, symbol, action))
        return json.dumps({"action": action, "confidence": 0.8, "reasoning": "The trend and the stories say so."})

    def pair_phone(self, reader: Reader) -> None:
        with reader.user.start("quorum ops alerts alerts.yaml --pair", reader.folder, reader.variables) as pairing:
            assert pairing.stdout
            self.phone.write(f"/start {pairing.stdout.readline().split()[-1]}")
            assert pairing.wait(PATIENCE_S) == 0

    def run_cron(self, reader: Reader) -> None:
        """Let all mornings but the first pass, in one process that is quicker than so many."""
        times = (str(time_on(date.fromisoformat(day), 8)) for day in MORNINGS[1:])
        reader.user.run(shlex.join(["python", "-c", _EVERY_MORNING, *times]), reader.folder, reader.variables)

    def read_phone(self, shown: str) -> None:
        """Wait for a message that begins as the page shows it."""

        def messages() -> list[Json]:
            return [each for each in list(self.phone.sent) if is_shown(f"{shown}…", each["text"])]

        assert is_reached(lambda: bool(messages())), "\n\n".join(each["text"][:600] for each in self.phone.sent[-9:])
        self._last_message = messages()[0]

    def tap_confirm(self) -> None:
        replies = len(self.phone.sent)
        self.phone.press(self._last_message, "Confirm")
        wait_for(lambda: len(self.phone.sent) > replies)

    def begin_day(self, day: str) -> None:
        """Go to half an hour before a day's open, when the broker has the prices up to the day before."""
        self.set_time(day, 9)
        engine = self.venue.engine
        with engine.lock:
            for symbol, bars in self.bars.items():
                past = [bar for bar in bars if bar.day < day]
                trades = (
                    (time_on(date.fromisoformat(bar.day), hour), Decimal(str(price)))
                    for bar in past
                    for hour, price in zip((10, 11, 12, 15), bar[1:5], strict=True)
                )
                close = Decimal(str(past[-1].close))
                engine.set_price(f"{symbol}@alpaca", close, close + Decimal("0.01"))
                engine.tape[f"{symbol}@alpaca"].clear()
                engine.tape[f"{symbol}@alpaca"].extend(Print(n, *x, Decimal(10**6)) for n, x in enumerate(trades, 1))

    def hold_vote(self, day: str) -> None:
        """Go to the time of a running book's questions, and wait for the model's answers."""
        answers = len(self.said) + len(SYMBOLS)
        self.set_time(day, 9, 14, 55)
        wait_for(lambda: len(self.said) >= answers)

    def open_market(self, day: str) -> None:
        self.set_time(day, 9, 29, 50)


@contextmanager
def spring(folder: Path, bars: Bars) -> Iterator[tuple[Spring, dict[str, str], dict[str, str]]]:
    """Yield the world, the variables that send Quorum there, and what to replace in the tutorial's commands.

    `folder` gets the clock, and the files that take the place of Yahoo.
    """
    shutil.copy(Path(__file__).with_name("yfinance_stand_in.py"), folder / "yfinance.py")
    shutil.copy(Path(__file__).with_name("shared_clock.py"), folder / "sitecustomize.py")
    for symbol, own in bars.items():
        rows = ("Date,Open,High,Low,Close,Volume", *(",".join(map(str, bar)) for bar in own))
        (folder / f"{symbol}.csv").write_text("\n".join(rows), "utf-8")
    (folder / "clock").write_bytes(bytes(8))
    (folder / "clock").chmod(0o666)
    clock = SharedClock(folder / "clock")

    with ExitStack() as stack:
        # The servers date their answers by this.
        stack.enter_context(pytest.MonkeyPatch.context()).setattr(time, "time", lambda: clock.now() / NS_PER_S)
        services = stack.enter_context(Services())
        services.articles += [
            Article(f"{day}T10:00:00Z", f"Nvidia and Apple meet suppliers, {day}") for day in MORNINGS
        ]
        model = stack.enter_context(scripted())
        world = Spring(bars, clock, model, stack.enter_context(bot_api()))
        venue = stack.enter_context(serve(world.venue.answer, 0, pushes_at("alpaca", world.venue.engine)))

        variables = {
            "QUORUM_SOURCES_URL": services.environment["QUORUM_SOURCES_URL"],
            "PYTHONPATH": str(folder),
            API_ENV: world.phone.url,
        }
        replaced = {
            "anthropic:claude-haiku-4-5": f"openai:claude-haiku-4-5@{model.settings['endpoint']}=1/1",
            f"{TELEGRAM_ENV}=your-token": f"{TELEGRAM_ENV}={TOKEN}",
            "ALPACA_KEY=your-key": f"ALPACA_KEY={world.venue.dialect.key}",
            "ALPACA_SECRET=your-secret": f"ALPACA_SECRET={world.venue.dialect.secret}",
            "paper real.yaml --alerts": f"paper real.yaml --port 0 --venue-url {venue} --alerts",
            "--key-cannot-withdraw": f"--key-cannot-withdraw --port 0 --venue-url {venue}",
        }
        yield world, variables, replaced


def check_whole_way(reader: Reader, world: Spring) -> None:
    """Check what the page cannot show: the broker's own books, and the league against a plain loop."""
    engine = world.venue.engine
    assert [(each.instrument, each.side) for each in engine.fills] == [("AAPL@alpaca", "buy")]
    stops = {each.placement.instrument: each.left for each in engine.open_orders() if each.placement.trigger_price}
    assert stops == {"NVDA@alpaca": SHARES_OF_NVDA, "AAPL@alpaca": engine.fills[0].quantity}
    assert len(world.said) == len(SYMBOLS) * (len(MORNINGS) + 2)

    league = json.loads(reader.user.run("quorum arena runs/real --json", reader.folder, reader.variables))
    (row,) = (each for each in league["rows"] if each["model"] == "claude-haiku-4-5")
    expected = by_hand(world.said, world.bars, LIVE_DAY)
    assert [row[name] for name in ("calls", "open_calls", "right")] == [
        expected[x] for x in ("calls", "open_calls", "right")
    ]
    assert row["holding"] * STAKE / row["stake"] == pytest.approx(expected["holding"], abs=0.05)
    assert Decimal(row["bill_usd"]) == world.model.bill
