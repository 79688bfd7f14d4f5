"""Prompt files: how a book loads them, and the error for each mistake."""

import json
import re
from pathlib import Path

import msgspec
import pytest
import yaml

from quorum.books.files import load_book
from quorum.books.prompt_file import SHIPPED
from quorum.runs.rundir import RunDir
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.errors import BookError
from quorum.schemas.events.verdicts import QuestionAsked
from quorum.schemas.prompts import Prompt
from tests.support.cli.commands import EXAMPLES, ROOT, SESSION, quorum

TEXT = "Vote.\n---\n{{close}}\n{{texts}}"
SEAL = Prompt(name="mine", version=2, text=TEXT).digest
FRONT = f"---\nname: mine\nversion: 2\nshows: [price, texts]\nsha256: {SEAL}\n---\n"


def book_with(tmp_path: Path, prompt: object, file: str | None = FRONT + TEXT) -> Path:
    """Write a book that uses a prompt, together with the prompt's file."""
    data = yaml.safe_load((EXAMPLES / "btc.yaml").read_text())
    data["analysts"]["prompt"] = prompt
    (tmp_path / "prompts").mkdir(exist_ok=True)
    if file is not None:
        (tmp_path / "prompts" / "mine.md").write_bytes(file.encode())
    path = tmp_path / "book.yaml"
    path.write_text(yaml.safe_dump(data))
    return path


def loaded(tmp_path: Path, prompt: object, file: str | None = FRONT + TEXT) -> Prompt:
    found = load_book(book_with(tmp_path, prompt, file)).analysts.prompt
    assert found is not None
    return found


def refusal(tmp_path: Path, prompt: object, file: str | None) -> str:
    with pytest.raises(BookError) as refused:
        load_book(book_with(tmp_path, prompt, file))
    assert "\n" not in str(refused.value)
    return str(refused.value)


def test_a_book_contains_the_text_of_its_prompt_file(tmp_path: Path) -> None:
    prompt = loaded(tmp_path, "prompts/mine.md")
    assert prompt == Prompt(name="mine", version=2, shows=("price", "texts"), text=TEXT)
    assert prompt.id == f"mine@2#{SEAL}"


def test_the_book_of_a_run_loads_without_its_prompt_file(tmp_path: Path) -> None:
    path = book_with(tmp_path, "prompts/mine.md")
    book = load_book(path)
    run_book = tmp_path / "run" / "book.json"
    run_book.parent.mkdir()
    run_book.write_bytes(encode(book))
    (tmp_path / "prompts" / "mine.md").unlink()
    assert load_book(run_book) == book == msgspec.json.decode(run_book.read_bytes(), type=Book)


@pytest.mark.parametrize("name", sorted(path.stem for path in SHIPPED.glob("*.md")))
def test_built_in_prompts_load_by_name_and_carry_a_valid_digest(name: str, tmp_path: Path) -> None:
    prompt = loaded(tmp_path, name, None)
    assert prompt.name == name
    assert f"sha256: {prompt.digest}\n" in (SHIPPED / f"{name}.md").read_text()


def test_the_prompt_in_the_guide_loads_unchanged(tmp_path: Path) -> None:
    guide = (ROOT / "docs" / "prompts.md").read_text(encoding="utf-8")
    shown = re.search(r"```\n(---\nname: careful\n.*?)```", guide, re.DOTALL)
    assert shown is not None
    assert loaded(tmp_path, "prompts/mine.md", shown[1]).id in guide


def test_crlf_line_endings_do_not_change_the_digest(tmp_path: Path) -> None:
    assert loaded(tmp_path, "prompts/mine.md", (FRONT + TEXT).replace("\n", "\r\n") + "\r\n").digest == SEAL


def test_a_draft_prompt_may_change_without_a_new_version(tmp_path: Path) -> None:
    draft = FRONT.replace(SEAL, "draft")
    first, second = (loaded(tmp_path, "prompts/mine.md", draft + TEXT + more) for more in ("", " Now."))
    assert first.id == f"mine@2#{SEAL}" != second.id


