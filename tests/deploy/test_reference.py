"""The generated reference is current and complete."""

import re
import shutil
from pathlib import Path

import pytest

from deploy.reference import DOCS, rewrite, stale
from quorum.schemas.base import Event
from quorum.schemas.topics import TOPIC_OF


def test_generated_files_are_current() -> None:
    assert list(stale(DOCS)) == [], "run `python deploy/reference.py`"


@pytest.mark.slow
def test_changed_missing_and_surplus_files_are_found_and_mended(tmp_path: Path) -> None:
    shutil.copytree(DOCS / "schemas", tmp_path / "schemas")
    changed = tmp_path / "schemas" / "BarClosed.json"
    surplus = tmp_path / "schemas" / "BarOpened.json"
    changed.write_text("{}")
    surplus.write_text("{}")
    assert {changed, surplus, tmp_path / "reference/events.md"} <= stale(tmp_path).keys()
    rewrite(tmp_path)
    assert (stale(tmp_path), surplus.exists()) == ({}, False)


def test_every_event_is_listed_under_its_topic_with_its_fields() -> None:
    page = (DOCS / "reference/events.md").read_text("utf-8")
    for kind, topic in TOPIC_OF.items():
        section = page.partition(f"\n## Topic `{topic}`\n")[2].partition("\n## ")[0]
        _, found, rest = section.partition(f"\n### [{kind.__name__}]")
        listed = re.findall(r"^- ((?:`\w+`\??,? )+)", rest.partition("\n### ")[0], re.MULTILINE)
        assert found
        assert re.findall(r"\w+", " ".join(listed)) == [
            name for name in kind.__struct_fields__ if name not in Event.__struct_fields__
        ]
