"""A real language model votes through llama.cpp's server and through Ollama, with no setting for either."""

from pathlib import Path
from random import Random

import pytest

from quorum.connectors.models.answers import FORM
from quorum.connectors.models.prompts import render
from quorum.runs.cassette import read_cassette
from quorum.runs.rundir import RunDir
from quorum.schemas.events.verdicts import ModelCallEnded, QuestionAsked
from tests.support.cli.mornings import mornings
from tests.support.connectors.sources.services import Article, Report
from tests.support.local.programs import require
from tests.support.local.servers import MODEL, SERVERS, ask, serving

pytest.importorskip("convert_hf_to_gguf", reason="`make local-model` builds an environment for the real model")


@pytest.mark.parametrize("program", SERVERS)
def test_a_small_model_gives_a_valid_vote(program: str, weights: Path, tmp_path: Path) -> None:
    require(program)
    with serving(program, weights, tmp_path) as endpoint:
        counts = ask(endpoint, tmp_path, questions=1)
    assert (counts.questions, counts.votes) == (1, 1), counts
    assert counts.reply_tokens > 0


def test_ollama_on_its_defaults_reads_the_whole_question_of_ask(
    weights: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    require("ollama")
    from tokenizers import Tokenizer  # noqa: PLC0415 - only the real model's environment has it

    from quorum.research.learning.lora.base import find_base  # noqa: PLC0415 - needs that environment too

    random = Random(1)
    words = "chip factory outlook contract lawsuit margin dividend supplier tariff robot cloud export".split()
    year = "2024-11-01", "2025-10-31"
    facts = [("Revenues", *year, 50e9), ("NetIncomeLoss", *year, 10e9)]
    with serving("ollama", weights, tmp_path) as endpoint, mornings(tmp_path, monkeypatch) as user:
        user.services.filings.append(Report("2025-12-10T16:30:00", "10-K", facts))
        for minute in range(60):
            # The news are limited by their characters, and each digit is a token.
            figures = " and ".join(f"{random.randrange(10**12):,}" for _ in range(3))
            title = f"Nvidia {' '.join(random.sample(words, 6))} in {figures} cases"
            user.services.articles.append(Article(f"2026-02-04T10:{minute:02}:00Z", title))
        (nvda,) = user.ask("2026-02-04T13:00", "NVDA", "--model", f"ollama:small@{endpoint}")["symbols"]

    (question,) = RunDir(tmp_path / "ask").events("verdict-requests", QuestionAsked)
    prompt = render(question.requests()[0])
    tokenizer = Tokenizer.from_file(str(find_base(MODEL).folder / "tokenizer.json"))
    sent = len(tokenizer.encode(f"{prompt.system}\n\n{FORM}{prompt.user}"))
    read = next(x.prompt_tokens for _, x in read_cassette(tmp_path / "ask" / "cassette") if type(x) is ModelCallEnded)
    assert (len(nvda["stories"]) > 15, "statements" in nvda["lacks"]) == (True, False)
    assert 4_096 < sent <= read, "the question must exceed the default context, and be read whole"
