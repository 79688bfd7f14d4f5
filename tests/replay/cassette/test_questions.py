"""Recorded and shared verdicts give the same replay as the voters, and missing ones are handled as the book says."""

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.books.combinations import settings_of
from quorum.market.frame import BAR, QUOTE, TRADE
from quorum.replay.backtest import Backtest, Data
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.sweep_verdicts import SharedAnswers
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions, Sources
from quorum.runs.log import log_sha256_of
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book, ModelSettings
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.book.strategy import StrategySettings
from quorum.schemas.book.voting import AnalystSettings, ConsensusSettings
from quorum.schemas.codec import encode
from quorum.schemas.errors import BookError, QuorumError
from quorum.schemas.events.decisions import Mode
from quorum.schemas.events.verdicts import VerdictRequested
from tests.support.replay.archives import archive as write_archive
from tests.support.replay.market import Market, book_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.replay.questions import MODELS, asking, quiet
from tests.support.replay.recording import edit, of_kind, record, replayed, with_gaps
from tests.support.research.sweeps import book_with, sweep
from tests.support.tiers import sized

MODES: tuple[Mode, ...] = ("consensus", "override", "advisory")
JOURNAL = "log/journal.jsonl"
SIGNALS = "log/signals.jsonl"


@pytest.fixture
def run(tmp_path: Path) -> Path:
    return record(tmp_path, asking(), quiet(1))


