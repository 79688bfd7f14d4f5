"""A real language model votes through llama.cpp's server and through Ollama, with no setting for either."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.local.programs import require
from tests.support.local.servers import SERVERS, ask, serving

pytest.importorskip("gguf", reason="`make local-model` builds an environment for the real model")


@pytest.mark.parametrize("program", SERVERS)
def test_a_small_model_gives_a_valid_vote(program: str, weights: Path, tmp_path: Path) -> None:
    require(program)
    with serving(program, weights, tmp_path) as endpoint:
        counts = ask(endpoint, tmp_path, questions=1)
    assert (counts.questions, counts.votes) == (1, 1), counts
    assert counts.reply_tokens > 0