def test_rejects_changed_text_under_an_old_version_and_shows_the_new_digest(tmp_path: Path) -> None:
    error = refusal(tmp_path, "prompts/mine.md", FRONT + TEXT + " Now.")
    assert "the text of mine@2 no longer matches its sha256" in error
    new = Prompt(name="mine", version=3, text=TEXT + " Now.").digest
    assert f"a new version and sha256: {new}" in error
    fixed = FRONT.replace("version: 2", "version: 3").replace(SEAL, new)
    assert loaded(tmp_path, "prompts/mine.md", fixed + TEXT + " Now.").id == f"mine@3#{new}"


@pytest.mark.parametrize(
    ("prompt", "file", "reason"),
    [
        (
            "prompts/none.md",
            None,
            "prompts/none.md: no such prompt; create the file, or use a built-in prompt: head",
        ),
        ("prompts", None, "cannot be read"),
        ("prompts/mine.md", "---\nname: mine\nVote.", "its front matter has no end"),
        ("prompts/mine.md", "---\nname: [\n---\nVote.", "front matter: not YAML"),
        ("prompts/mine.md", FRONT.replace("mine", "My Own") + TEXT, "at `name`"),
        ("prompts/mine.md", FRONT.replace(": 2", ": two") + TEXT, "Expected `int`, got `str`, at `version`"),
        ("prompts/mine.md", FRONT.replace(": 2", ": 0") + TEXT, "at `analysts.prompt.version`"),
        ("prompts/mine.md", FRONT.replace("[price, texts]", "[prices]") + TEXT, "Invalid enum value 'prices', at `sh"),
        ("prompts/mine.md", FRONT.replace("sha256: ", "digest: ") + TEXT, "unknown field `digest`"),
        ("prompts/mine.md", FRONT.replace("shows: [price, texts]\n", "") + TEXT, "required field `shows`"),
        (
            "prompts/mine.md",
            FRONT.replace(SEAL, "draft") + "Vote.\n---\n{{texts}}",
            "mine@2 shows the price, so its qu",
        ),
        (
            "prompts/mine.md",
            FRONT.replace(SEAL, "draft").replace("mine", "numbers").replace(": 2", ": 1") + TEXT,
            "rename",
        ),
        (7, None, "analysts.prompt must be"),
        ({"name": "a", "version": 1, "text": "Vote {{now}}."}, None, "prompt a@1 has a slot in its instruction"),
    ],
)
def test_rejects_an_invalid_prompt(prompt: object, file: str | None, reason: str, tmp_path: Path) -> None:
    assert reason in refusal(tmp_path, prompt, file)


def test_a_changed_prompt_matches_no_recorded_answer_and_can_be_audited(tmp_path: Path) -> None:
    data = yaml.safe_load((SESSION / "book.yaml").read_text()) | {"archive": str(SESSION / "archive")}
    data["analysts"]["prompt"] = "mine.md"
    (tmp_path / "mine.md").write_text(FRONT + TEXT)
    book = tmp_path / "book.yaml"
    book.write_text(yaml.safe_dump(data))
    outs = [tmp_path / "first", tmp_path / "second"]
    coverages = []
    for out, verdicts in zip(outs, (SESSION, outs[0]), strict=True):
        result = quorum("replay", book, "--out", out, "--verdicts", verdicts, "--no-report", "--json")
        assert result.code == 0, result.err
        coverages.append(json.loads(result.out)["run"]["coverage"].values())
    assert all(each["recorded"] == 0 < each["asked"] for each in coverages[0])
    assert all(each["recorded"] == each["requests"] for each in coverages[1])
    requests = list(RunDir(outs[0]).events("verdict-requests", QuestionAsked))
    assert {request.prompt_version for request in requests} == {f"mine@2#{SEAL}"}
    (tmp_path / "mine.md").unlink()
    assert quorum("audit", outs[0], "--archive", SESSION / "archive").code == 0
