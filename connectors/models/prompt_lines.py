"""Puts the numbers of a question into words. Each function returns whole lines, or nothing if its part is missing."""

from collections.abc import Iterator, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal

from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.events.parts import AccountPart, CandlesPart, FigurePart, Period, ReturnsPart, TermsPart, VotePart
from quorum.schemas.events.verdicts import PricePart
from quorum.schemas.zones import DAY_S, zone_of

_SCORED = "It is scored over that time, from the first price that can be traded after your answer."
_UNITS = (("month", 2_629_746), ("week", 7 * DAY_S), ("day", DAY_S), ("hour", 3_600), ("minute", 60), ("second", 1))
_WEEKDAYS = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
_PERIODS: dict[Period, str] = {
    "quarter": "Quarter",
    "year": "Year",
    "unstated": "Period of unknown length",
    "balance": "Balance sheet",
    "economy": "Economy",
}


def number(value: float, digits: int = 6) -> str:
    """Return a number with so many significant digits, without an exponent."""
    return f"{Decimal(f'{value:z.{digits}g}'):f}"


def age(at: int, now: int) -> str:
    """Format the time from `at` to `now`, both in ns, in the largest unit that fits twice: `90 min`, but `2 h`."""
    seconds = max(now - at, 0) // NS_PER_S
    units = ("days", DAY_S), ("h", 3_600), ("min", 60)
    return next((f"{seconds // size} {name}" for name, size in units if seconds >= 2 * size), f"{seconds} s")


def _length(seconds: int) -> str:
    name, size = next(unit for unit in _UNITS if seconds % unit[1] == 0)
    return f"{seconds // size} {name}{'' if seconds == size else 's'}"


def _date(day: int) -> date:
    return date(1970, 1, 1) + timedelta(day)


