"""A season of mornings with everything that disturbs a league, and the league that a plain loop works out for it."""

import json
from collections import defaultdict
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path
from random import Random

from tests.support.cli.mornings import Said, by_hand
from tests.support.connectors.models.scripted_model import scripted

BOOK = Path("ask/book.yaml")
SYMBOLS = "NVDA", "AAPL"


def play_season(user, days):
    """Ask on some trading days. Return the last result, and the expected figures by the name of each row."""
    random = Random(3)
    true_bars = {symbol: list(user.bars[symbol]) for symbol in SYMBOLS}
    blank, split, revised, removed, reworded = (len(days) * sixths // 7 for sixths in range(1, 6))
    said = defaultdict(list)
    bills = defaultdict(float)

    with ExitStack() as stack:
        servers = {name: stack.enter_context(scripted()) for name in ("ann", "bob", "cy")}
        for number, day in enumerate(days):
            _disturb(user, true_bars, days, number, blank=blank, split=split, revised=revised)
            voters = [name for name in servers if name != "cy" or number < removed]
            if number == reworded:
                Path("ask/bold.md").write_text("Be bold.\n")
                BOOK.write_text(BOOK.read_text().replace("model_id: bob", "model_id: bob, prompt: bold.md"))
            words = []
            if number in (0, removed):
                options = (f"openai:{name}@{servers[name].settings['endpoint']}=1/1" for name in voters)
                words = [*SYMBOLS, "--save", *(word for each in options for word in ("--model", each))]

            before = {name: server.bill for name, server in servers.items()}
            for server in servers.values():
                action = random.choice(["BUY", "BUY", "SELL", "HOLD"])
                server.answer = json.dumps({"action": action, "confidence": 0.8, "reasoning": "It looks so."})
            found = user.ask(f"{day}T12:00", *words)

            rows = {"ann": "ann", "cy": "cy", "bob": "bob" if number >= reworded else f"bob until {days[reworded - 1]}"}
            for name in voters:
                bills[rows[name]] += float(servers[name].bill - before[name])
            for symbol in found["symbols"]:
                at = datetime.fromisoformat(f"{day}T12:00")
                said["always BUY"].append(Said(at, symbol["symbol"], "BUY"))
                for vote in symbol["votes"]:
                    said[rows[vote["model"]]].append(Said(at, symbol["symbol"], vote["action"]))
                if number >= reworded:
                    said["consensus"].append(Said(at, symbol["symbol"], symbol["consensus"] or "HOLD"))
                    bills["consensus"] += float(sum(servers[x].bill - before[x] for x in voters)) / len(SYMBOLS)

    expected = {name: by_hand(own, true_bars, days[-1]) for name, own in said.items()}
    for name, bill in bills.items():
        expected[name]["following"] -= bill
    return found, expected


def _disturb(user, true_bars, days, number, *, blank, split, revised):
    """Let the source lose a day, list a split late and revise a price. Each fault lasts for two mornings."""
    user.bars |= true_bars
    if number in (blank + 1, blank + 2):
        user.bars["AAPL"] = [bar for bar in true_bars["AAPL"] if bar.day != days[blank - 1]]
    if number in (revised + 1, revised + 2):
        user.move("AAPL", days[revised], 1.05 * next(x.open for x in true_bars["AAPL"] if x.day == days[revised]))

    quartered = ((bar, [price / 4 for price in bar[1:5]]) for bar in true_bars["NVDA"])
    user.bars["NVDA"] = [
        bar if bar.day < days[split] else type(bar)(bar.day, *prices, bar.volume) for bar, prices in quartered
    ]
    user.actions["NVDA"] = [(days[split], "split", 4)] * (number > split + 2)
