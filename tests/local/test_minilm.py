"""The real all-MiniLM-L6-v2 finds passages by their meaning."""

from pathlib import Path

import numpy as np
import pytest

from quorum.connectors.documents.embeddings import embedder
from quorum.connectors.documents.library import Document, Library

pytest.importorskip("onnxruntime", reason="needs the extra `local`: make local-model")


def test_similarities_are_those_in_the_quickstart_of_sentence_transformers() -> None:
    sentences = "The weather is lovely today.", "It's so sunny outside!", "He drove to the stadium."
    a, b, c = (each / np.linalg.norm(each) for each in map(embedder("minilm"), sentences))
    assert [a @ b, a @ c, b @ c] == pytest.approx([0.6660, 0.1046, 0.1411], abs=2e-4)


def test_finds_a_passage_that_shares_no_word_with_the_query(tmp_path: Path) -> None:
    library = Library(tmp_path / "library", create_with="minilm")
    passages = {1: "Our factories depend on few suppliers.", 2: "Litigation may result in large damages."}
    library.add(Document("d", "A", 1, "", "", passages))
    found = [library.search(query, 1, ["A"], 1)[0].cites for query in ("Parts shortage halts plant", "Investors sue")]
    assert found == ["d/1", "d/2"]
