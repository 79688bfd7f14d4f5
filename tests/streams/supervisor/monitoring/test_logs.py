"""Log lines stay well-formed whatever is logged, and they mask secrets."""

import io
import json
import logging
from collections.abc import Iterator
from unicodedata import category

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.display.output import printable
from quorum.streams.supervisor.monitoring.logs import (
    CLIENT_LOG,
    MAX_MESSAGES,
    JsonFormatter,
    PlainFormatter,
    Repeats,
    configure,
    configure_command,
    extra_fields,
)

HOSTILE = 'a\n{"level":"error"}\x1b[2J\u2028\x85 "quoted" \\ é'


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture(autouse=True)
def _as_before() -> Iterator[None]:
    root = logging.getLogger()
    handlers = root.handlers[:]
    level = root.level
    yield
    root.handlers[:] = handlers
    root.setLevel(level)
    logging.captureWarnings(capture=False)


def record(message: str, **extra: object) -> logging.LogRecord:
    made = logging.LogRecord("quorum.desk", logging.WARNING, "", 0, message, None, None)
    made.created = 1_700_000_000.25
    vars(made).update(extra)
    return made


def test_a_json_line_contains_the_documented_fields() -> None:
    line = JsonFormatter("w1").format(record("caught up", book="btc", event="e1", seq=7))
    assert json.loads(line) == {
        "time": "2023-11-14T22:13:20.250+00:00",
        "level": "warning",
        "logger": "quorum.desk",
        "message": "caught up",
        "worker": "w1",
        "book": "btc",
        "event": "e1",
        "seq": 7,
    }


def test_extra_fields_cannot_override_standard_ones() -> None:
    assert json.loads(JsonFormatter("w1").format(record("x", level="debug", worker="other")))["level"] == "warning"
    assert json.loads(JsonFormatter("w1").format(record("x", worker="other")))["worker"] == "w1"


@given(st.text(), st.text())
def test_json_lines_escape_outside_text_without_loss(message: str, value: str) -> None:
    line = JsonFormatter("w1").format(record("%s", args=(message,), outside=value))
    assert line.isascii()
    assert line.isprintable()
    read = json.loads(line)
    assert (read["message"], read["outside"]) == (message, value)


@given(st.text(), st.text())
def test_plain_lines_contain_no_control_characters(message: str, value: str) -> None:
    line = PlainFormatter("w1").format(record("%s", args=(message,), outside=value))
    assert all(each.isprintable() or category(each) == "Zs" for each in line)  # such as a no-break space


def fail() -> None:
    raise ValueError(HOSTILE)


def test_log_lines_include_the_exception_and_its_trace() -> None:
    try:
        fail()
    except ValueError as error:
        made = record("part failed", exc_info=(type(error), error, error.__traceback__))
    read = json.loads(JsonFormatter("w1").format(made))
    assert read["error"] == f"ValueError: {HOSTILE}"
    assert "test_logs.py" in read["trace"]
    plain = PlainFormatter("w1").format(made).split("\n")
    assert "part failed" in plain[0]
    assert all(line.isprintable() and line.startswith("    ") for line in plain[1:])


@pytest.mark.parametrize("formatter", [JsonFormatter, PlainFormatter])
def test_log_lines_mask_secrets(formatter: type[JsonFormatter | PlainFormatter]) -> None:
    made = record("connecting as %s", args=('pa$s"wörd',), settings={"sasl.password": 'pa$s"wörd'})
    line = formatter("w1", ['pa$s"wörd', ""]).format(made)
    assert "rd" not in line.replace("password", "")
    assert "***" in line


def test_logs_plain_text_to_a_terminal_and_json_elsewhere() -> None:
    terminal = Terminal()
    pipe = io.StringIO()
    configure("w1", stream=terminal)
    logging.getLogger("quorum.desk").info("caught up", extra={"book": "btc", "seq": 7})
    configure("w1", stream=pipe)
    logging.getLogger("quorum.desk").info("caught up", extra={"book": "btc", "seq": 7})
    assert terminal.getvalue().rstrip("\n").endswith('quorum.desk: caught up book="btc" seq=7')
    assert json.loads(pipe.getvalue())["book"] == "btc"


