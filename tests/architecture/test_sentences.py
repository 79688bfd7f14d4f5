"""No code reads a sentence of Quorum's own. It reads the code and the facts that the sentence was made from."""

from collections.abc import Iterator

import pytest

from tests.support.architecture.sentences import readings, script_readings
from tests.support.architecture.tree import ROOT, packages, parse, sources

MIGRATIONS = "schemas/migrations/"
"""Earlier releases stored only sentences, which get their codes there."""
OUTSIDE_TEXTS = {
    "agents/ingestion/texts.py:_to_compared_text": "the author of a post",
    "connectors/alerts/routes.py:load_routes": "msgspec",
    "connectors/alerts/telegram_bot.py:_reworded": "Telegram",
    "connectors/feeds/ib_bars.py:_request": "Interactive Brokers",
    "connectors/feeds/settings.py:load_feeds": "msgspec",
    "connectors/models/answers.py:_field_and_reason": "msgspec",
    "connectors/models/client.py:fit": "a model and its provider",
    "connectors/models/mask.py:_without_proper_names": "the author of an article",
    "connectors/proxy.py:proxy_hint": "Python's http.client",
    "connectors/retry_after.py:advised_delay_s": "a model's provider",
    "connectors/venues/ccxt_alpaca.py:place": "Alpaca",
    "connectors/venues/ccxt_coinbase.py:_place": "Coinbase",
    "connectors/venues/ccxt_table.py:_ask": "a venue",
    "connectors/venues/ccxt_venue.py:place": "a venue",
    "quorum/cli/ops/alerts.py:_pair": "a user of Telegram",
    "quorum/importers/downloads/exchange_history.py:_request": "ccxt",
    "quorum/importers/files/csv_rows.py:_drop": "the writer of a CSV file",
    "quorum/importers/files/csv_rows.py:_is_footer": "the writer of a CSV file",
    "quorum/importers/files/csv_rows.py:read_rows": "the writer of a CSV file",
    "quorum/importers/files/workbooks.py:_texts": "the library that reads workbooks",
    "quorum/lake/sql/database.py:run": "DuckDB",
    "quorum/lake/sql/database.py:sentence": "DuckDB",
    "quorum/research/learning/lora/gpu.py:explaining_shortage": "PyTorch",
    "quorum/research/learning/lora/gpu.py:may_be_shortage": "PyTorch",
    "quorum/strategies/host/habits.py:_on_wrong_import": "Python",
    "quorum/strategies/host/habits.py:advice_on": "Python",
    "replay/point_in_time.py:_news": "the author of an article",
    "schemas/codec.py:_refusal": "msgspec",
    "schemas/mismatch.py:of": "msgspec",
}
"""The functions that read a text which Quorum has not written, and who has."""
ANY_WORDING = {
    "quorum/api/errors.py:without_paths": "hides folders",
    "quorum/api/web/lib/labels.js": "shows settings and options by their labels",
    "quorum/api/web/pages/work-upload.js": "hides the folder of uploads",
    "quorum/projection/wording/describe.py:describe_vote": "compares with a code that has spaces",
    "quorum/research/frames/cells.py:refuse": "fills in a placeholder",
    "quorum/runs/caveat.py:for_frames": "shows instruments without their venue",
    "quorum/runs/caveat.py:spelled": "fills in a placeholder",
    "schemas/events/execution.py:why_declined": "separates a code from the words after it",
}
"""Where a sentence is touched in a way that works whatever it says, and how."""
WITHOUT_A_CODE = {
    "quorum/reports/measures/shortfalls.py:on_position_wanted",
    "quorum/reports/web/parts/trades.js",
}
"""These still read a reason of our own, because its event has no code yet. Add nothing here."""


def places() -> Iterator[tuple[str, int]]:
    """Yield each function and each script of the product that reads a sentence, with the line."""
    for package in packages():
        for source in sources(package):
            if not source.path.startswith(MIGRATIONS):
                yield from ((f"{source.path}:{function}", line) for function, line in readings(source.tree))
        for path in (ROOT / package).rglob("*.js"):
            if "vendor" not in path.parts:
                yield from ((str(path.relative_to(ROOT)), line) for line in script_readings(path.read_text("utf-8")))


def test_only_the_texts_of_others_are_read() -> None:
    found = dict(places())
    allowed = OUTSIDE_TEXTS | ANY_WORDING
    unexplained = [f"{place}, line {found[place]}" for place in sorted(found.keys() - allowed.keys() - WITHOUT_A_CODE)]
    assert unexplained == [], "read a code or a fact that is set where the sentence is made"
    assert sorted(allowed.keys() - found.keys()) == [], "these read no sentence any more"


@pytest.mark.parametrize(
    "planted",
    [
        "return str(error).startswith(NOT_SENT)",
        "return re.search(r'did you mean (.+)', str(error))",
        "return 'rate limit' in f'{error}'.lower()",
        "return '(HTTP 4' in verdict.detail",
        "return verdict.detail == TOO_LONG",
        "return alert.text in ('a stop waits', 'no stop')",
        "return NOT_SHORTABLE in event.reason",
        "return _REASONS.match(letter.reason)",
        "return str(error).replace('--', '')",
        "return error.args[0].partition(';')[0]",
        "return child.stderr.decode().endswith('is locked')",
        "said = str(error); return said.removeprefix(path)",
        "return message.split(': ')[1]",
        "try: work()\n    except KeyError as surprise: return 'no book' in str(surprise)",
    ],
)
def test_a_planted_reading_is_caught(planted: str) -> None:
    assert readings(parse(f"def planted(message: str):\n    {planted}").tree)


@pytest.mark.parametrize(
    "honest",
    [
        "return error.code == 'not_sent' and 'path' in error.facts",
        "return rejection.reason == 'too small'",
        "return str(error).replace(secret, '***')",
        "return str(error).partition('\\n')[0]",
        "return name.startswith('live:')",
    ],
)
def test_codes_and_layout_may_be_read(honest: str) -> None:
    assert readings(parse(f"def honest():\n    {honest}").tree) == []


@pytest.mark.parametrize(
    "planted",
    [
        'const isMisspelled = error.message.startsWith("body.ticker");',
        "const wrong = varied.find((id) => sentence.includes(id));",
        'commandLine(missing.replace(/^.*?; run /, ""))',
        "const isBusy = /too many/.test(job.error);",
        'const isDown = health.reason === "no clock entry";',
    ],
)
def test_a_planted_reading_in_a_script_is_caught(planted: str) -> None:
    assert script_readings(planted) == [1]