@pytest.fixture
def asked(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return the ids of all requests that a gateway has answered, with repetitions."""
    ids: list[str] = []
    answer = ReplayGateway.answer

    def counted(self: ReplayGateway, request: VerdictRequested) -> Event:
        ids.append(request.id)
        return answer(self, request)

    monkeypatch.setattr(ReplayGateway, "answer", counted)
    return ids


@st.composite
def books(draw: st.DrawFn) -> Book:
    """Draw books that differ in the settings behind questions, votes and trades."""
    latency = st.sampled_from([0, 20, 200, 200, 900, 30_000, 60_000])
    models = {
        name: ModelSettings(kind=draw(st.sampled_from(["trend", name])), latency_ms=draw(latency)) for name in MODELS
    }
    mode: Mode = draw(st.sampled_from(MODES))
    return book_of(
        mode,
        draw(st.integers(1, 2)),
        models=models,
        analysts=AnalystSettings(models=MODELS, every_min=draw(st.sampled_from([1, 5, 15]))),
        consensus=ConsensusSettings(
            agree=draw(st.integers(1, 3)),
            fallback=draw(st.sampled_from(["", "trend"])),
            disagreement_alert_min=draw(st.sampled_from([None, 1, 60])),
        ),
        strategy=StrategySettings(
            mode=mode,
            stop_atr=2.0,
            take_profit_atr=3.0,
            override_confidence=draw(st.sampled_from([0.3, 0.8])),
            bias_ttl_min=draw(st.sampled_from([2, 10, 60, 300])),
            rule=draw(st.sampled_from(["ema_cross", "none"])),
            hold_exits=draw(st.booleans()),
        ),
        breakers=BreakerSettings(
            max_drawdown_pct=draw(st.sampled_from([4.0, 50.0])),
            max_daily_loss_pct=draw(st.sampled_from([None, 1.0])),
            max_losing_streak=3,
            flash_move_pct=1.0,
            max_failed_votes=draw(st.sampled_from([None, 3])),
        ),
        mark_every_min=draw(st.sampled_from([7, 60])),
    )


@pytest.mark.slow
@settings(max_examples=sized(15, nightly=40))
@given(books(), st.integers(0, 1000), st.sampled_from([BAR, BAR, TRADE, QUOTE]), st.booleans(), st.data())
def test_recorded_verdicts_frames_and_checkpoints_do_not_change_a_replay(
    book: Book, seed: int, kind: int, has_texts: bool, data: st.DataObject
) -> None:
    market = of_kind(with_gaps(Market(seed, instruments=len(book.instruments)), seed), kind)
    market.inputs = market.inputs if has_texts else []
    with TemporaryDirectory() as folder:
        run = record(Path(folder), book, market) if data.draw(st.booleans()) else None
        again = replace(book, name=data.draw(st.sampled_from([book.name, "other"])))
        cut = replayed(again, run, market, data.draw(st.sampled_from([65_536, 400, 37])), data.draw(st.integers(0, 3)))
        assert cut[:2] == replayed(again, None, market)[:2]


def test_recorded_answers_serve_other_limits_and_another_name(run: Path) -> None:
    book = replace(asking(), name="what-if", risk=RiskSettings(order_pct=7.0), breakers=BreakerSettings())
    counts = replayed(book, run, quiet(1)).coverage["trend"]
    assert counts.requests == counts.recorded > 50


# Incomplete records

GIVEN = b'{"type":"VerdictGiven"'


@pytest.mark.slow
@pytest.mark.parametrize(("policy", "voted"), [("fallback", 1), ("hold", 0)])
def test_a_missing_answer_is_handled_as_the_book_says(policy: str, voted: int, run: Path) -> None:
    edit(run / JOURNAL, GIVEN, 33)
    result = replayed(replace(asking(), on_unrecorded=policy), run, quiet(1))
    counts = result.coverage["finance"]
    assert (counts.asked, counts.unanswered, counts.recorded) == (voted, 1 - voted, counts.requests - 1)


def test_a_missing_answer_stops_a_replay_at_its_own_question(run: Path) -> None:
    edit(run / JOURNAL, GIVEN, 33)
    log = MemoryLog()
    with pytest.raises(QuorumError, match="no recorded verdict"):
        replayed(replace(asking(), on_unrecorded="fail"), run, quiet(1), log=log)
    assert sum(b"Consensus" in line for line in log.lines["signals"]) == 11


def test_refuses_the_verdicts_of_another_voter_with_the_same_name(run: Path, tmp_path: Path) -> None:
    book = replace(asking(), models=asking().models | {"trend": ModelSettings(kind="coin")})
    archive = _archived(quiet(1), tmp_path / "archive")
    with pytest.raises(BookError, match="model 'trend' is of kind trend, but the book's is coin"):
        RunningReplay(book, BacktestOptions(archive=archive, out=tmp_path / "out", verdicts=run))
    [outcome] = sweep(msgspec.json.decode(encode(book)), [{}], Sources(archive=archive, verdicts=run), 1)
    assert "rename it" in outcome.failure


def test_warns_that_recorded_verdicts_keep_their_latency(run: Path, tmp_path: Path) -> None:
    slower = replace(asking().models["trend"], latency_ms=40_000)
    settings = BacktestOptions(archive=_archived(quiet(1), tmp_path / "archive"), out=tmp_path / "out", verdicts=run)
    assert "latency_ms" not in str(RunningReplay(asking(), settings).cautions())
    assert "latency_ms" in str(
        RunningReplay(replace(asking(), models=asking().models | {"trend": slower}), settings).cautions()
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    "changes",
    [
        {"consensus": ConsensusSettings(agree=2, weights="accuracy")},
        {"consensus": ConsensusSettings(agree=2, calibrate=True)},
        {"analysts": AnalystSettings(models=MODELS[:2], every_min=5, screen="trend")},
    ],
    ids=str,
)
def test_a_record_is_complete_if_votes_depend_on_outcomes_or_a_screen(changes: dict[str, Any], tmp_path: Path) -> None:
    book = replace(asking(), **changes)
    market = Market(3, 400, 1)
    run = record(tmp_path, book, market)
    assert len((run / SIGNALS).read_bytes().splitlines()) > 50
    result = replayed(book, run, market, rows=50, resume=3)
    assert result.lines == replayed(book, None, market).lines
    assert all(each.unanswered == each.asked == 0 for each in result.coverage.values())


# Runs and sweeps


@pytest.mark.slow
def test_a_run_writes_the_log_whose_verdicts_it_replays(run: Path, tmp_path: Path) -> None:
    settings = BacktestOptions(
        archive=_archived(quiet(1), tmp_path / "a"), out=tmp_path / "out", verdicts=run, report=False
    )
    assert RunningReplay(asking(), settings).run(lambda _: None).log_sha256 == log_sha256_of(run)


def _archived(market: Market, root: Path) -> Path:
    """Write a market's bars as an archive."""
    [frame] = market.frames()
    columns = (column.tolist() for column in (frame.instrument, frame.number, frame.occurred_at, frame.observed_at))
    rows = [
        (frame.instruments[k], *times, *values[:5], int(values[5]))
        for k, *times, values in zip(*columns, frame.values.tolist(), strict=True)
    ]
    return write_archive(root, bars=rows)


@pytest.mark.slow
def test_a_sweep_gives_the_same_outcomes_from_a_recorded_run(run: Path, tmp_path: Path) -> None:
    archive = _archived(quiet(1), tmp_path / "archive")
    data = msgspec.json.decode(encode(asking()))
    varied = settings_of({"risk.order_pct": [5, 10, 20]})
    asked = sweep(data, varied, Sources(archive=archive), 1)
    assert sweep(data, varied, Sources(archive=archive, verdicts=run), 1) == asked
    only_recorded = data | {"on_unrecorded": "fail"}
    recorded = sweep(only_recorded, varied, Sources(archive=archive, verdicts=run), 1)
    assert [replace(each, trial=None) for each in recorded] == [replace(each, trial=None) for each in asked]
    assert len({outcome.end_equity for outcome in asked}) == len(asked)


@pytest.mark.slow
def test_a_sweep_reuses_the_verdicts_of_its_first_run(asked: list[str], tmp_path: Path) -> None:
    sources = Sources(archive=_archived(quiet(1), tmp_path))
    data = msgspec.json.decode(encode(asking()))
    varied = settings_of({"risk.order_pct": [5, 10, 20], "consensus.agree": [1, 2], "features.ema_fast": [4, 5]})
    together = sweep(data, varied, sources, 1)
    shared = len(asked)
    assert together == [outcome for setting in varied for outcome in sweep(data, [setting], sources, 1)]
    assert shared < (len(asked) - shared) / 2
    assert len({outcome.end_equity for outcome in together}) > 3


@pytest.mark.slow
@pytest.mark.parametrize(("most", "is_kept"), [(10_000, True), (100, False)])
def test_a_sweep_forgets_the_oldest_answers_beyond_its_limit(
    most: int, is_kept: bool, asked: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorum.replay.cassette.sweep_verdicts.MAX_KEPT_VERDICTS", most)
    shared = SharedAnswers(None, None)
    has_asked = []
    books = [
        book_with(msgspec.json.decode(encode(asking())), each) for each in settings_of({"features.ema_fast": [4, 5, 6]})
    ]
    for book in (*books, books[-1], books[0]):
        gateway = shared.for_run(book)
        before = len(asked)
        list(Backtest(book, Data(quiet(1).frames()), gateway))
        has_asked.append(len(asked) > before)
    assert has_asked == [True, True, True, False, not is_kept]


def test_warns_that_a_long_deadline_skips_questions(tmp_path: Path) -> None:
    settings = BacktestOptions(archive=_archived(quiet(1), tmp_path / "archive"), out=tmp_path / "out")
    for deadline_s, warning in ((300, ""), (301, "only every 10 minutes"), (601, "only every 15 minutes")):
        cautions = RunningReplay(
            asking(analysts=replace(asking().analysts, deadline_s=deadline_s)), settings
        ).cautions()
        assert warning in str(cautions) if warning else not cautions
