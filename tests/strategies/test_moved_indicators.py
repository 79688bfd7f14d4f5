"""What happens to the saved state of a user's own indicator when its file is moved."""

import sys
from pathlib import Path

import pytest

from quorum.agents.desk import Desk
from quorum.schemas.book.code import Code
from quorum.series.define import Bar
from quorum.strategies.host.host import CodeHost
from tests.support.strategies.rules import rule_book

INDICATOR = """
from quorum import indicator

@indicator
def last_close(bar, last):
    return bar.close
"""
RULE = """
from quorum import FLAT, rule

@rule
def wanted(bar, last, price=last_close()):
    return FLAT
"""


def host_of(file: str, source: str) -> CodeHost:
    return CodeHost(Desk(rule_book(Code.of(file, source))))


def snapshot_after_a_bar(host: CodeHost) -> bytes:
    assert host.strategy
    host.strategy.inputs.indicators.update([(0, 0, Bar(7.0, 7.0, 7.0, 7.0, 1.0, 0.0, 0.0, 0, 0))])
    return host.snapshot()


def is_warm(host: CodeHost) -> bool:
    assert host.strategy
    return host.strategy.inputs.indicators.values[0] == 7.0


def test_an_indicator_keeps_its_state_when_the_strategy_file_is_renamed(caplog: pytest.LogCaptureFixture) -> None:
    renamed = host_of("renamed.py", INDICATOR + RULE)
    renamed.restore(snapshot_after_a_bar(host_of("mine.py", INDICATOR + RULE)))
    assert is_warm(renamed)
    assert caplog.records == []


def test_an_edited_indicator_warms_up_without_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    host = host_of("mine.py", INDICATOR + RULE)
    snapshot_after_a_bar(host)
    edited = Code.of("mine.py", INDICATOR.replace("bar.close", "bar.open") + RULE)
    assert not is_warm(host.continued(Desk(rule_book(edited))))
    assert caplog.records == []


def test_a_restart_warns_if_an_imported_indicator_has_moved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def host_with_indicator_in(module: str) -> CodeHost:
        folder = tmp_path / module
        folder.mkdir()
        (folder / f"{module}.py").write_text(INDICATOR, "utf-8")
        (folder / "my_library.py").write_text(f"from {module} import last_close", "utf-8")
        monkeypatch.syspath_prepend(folder)
        host = host_of("mine.py", "from my_library import last_close" + RULE)
        del sys.modules["my_library"], sys.modules[module]
        return host

    snapshot = snapshot_after_a_bar(host_with_indicator_in("my_prices"))
    moved = host_with_indicator_in("my_closes")
    moved.restore(snapshot)
    assert not is_warm(moved)
    assert [(record.levelname, record.args) for record in caplog.records] == [("WARNING", ("mine.py", "last_close"))]
