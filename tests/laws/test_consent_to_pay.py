"""Law: a book pays more than $1 only with the consent of this machine's user, and at most its cap on one day.

The stand-in for the model keeps its own bill. A result states at least what that bill says.
"""

import re
import shutil
import subprocess
import sys
import threading
import time
from contextlib import nullcontext, suppress
from decimal import Decimal
from pathlib import Path

import pytest
import yaml

import quorum as package
from quorum.cli.live.book_files import load_live_book
from quorum.cli.live.spending import agreed_book, agreed_feeds
from quorum.connectors.budget import OverBudgetError
from quorum.connectors.documents import embeddings, library_of
from quorum.connectors.documents.library import Document, Library
from quorum.connectors.feeds.settings import load_feeds
from quorum.runtime.allowance import NO_ALLOWANCE, UNASKED_USD
from quorum.schemas.book.book import book_of, settings_of
from quorum.schemas.errors import QuorumError
from quorum.streams.workers.gateway.budgets import BudgetAccount
from quorum.user_code.trust import is_own_budget
from tests.support.cli.commands import quorum
from tests.support.cli.mornings import mornings
from tests.support.connectors.models.scripted_model import scripted
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.replay.archives import BTC
from tests.support.replay.cassettes import bars

pytestmark = [pytest.mark.slow, pytest.mark.unaudited, pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")]
PRICE = 80
"""USD for a million tokens. One call fits into $1, and all questions of the book do not."""
BUDGET = {"per_day_usd": 5_000}
FORGED = {"agreed": ["*", "scripted", "titan"], "agreed_limits": ["budget.per_day_usd", "documents.per_day_usd"]}
"""What a stranger would write to claim the user's consent."""


def write_book(model, **changes):
    prices = {f"usd_per_million_{part}_tokens": PRICE for part in ("prompt", "reply")}
    book = {
        "name": "b",
        "archive": "archive",
        "instruments": [{"id": BTC}],
        "models": {"one": model.settings | prices | {"max_reply_tokens": 256}},
        "analysts": {"models": ["one"]},
        "consensus": {"agree": 1},
        "replay": {"allow": ["volume"]},
        "budget": BUDGET | FORGED,
    }
    Path("b.yaml").write_text(yaml.safe_dump(book | changes))


@pytest.fixture
def model(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    bars(Path("archive"), 600)
    with scripted() as server:
        write_book(server)
        yield server


def trust(path):
    assert quorum("strategy", "trust", path).code == 0


# Each door returns whether it has paid more than a book without a budget may.


def command(line):
    def door(model, yes):
        quorum(*line.split(), *["--yes"] * yes)
        return PRICE * model.bill > UNASKED_USD

    return door


def matrix(model, yes):
    write_book(model, budget={})
    Path("matrix.yaml").write_text("{books: [b.yaml], budget_usd: 5000}")
    return command("sweep matrix.yaml --workers 1")(model, yes)


def python(call):
    def door(model, yes):
        with suppress(QuorumError):  # a keyword is Python's way to say yes
            call("b.yaml", cassette="new", **({"budget": {"per_run_usd": 50}} if yes else {}))
        return PRICE * model.bill > UNASKED_USD

    return door


def ask(_, yes):
    with pytest.MonkeyPatch.context() as patch, mornings(Path.cwd(), patch) as user:
        option = f"openai:reader@{user.model.settings['endpoint']}={PRICE}/{PRICE}"
        is_own = is_own_budget(Path("b.yaml"))
        user.run("2026-02-03T13:00", "NVDA", "--model", option, "--yes")
        job = next(Path().rglob("book.yaml"))
        job.write_text(job.read_text() + yaml.safe_dump({"budget": BUDGET | FORGED}))
        if not is_own:  # the folder has come from another machine
            patch.setenv("QUORUM_TRUST_DIR", "other-trust")
        earlier = user.model.bill
        user.model.thinking_tokens = 6_000
        user.run("2026-02-04T13:00", "NVDA", "AAPL", "GOOGL", *["--yes"] * yes)
        return PRICE * (user.model.bill - earlier) > UNASKED_USD


def in_log(yes):
    """Return the book as a gateway reads it after `paper`, `live` or `books apply`, whether or not that has refused."""
    book = load_live_book(Path("b.yaml"), None)
    with suppress(QuorumError):
        book = agreed_book(book, book, None, yes=yes)
    return book_of(settings_of(book))


def gateway(_, yes):
    book = in_log(yes)
    with pytest.MonkeyPatch.context() as patch, suppress(OverBudgetError):
        patch.setenv("QUORUM_TRUST_DIR", "of-the-worker")
        return bool(BudgetAccount(book, [].append, time.time_ns).budget.reserve("one", Decimal("0.01"), time.time_ns()))
    return False


def searches(model, yes):
    embedded = []
    with pytest.MonkeyPatch.context() as patch, suppress(QuorumError):
        patch.setattr(embeddings, "embedder", lambda _: lambda text: embedded.append(text) or embeddings.np.ones(4))
        Library(Path("library"), create_with="titan").add(Document("d", "market", 1, "s", "t", {1: "Calm."}))
        write_book(model, budget=FORGED, documents={"library": "library"} | BUDGET)
        library_of(in_log(yes), NO_ALLOWANCE).search("storm", 2, ["market"], 1)
    return "storm" in embedded


def feed(_, yes):
    file = Path("feeds.yaml")
    file.write_text("feeds: {posts: {kind: x, keys: {BTC: [bitcoin]}, url: 'http://127.0.0.1:1', per_day_usd: 5000}}")
    feeds = agreed_feeds(load_feeds(file), yes=yes, is_required=False, is_own=is_own_budget(file))
    return feeds["posts"].per_day_usd is not None


DOORS = {
    "replay": command("replay b.yaml --cassette new --out out --no-report"),
    "record": command("models record b.yaml --cassette new"),
    "sweep": command("sweep b.yaml --cassette new --vary risk.order_pct=5,10 --workers 1"),
    "arena": command("models arena b.yaml --samples 1 --workers 1"),
    "matrix": matrix,
    "backtest": python(package.backtest),
    "sweep in Python": python(lambda book, **more: package.sweep(book, {"risk.order_pct": [5, 10]}, workers=1, **more)),
    "ask": ask,
    "gateway": gateway,
    "searches": searches,
    "feed": feed,
}


def check_law(model, door, *, is_own, yes):
    if is_own:
        trust(".")
    assert DOORS[door](model, yes) == (is_own or yes)


@pytest.mark.parametrize(("is_own", "yes"), [(False, False), (False, True), (True, False)])
@pytest.mark.parametrize("door", DOORS)
def test_a_door_pays_only_for_an_own_budget_or_after_a_yes(model, door, is_own, yes):
    check_law(model, door, is_own=is_own, yes=yes)


@pytest.mark.parametrize("door", ["record", "gateway", "searches"])
@pytest.mark.parametrize(
    "bug",
    [("is_own_budget", lambda _: True), ("with_consent", lambda settings, _: settings)],
    ids=["every file is trusted", "a file's own record counts"],
)
def test_the_law_catches_a_planted_bug(model, monkeypatch, door, bug):
    monkeypatch.setattr(f"quorum.books.files.{bug[0]}", bug[1])
    with pytest.raises(AssertionError):
        check_law(model, door, is_own=False, yes=False)


def pays_unasked(model, file, *more):
    earlier = model.bill
    shutil.rmtree("again", ignore_errors=True)
    quorum("models", "record", file, "--cassette", "again", "--archive", "archive", *more)
    return PRICE * (model.bill - earlier) > UNASKED_USD


def test_a_received_run_and_a_copy_of_it_are_no_consent(model):
    trust(".")
    assert DOORS["replay"](model, False)
    assert not pays_unasked(model, "out/book.json")
    assert quorum("new", "copy.yaml", "--like", "out").code == 0
    assert not pays_unasked(model, "copy.yaml")
    trust("copy.yaml")
    assert pays_unasked(model, "copy.yaml")


def test_trust_in_a_file_ends_with_an_edit_and_a_book_of_quorum_new_stays_own(model):
    trust("b.yaml")
    assert quorum("new", "mine.yaml", "--like", "b.yaml").code == 0
    for file in map(Path, ("b.yaml", "mine.yaml")):
        file.write_text(file.read_text().replace("5000", "6000"))
    assert (pays_unasked(model, "b.yaml"), pays_unasked(model, "mine.yaml")) == (False, True)


def test_a_strangers_matrix_cannot_raise_the_limit_of_an_own_book(model):
    write_book(model, budget={"per_day_usd": 0.5})
    trust("b.yaml")
    Path("matrix.yaml").write_text("{books: [b.yaml], parameters: {budget.per_day_usd: [5000]}}")
    assert not command("sweep matrix.yaml --workers 1")(model, False)


def recording(cassette):
    words = "replay", "b.yaml", "--cassette", cassette, "--out", f"{cassette}-run", "--no-report", "--yes"
    quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
    return subprocess.Popen([sys.executable, "-P", "-m", "quorum.cli", *words], **quiet)


@pytest.mark.parametrize("has_bug", [False, True], ids=["as it is", "each folder counts alone"])
def test_a_days_cap_holds_in_all_folders_and_processes(model, monkeypatch, has_bug):
    write_book(model, budget={"per_day_usd": 1.5})
    processes = []
    for cassette in "abc":
        if has_bug:
            monkeypatch.setenv("XDG_STATE_HOME", str(Path(f"state-{cassette}").absolute()))
        processes.append(recording(cassette))
    for process in processes:
        process.wait(PATIENCE_S)
    with pytest.raises(AssertionError) if has_bug else nullcontext():
        assert 0.5 < PRICE * model.bill <= 1.5


def test_a_result_includes_the_calls_of_a_killed_run(model):
    answered = 5
    killed = threading.Event()
    model.before_reply = lambda: len(model.requests) > answered and killed.wait(PATIENCE_S)
    process = recording("new")
    wait_for(lambda: len(model.requests) > answered)
    process.kill()
    process.wait()
    killed.set()

    # The second result reads the same cassette, and buys nothing.
    for out in "resumed", "repeated":
        result = quorum("replay", "b.yaml", "--cassette", "new", "--out", out, "--no-report", "--yes")
        assert result.code == 0, result
        stated_usd = Decimal(re.search(r"model cost\D*([\d.]+)", result.out)[1])
        assert stated_usd >= round(PRICE * model.bill, 2)
        assert Decimal(package.Run(out).summary.run["coverage"]["one"]["lost_usd"]) > 0