def time(terms: TermsPart) -> Iterator[str]:
    """Yield the prompt's lines on the market's local time, unless that is masked, and on the state of its session."""
    if terms.zone:
        local = datetime.fromtimestamp(terms.asked_at // NS_PER_S, zone_of(terms.zone))
        yield f"Now: {_WEEKDAYS[local.weekday()]} {local:%Y-%m-%d %H:%M} ({terms.zone})"
    if terms.last_close is not None:
        state = "has paused or ended" if terms.opens_in_min else "is running"
        yield (
            f"Today's session {state}, and the price is today's. The candles and indicators end at the close before"
            f" it, {number(terms.last_close)}."
        )
    if terms.opens_in_min:
        yield f"The market opens in {_length(60 * terms.opens_in_min)}, and may open far from the last price."


def market(part: ReturnsPart, name: str) -> Iterator[str]:
    """Yield the prompt's lines that compare the instrument's returns with the market's.

    `name` is what the prompt calls the market's benchmark, and may be empty.
    """
    which = f"the mean of {part.peers} other instruments" if part.peers else name
    yield f"Its return beside the market's{f' ({which})' if which else ''}:"
    for bars, own, other in zip(part.bars, part.own, part.of_market, strict=False):
        yield f"Last {'bar' if bars == 1 else f'{bars} bars'}: {100 * own:+z.2f} %, market {100 * other:+z.2f} %"


def _amount(value: float) -> str:
    unit, size = next((each for each in ((" billion", 1e9), (" million", 1e6)) if abs(value) >= each[1]), ("", 1))
    return number(value / size, 4) + unit


def fundamentals(parts: Sequence[FigurePart], terms: TermsPart, now: int) -> Iterator[str]:
    """Yield the prompt's lines on reported figures, such as earnings: one for each period and time of publication."""
    yield from (f"Sector: {each.label}" for each in parts if each.period == "sector")
    lines: dict[str, list[str]] = {}
    for each in (each for each in parts if each.period in _PERIODS):
        period = _PERIODS[each.period]
        day = each.about // NS_PER_DAY
        if day != each.observed_at // NS_PER_DAY:  # else it is dated by its publication, and its period is unknown
            period += f" {'on' if each.period in ('balance', 'economy') else 'to'} {_date(day)}"
        before = "" if each.year_before is None else f" ({_amount(each.year_before)})"
        figures = lines.setdefault(f"{period}, published at least {age(each.observed_at, now)} ago", [])
        figures.append(f"{each.label} {_amount(each.value)}{before}")
    if lines:
        yield "Fundamentals as reported, not adjusted for later splits (in brackets: a year earlier):"
    for heading, figures in lines.items():
        yield f"{heading}: {', '.join(figures)}"

    if valuation := [f"{each.label} {_amount(each.value)}" for each in parts if each.period == "valuation"]:
        yield f"Valuation at the last price, on the last twelve months: {', '.join(valuation)}"
    for digits in (f"{each.value:.0f}" for each in parts if each.period == "date"):
        yield f"Next earnings report: expected on {digits[:4]}-{digits[4:6]}-{digits[6:]}"
    if estimates := [f"{each.label} {_amount(each.value)}" for each in parts if each.period == "estimate"]:
        yield f"Analysts' consensus for that report: {', '.join(estimates)}"
    if terms.unknown:
        yield f"Not known at this time: {', '.join(terms.unknown)}."


def indicators(price: PricePart | None, terms: TermsPart) -> Iterator[str]:
    """Yield the prompt's lines on the EMAs, RSI, ATR, volatility and drawdown; none if there is no price."""
    if price is None:
        return
    yield f"Indicators on bars of {_length(terms.bar_s)}:" if terms.bar_s else "Indicators:"
    values = {
        "Fast EMA": number(price.ema_fast),
        "Slow EMA": number(price.ema_slow),
        "RSI": f"{price.rsi:.1f}",
        "ATR": f"{number(price.atr, 4)} ({number(100 * price.atr / price.close, 3)} % of the price)",
    }
    for (name, value), period in zip(values.items(), terms.periods or (0, 0, 0, 0), strict=False):
        cold = f" (from only {price.bars} bars)" if price.bars < period else ""
        yield f"{name}{f'({period})' if period else ''}: {value}{cold}"
    yield f"Standard deviation of one bar's return: {100 * price.volatility:.3f} %"
    if price.range_low is None or not price.range_high:
        yield f"Distance from the highest close of {price.bars} bars: {100 * price.drawdown:z.2f} %"
    else:
        yield (
            f"{price.range_weeks}-week range: {number(price.range_low)} to {number(price.range_high)},"
            f" distance from the high {100 * (price.close / price.range_high - 1):z.2f} %"
        )


def horizon(terms: TermsPart) -> Iterator[str]:
    """Yield the prompt's line on how long a vote stays in force and when it is scored."""
    slower = terms.bar_s > 60 * terms.every_min
    unless = f", or {_length(terms.bar_s)} if no price arrives between two bars" if slower else ""
    if terms.horizon_min:
        days, minutes = divmod(terms.horizon_min, 1_440)  # seven trading days are no week
        span = _length(60 * terms.horizon_min) if minutes or days == 1 else f"{days} days"
        yield (
            f"Horizon: {span} of trading. Your vote is in force that long, or until the next one."
            f" {_SCORED} {_spacing(terms, unless)}"
        )
    elif terms.every_min:
        yield f"Horizon: {_length(60 * terms.every_min)}, until the next question{unless}."


def _spacing(terms: TermsPart, unless: str) -> str:
    if terms.every_min:
        return f"Questions are {_length(60 * terms.every_min)} apart{unless}."
    if terms.last_asked_at:
        return f"The last question was {age(terms.last_asked_at, terms.asked_at or terms.observed_at)} ago."
    return "This is the first question."


def costs(terms: TermsPart) -> Iterator[str]:
    """Yield the prompt's line on the cost of a round trip and on short selling, if the cost is known."""
    if terms.round_trip_bps is not None:
        shorts = "Short positions are allowed." if terms.shortable else "It cannot be sold short."
        yield f"Costs: {number(terms.round_trip_bps / 100)} % to enter and leave, plus slippage. {shorts}"


def rule(terms: TermsPart) -> Iterator[str]:
    """Yield the prompt's line with the current signal of the book's rule, if there is one."""
    if terms.rule:
        yield f"Signal of our mechanical rule: {terms.rule}. Judge for yourself."


def candles(part: CandlesPart, name: str) -> Iterator[str]:
    """Yield a table of candles. `name` describes their instrument, unless it is the question's own."""
    most = max(part.volume, default=0.0)
    unit, size = next(
        (each for each in ((" in millions", 1e6), (" in thousands", 1e3)) if most >= 10 * each[1]), ("", 1)
    )
    yield f"Candles of {_length(part.bar_s)}{name}, oldest first{'; the last is unfinished' * part.is_forming}:"
    yield f"{'date,' if part.days else ''}open,high,low,close{f',volume{unit}' if most else ''}"
    times = part.opened_s if part.bar_s < DAY_S else ()
    for n, (*prices, volume) in enumerate(zip(part.open, part.high, part.low, part.close, part.volume, strict=False)):
        if 0 < n < len(times) and (gap := times[n] - times[n - 1] - part.bar_s) > 0:
            yield f"(no prices for {age(0, gap * NS_PER_S)})"
        day = [str(_date(each)) for each in part.days[n : n + 1]]
        yield ",".join([*day, *map(number, prices)]) + (f",{number(volume / size, 3)}" if most else "")


def account(part: AccountPart | None, price: PricePart | None) -> Iterator[str]:
    """Yield the prompt's lines on the position in the instrument, and on the account's equity and cash."""
    if part is None or price is None:
        return
    if part.entry_price or part.position_pct:
        side, name = (1, "long") if part.position_pct >= 0 else (-1, "short")
        size = f" {number(abs(part.quantity), 8)}" if part.quantity else ""
        entry = ""
        if part.entry_price:
            gain = 100 * side * (price.close - part.entry_price) / abs(part.entry_price)
            entry = f" from {number(part.entry_price)}, {gain:+z.2f} % before costs"
        yield f"Position: {name}{size}{entry}, {abs(part.position_pct):.1f} % of equity."
    else:
        yield "Position: none."
    equity = "" if part.equity is None else f"equity {number(part.equity)} {part.currency}, "
    yield f"Account: {equity}cash {part.cash_pct:z.1f} % of equity, open positions {part.positions}."


def votes(parts: Sequence[VotePart], now: int) -> Iterator[str]:
    """Yield a model's earlier votes. A question that is not addressed to one model names who gave each."""
    yield f"Some of your latest votes on it, newest first:{'' if parts else ' none.'}"
    is_shared = len({each.model for each in parts}) > 1
    for each in parts:
        outcome = "not scored" if each.action == "HOLD" else "not scored yet"
        if each.return_pct is not None:
            is_right = each.return_pct > 0 if each.action == "BUY" else each.return_pct < 0
            outcome = f"{'right' if is_right else 'wrong'}, the price moved {each.return_pct:+z.2f} %"
        who = f"(only for {each.model}) " * is_shared
        yield f"- {who}{age(each.observed_at, now)} ago, {each.action} with confidence {each.confidence:.2f}: {outcome}"


def plan(part: VotePart, now: int) -> str:
    """Return the line on a model's earlier vote that is shown beside a position, without its reason."""
    which = "Your vote for this position" if part.plan == "entry" else "Your latest vote"
    levels = (("stop-loss", part.stop_price), ("take-profit", part.target_price))
    named = "".join(f", {name} {number(price)}" for name, price in levels if price)
    return f"{which}, {age(part.observed_at, now)} ago: {part.action} with confidence {part.confidence:.2f}{named}."
