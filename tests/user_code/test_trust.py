"""Code is trusted by its exact text, per user and machine."""

from pathlib import Path

import pytest

from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.user_code.trust import is_trusted, trust, trust_folder

CODE = Code.of("mine.py", "x = 1\n")


def test_trust_covers_one_text_under_any_name_until_its_digest_is_deleted() -> None:
    assert not is_trusted(CODE)
    trust(CODE)
    assert is_trusted(Code.of("renamed.py", CODE.source))
    assert not is_trusted(Code.of(CODE.file, "x = 2\n"))
    (trust_folder() / CODE.sha256).unlink()
    assert not is_trusted(CODE)


def test_the_default_folder_is_private_to_the_user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("QUORUM_TRUST_DIR")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    trust(CODE)
    assert (tmp_path / "quorum" / "trusted").stat().st_mode & 0o777 == 0o700


def test_an_unusable_folder_trusts_nothing_and_says_what_to_do(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "file").touch()
    monkeypatch.setenv("QUORUM_TRUST_DIR", str(tmp_path / "file" / "trusted"))
    with pytest.raises(BookError, match=r"cannot record that mine\.py .* set QUORUM_TRUST_DIR"):
        trust(CODE)
    assert not is_trusted(CODE)
