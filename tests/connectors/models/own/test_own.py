"""Whatever a user's voter does wrong costs one answer. A local model runs only from the file that the book saw."""

import os
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from quorum.connectors.models.own.function import FunctionVoter
from quorum.connectors.models.own.llama import LlamaVoter
from quorum.connectors.models.provider import parameters_sha256
from quorum.connectors.voters import Failure, Opinion, Voter
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.streams.workers.gateway.rate_limits import endpoint_of
from quorum.user_code.trust import trust, trust_folder
from quorum.user_code.weights import read_weights
from tests.support.connectors.models.asking import AT, question
from tests.support.connectors.models.own import BUY, PATIENCE_S, book_with, voter_of
from tests.support.patience import wait_for

pytestmark = pytest.mark.slow

MOODY = f"""
import os
def vote(question):
    print("thinking")
    while question.instrument == "hang": pass
    if question.instrument == "crash": os.kill(os.getpid(), 9)
    return {BUY} | dict(reasoning=str(os.getpid()))
"""


def said(body: str) -> Opinion | Failure:
    return FunctionVoter(Code.of("mine.py", f"import numpy\ndef vote(q): {body}")).answer(question()).said


def trusted(source: str) -> AbstractContextManager[Voter]:
    book = book_with(source)
    trust(book.code[0])
    return voter_of(book)


def failure(voter: Voter, instrument: str = "A@x", within_s: float = PATIENCE_S) -> str:
    result = voter.answer(question(instrument=instrument), within_s).said
    assert isinstance(result, Failure), result
    return f"{result.reason}: {result.detail}"


def process_of(voter: Voter) -> int:
    result = voter.answer(question(), PATIENCE_S).said
    assert isinstance(result, Opinion), result
    return int(result.reasoning)


def test_the_function_sees_the_question_and_may_answer_with_numpy_numbers() -> None:
    seen = "f'{q.instrument} {q.asked_at} {q.price.rsi} {q.texts[0].text}'"
    assert said(f"return dict(action='SELL', confidence=numpy.float32(0.5), reasoning={seen})") == Opinion(
        action="SELL", confidence=0.5, reasoning=f"BTC/USDT@x {AT} 60.0 All is well."
    )


@pytest.mark.parametrize(
    ("body", "reason", "detail"),
    [
        ("pass", "unparsable", "vote returned NoneType"),
        (f"return {BUY} | dict(confidence=1.7)", "unparsable", "`confidence`"),
        (f"return {BUY} | dict(action='buy')", "unparsable", "`action`"),
        (f"return {BUY} | dict(quantity=9)", "unparsable", "quantity"),
        (f"return {BUY} | dict(size_hint=numpy.nan)", "unparsable", "size_hint"),
        (f"return {BUY} | dict(reasoning=object())", "unparsable", "JSON has no type"),
        (f"return {BUY} | dict(reasoning='x' * 10**6)", "unparsable", "are allowed"),
        ("q.price.macd", "unavailable", "mine.py, line 2: AttributeError: 'PricePart' object has no attribute 'macd'"),
        ("raise OSError('https://me:hunter2@host')", "unavailable", "mine.py, line 2: OSError"),
        ("raise SystemExit", "unavailable", "SystemExit"),
    ],
)
def test_exceptions_and_invalid_answers_are_failures(body: str, reason: str, detail: str) -> None:
    result = said(body)
    assert isinstance(result, Failure)
    assert result.reason == reason
    assert detail in result.detail
    assert "hunter2" not in result.detail


def test_a_hang_or_a_crash_costs_one_answer_and_leaves_no_process(capfd: pytest.CaptureFixture[str]) -> None:
    with trusted(MOODY) as voter:
        first = process_of(voter)
        assert process_of(voter) == first
        assert failure(voter, "hang", 1.0).startswith("timeout")
        second = process_of(voter)
        assert failure(voter, "crash").endswith("ended without an answer")
        third = process_of(voter)
    for process in (first, second, third):
        with pytest.raises(ProcessLookupError):
            os.kill(process, 0)
    output = capfd.readouterr()
    assert (output.out, "thinking" in output.err) == ("", True)


def test_loading_may_take_longer_than_a_deadline(tmp_path: Path) -> None:
    go = tmp_path / "go"
    loads = tmp_path / "loads"
    count = f"with open({str(loads)!r}, 'a') as file: file.write('x')"
    with trusted(f"import os, time\n{count}\nwhile not os.path.exists({str(go)!r}): time.sleep(0.01){MOODY}") as voter:
        while not loads.exists():
            failure(voter, within_s=0.7)
        go.touch()
        process_of(voter)
    assert loads.read_text() == "x"


def test_a_failed_import_names_its_line() -> None:
    with trusted(f"import nothing{MOODY}") as voter:
        assert failure(voter) == "unavailable: mine.py, line 1: ModuleNotFoundError: No module named 'nothing'"


def test_withdrawing_trust_stops_a_running_voter() -> None:
    with trusted(MOODY) as voter:
        process_of(voter)
        next(trust_folder().iterdir()).unlink()
        assert "is not trusted" in failure(voter)


def test_two_files_share_no_circuit_breaker() -> None:
    assert endpoint_of(book_with("a").models["m"]) != endpoint_of(book_with("b").models["m"])


def test_a_local_model_is_known_by_the_content_of_its_file(tmp_path: Path) -> None:
    def model(name: str, content: bytes) -> ModelSettings:
        (tmp_path / name).write_bytes(content)
        return ModelSettings(kind="local", weights=read_weights(tmp_path / name))

    first = model("a", b"GGUF1")
    copy = model("b", b"GGUF1")
    changed = model("a", b"GGUF2")
    assert parameters_sha256(first) == parameters_sha256(copy) != parameters_sha256(changed)
    assert first.weights is not None
    with pytest.raises(BookError, match="has changed since the book was read"):
        LlamaVoter(first.weights, first)


def test_a_voter_is_not_restarted_for_the_time_that_it_took_to_load() -> None:
    with trusted(MOODY) as voter:
        wait_for(lambda: "did not load and answer" in failure(voter, "hang", 1.0))
        wait_for(lambda: "was stopped" in failure(voter, "hang", 1.0))
        assert process_of(voter)
