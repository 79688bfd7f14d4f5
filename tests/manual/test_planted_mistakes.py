"""The checks of the manual accept a right page, and find each kind of mistake."""

import socket
from pathlib import Path

import pytest

from tests.support.manual.blocks import PageError
from tests.support.manual.pages import follow
from tests.support.manual.syntax import check_syntax

MARK = "<!-- not run: needs a broker -->\n"


def block(language: str, code: str) -> str:
    return f"```{language}\n{code}\n```\n\n"


def follow_text(text: str, home: Path) -> None:
    (home / "page.md").write_text(text, "utf-8")
    follow(home / "page.md", home)


def test_a_right_page_passes(tmp_path: Path) -> None:
    parts = (
        "Save `lots/size.py`:\n\n" + block("python", "print(3)"),
        block("sh", "export UNIT=lots\necho $(python lots/size.py) $UNIT") + block("text", "3 lots"),
        block("sh", "quorum --version    # a comment") + block("text", "Quorum …, commit …"),
        block("sh", "quorum replay none.yaml    # exits with code 2") + block("text", "quorum: none.yaml: …"),
        block("python", "price = 20") + "1. In a list:\n\n    ```python\n    price * 3\n    ```\n\n",
        block("text", "60"),
        "Set `risk.order_pct`:\n\n" + block("yaml", "risk: {order_pct: 5}"),
        MARK + block("sh", "quorum live btc.yaml --kafka 127.0.0.1:9092") + block("text", "never compared"),
        block("", "size = equity / price"),
    )
    check_syntax("".join(parts), tmp_path)
    follow_text("".join(parts), tmp_path)


@pytest.mark.parametrize(
    ("page", "complaint"),
    [
        ("Run:\n\n    quorum demo\n", "indented"),
        ("<details>\n\n    quorum demo\n\n</details>\n", "indented"),
        ("<!-- not run -->\n" + block("sh", "quorum demo"), "needs a reason"),
        ("<!-- not run:  -->\n" + block("sh", "quorum demo"), "needs a reason"),
        (MARK + "\nSome prose.\n\n" + block("sh", "quorum demo"), "directly before"),
        (block("bash", "quorum demo"), "`sh`"),
        (block("", "$ quorum demo"), "`sh`"),
        (block("yaml", "risk: {order_percent: 5}"), "order_percent"),
        ("Set `risk.hours`:\n\n" + block("yaml", "risk: {order_pct: -5}"), "order_pct"),
        ("`my.yaml`:\n\n" + block("yaml", "cash: plenty"), "cash"),
        (block("yaml", "feeds: {news: {kind: rs}}"), "news"),
        (block("yaml", "channels: {phone: {kind: telegraph}}"), "telegraph"),
        (block("yaml", "rank_by: beauty"), "rank_by"),
        (MARK + block("python", "def broken(:"), "syntax"),
        (MARK + block("sh", "quorum replay btc.yaml --start 2024-01-01"), "--start"),
        (MARK + block("sh", "export TOKEN=$(quorum ops tokn feed)"), "not a command"),
        (MARK + block("sh", "docker compose exec web quorum control pause"), "lacks"),
        (MARK + block("sh", "quorum replay btc.yaml --set"), "--set"),
    ],
)
def test_reading_finds(page: str, complaint: str, tmp_path: Path) -> None:
    with pytest.raises(PageError, match=complaint):
        check_syntax(page, tmp_path)


@pytest.mark.parametrize(
    ("page", "complaint"),
    [
        (block("python", "bars = closes"), "NameError"),
        (block("python", "print(6 * 7)") + block("text", "41"), "prints:\n42"),
        (block("sh", "quorum --version") + block("text", "Quorum 0.1.0"), "prints:\nQuorum"),
        (block("sh", "quorum replay none.yaml"), "exits with code 2"),
        (block("text", "Nothing has printed this."), "no command"),
        (block("sh", "quorum serve"), "keeps running"),
        (block("sh", "true"), "is not run"),
    ],
)
def test_following_finds(page: str, complaint: str, tmp_path: Path) -> None:
    with pytest.raises(PageError, match=complaint):
        follow_text(page, tmp_path)


def test_a_page_has_a_network_of_its_own(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as ours:
        cell = f"""import socket
theirs = socket.create_server({ours.getsockname()})  # the port would be taken
socket.create_connection(theirs.getsockname()).close()"""
        follow_text(block("python", cell), tmp_path)