def test_logs_libraries_only_from_warnings_up() -> None:
    pipe = io.StringIO()
    configure("w1", stream=pipe)
    logging.getLogger("aiokafka.consumer").info("joined")
    logging.getLogger("faust.app").warning("lost")
    assert [json.loads(line)["message"] for line in pipe.getvalue().splitlines()] == ["lost"]


def test_a_command_logs_only_problems_in_plain_text() -> None:
    pipe = io.StringIO()
    configure_command(stream=pipe, secrets=["pa55word"])
    logging.getLogger("quorum.desk").info("caught up")
    for _ in range(50):
        CLIENT_LOG.error("%s [%s] %s", "FAIL", "rdkafka#consumer-1", "pa55word refused\n")
    (line,) = pipe.getvalue().splitlines()
    assert line.endswith("ERROR    librdkafka: FAIL [rdkafka#consumer-1] *** refused\\n")


@pytest.mark.parametrize(("error", "level"), [("fenced by a newer instance", "WARNING"), ("no memory", "CRITICAL")])
def test_a_replaced_producer_is_only_a_warning(error: str, level: str) -> None:
    pipe = io.StringIO()
    configure_command(stream=pipe)
    CLIENT_LOG.critical("%s [%s] %s", "FATAL", "rdkafka#producer-1", error)
    assert pipe.getvalue().split()[1] == level


def filtered(
    filtering: Repeats, name: str, after_s: float, message: str = "node %s is away"
) -> logging.LogRecord | None:
    made = record(message, args=(after_s,), name=name)
    made.created += after_s
    return made if filtering.filter(made) else None


def test_repeated_library_messages_are_logged_every_ten_seconds_with_a_count() -> None:
    filtering = Repeats()
    passed = [filtered(filtering, "aiokafka", i / 10) for i in range(201)]
    logged = [made for made in passed if made]
    assert [vars(made).get("repeated") for made in logged] == [None, 99, 99]
    assert filtered(filtering, "aiokafka", 20.1, "another sentence")
    assert filtered(filtering, "aiokafka.consumer", 20.1)


def test_logs_each_kind_of_kafka_client_error() -> None:
    filtering = Repeats()
    for kind, passes in (("FAIL", True), ("FAIL", False), ("MAXPOLL", True), ("MAXPOLL", False)):
        message = record("%s [%s] %s", name=CLIENT_LOG.name, args=(kind, "rdkafka#consumer-1", "away"))
        assert filtering.filter(message) is passes


def test_never_suppresses_messages_of_quorum() -> None:
    filtering = Repeats()
    assert all(filtered(filtering, "quorum.desk", 0.0) for _ in range(50))


def test_bounds_the_memory_for_repeated_messages() -> None:
    filtering = Repeats()
    for number in range(3 * MAX_MESSAGES):
        assert filtered(filtering, "aiokafka", 0.0, f"sentence {number}")
    assert len(filtering._last_logged_s) <= MAX_MESSAGES


def test_escapes_only_unprintable_characters() -> None:
    assert printable("BTC é 漢") == "BTC é 漢"
    assert printable("a\x1b\n") == "a\\x1b\\n"


def test_what_a_library_keeps_on_every_record_is_no_field() -> None:
    record = logging.makeLogRecord({"book": "btc", "_ray_timestamp_ns": 1})
    assert extra_fields(record) == {"book": "btc"}


@pytest.mark.parametrize("library", ["httpx", "httpx2"])
def test_the_address_of_a_model_is_not_logged(library: str) -> None:
    configure("w1", stream=(out := io.StringIO()))
    logging.getLogger(library).info("HTTP Request: POST https://gateway.example/secret/v1")
    assert not out.getvalue()
