"""The league of a folder of `quorum ask`: one record everywhere, mended by late data, and open to newcomers."""

import json
import re
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from random import Random

import pytest

from tests.support.cli.commands import quorum, refusal
from tests.support.cli.mornings import Said, by_hand, mornings
from tests.support.cli.season import play_season
from tests.support.connectors.models.scripted_model import scripted

FOLDER = Path("ask")
MONDAY = "2026-02-02T13:00"
TUESDAY = "2026-02-03T13:00"
LATER = "2026-02-12T13:00"


@pytest.fixture
def user(tmp_path, monkeypatch):
    with mornings(tmp_path, monkeypatch) as found:
        yield found


def option(server, name):
    return "--model", f"openai:{name}@{server.settings['endpoint']}=1/1"


def rows_of(league):
    return {row["name"]: row for row in league["rows"]}


def printed(*words):
    done = quorum(*words, "--json")
    assert done.code == 0, done
    return json.loads(done.out)


@pytest.mark.slow
def test_a_disturbed_season_equals_a_plain_loop_everywhere(user):
    sessions = [bar.day for bar in user.bars["NVDA"] if bar.day >= "2026-01-05"][:36]
    found, expected = play_season(user, sorted(Random(1).sample(sessions, 28)))

    rows = rows_of(found["league"])
    for name, figures in expected.items():
        assert {figure: rows[name][figure] for figure in figures} == pytest.approx(figures, abs=0.011), name
    assert (rows["cy"]["is_retired"], Decimal(rows["cy"]["bill_usd"]) > 0) == (True, True)

    assert printed("arena", FOLDER) == json.loads((FOLDER / "summary.json").read_text())["league"] == found["league"]
    terminal = quorum("arena", FOLDER).out
    assert all(f"{row['following']:+,.2f}" in terminal for row in rows.values())
    assert quorum("audit", FOLDER).code == 0

    shares = printed("explain", FOLDER, "--voters")["voters"]["rows"]
    votes = sum(row["following"] for row in rows.values() if row["kind"] == "vote")
    assert sum(each["net"] for each in shares) == pytest.approx(votes, abs=0.05)


def test_two_wordings_run_side_by_side(user):
    Path("Bold one.txt").write_text("Be bold, and never answer HOLD.\n")
    user.ask(MONDAY, "NVDA", *user.option, "--prompt", "Bold one.txt")
    instructions = [each["messages"][0]["content"] for each in user.model.requests]
    assert sorted("Be bold" in each for each in instructions) == [False, True]
    assert len({each["messages"][-1]["content"] for each in user.model.requests}) == 1
    user.ask("2026-02-02T13:05")
    assert len(user.model.requests) == 2

    rows = rows_of(user.ask(LATER)["league"])
    assert [(rows[name]["prompt"], rows[name]["calls"]) for name in ("reader", "reader-bold-one")] == [
        ("position", 1),
        ("bold-one", 1),
    ]


def test_a_newcomer_answers_the_stored_questions_once_and_never_counts_as_live(user):
    for at in (MONDAY, TUESDAY, LATER):
        before = user.ask(at, "NVDA", *user.option)["league"]
    with scripted() as new:
        words = "arena", FOLDER, *option(new, "new"), "--cutoff", "new=2026-02-02"
        assert "will likely cost" in quorum(*words, "--estimate").out
        assert (printed("arena", FOLDER), new.requests) == (before, [])

        rows = rows_of(printed(*words, "--budget-usd", "1"))
        assert rows_of(printed(*words, "--budget-usd", "1")) == rows
        assert len(new.requests) == 2
    assert not any("BUY with confidence" in str(each) for each in new.requests)  # the other model's votes

    row = rows["new"]
    tuesday = by_hand([Said(datetime.fromisoformat(TUESDAY), "NVDA", "BUY")], user.bars, LATER[:10])
    assert (row["calls"], row["chance"], Decimal(row["bill_usd"])) == (0, None, new.bill)
    assert (row["remembered"]["calls"], row["later"]["calls"]) == (1, 1)
    assert row["later"]["following"] == pytest.approx(tuesday["following"], abs=0.01)
    assert rows["reader"]["following"] == rows_of(before)["reader"]["following"]

    # The job is as it was, and the newcomer's row stays.
    found = user.ask("2026-02-13T13:00")
    assert [vote["model"] for vote in found["symbols"][0]["votes"]] == ["reader"]
    assert rows_of(found["league"])["new"]["later"] == row["later"]
    joined = user.ask("2026-02-13T13:05", *option(user.model, "new"))
    assert joined["records"]["new"]["later"] == row["later"]
    assert quorum("audit", FOLDER).code == 0


def test_a_backtest_has_no_stored_questions(user):
    user.ask(MONDAY, "NVDA", "--model", "trend")
    user.ask(LATER)
    assert quorum("replay", FOLDER / "book.yaml", "--out", "run", "--set", "follow=[]").code == 0
    assert printed("arena", "run")["is_live"] is False
    assert "only a folder of `quorum ask`" in refusal("arena", "run", *user.option)


def test_the_order_of_the_models_changes_nothing(user):
    with scripted() as doubter, scripted() as other:
        doubter.answer = json.dumps({"action": "BUY", "confidence": 0.55, "reasoning": "Perhaps."})
        options = [user.option, option(other, "other"), option(doubter, "doubter")]
        positions = [
            user.ask(MONDAY, "NVDA", "--folder", folder, *(word for each in order for word in each))["symbols"][0]
            for folder, order in (("first", options), ("second", options[::-1]))
        ]
    assert positions[0]["position"] == positions[1]["position"]
    assert positions[0]["confidence"] == pytest.approx((0.9 + 0.9 + 0.55) / 3, abs=0.01)


def test_a_backtest_of_the_folders_book_sends_its_prompt(user):
    user.ask(MONDAY, "NVDA", *user.option)
    user.ask(LATER)
    asked = user.model.requests[0]["messages"]
    words = "--from", "2026-02-02", "--to", "2026-02-04", "--yes", "--set", "follow=[]"
    assert quorum("replay", FOLDER / "book.yaml", *words).code == 0
    replayed = user.model.requests[2]["messages"]
    assert (replayed[0], "Position: none" in replayed[-1]["content"]) == (asked[0], True)


def test_the_days_budget_counts_every_visit_of_an_old_folder(user):
    for at in (MONDAY, TUESDAY, LATER):
        cost = Decimal(user.ask(at, "NVDA", *user.option)["bill_usd"])
    book = FOLDER / "book.yaml"
    book.write_text(re.sub(r"(?m)^(# )?budget:.*", f"budget: {{per_day_usd: {cost * 12:.4f}}}", book.read_text()))
    codes = [user.run(f"2026-02-12T13:{minute}", "--again").code for minute in range(10, 24)]
    assert (codes[0], codes[-1], len(user.model.requests) < 3 + 12) == (0, 1, True)
