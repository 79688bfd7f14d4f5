"""For every setting of the schema, a book knows whether its user has chosen it, and nothing else follows from that.

Writing down a default changes nothing. Showing, storing or copying a book and loading it again changes nothing, also
for real money and consent. Turning a feature off is never refused.
"""

from functools import reduce
from operator import getitem

import msgspec
import pytest
import yaml

from quorum.books.copying import settings_of
from quorum.books.files import inspect_book, parse_settings
from quorum.schemas.book import idle, origins
from quorum.schemas.book.book import decode_book
from quorum.schemas.book.code import with_code_as
from quorum.schemas.book.parse import with_values
from quorum.schemas.book.real_money import unstated_settings
from quorum.schemas.book.risk import SIZING_NUMBERS
from quorum.schemas.errors import BookError
from quorum.strategies.library import built_in_name
from tests.support.settings.cases import CASES
from tests.support.settings.harness import FOLDER, book_with, path_of, stating
from tests.support.streams.accounts import LIMITS

FILE = FOLDER / "book.yaml"
ACCOUNT = {"accounts": {"test": {"kind": "own", **LIMITS}}}
OFF = None, False, 0, [], {}


def with_setting(setting):
    case = CASES[setting]
    return book_with(case.scene, case.needs, {path_of(setting, case): case.value})


def as_shown(book):
    """Return a book as `quorum books show` prints it."""
    settings = with_code_as(msgspec.to_builtins(book), lambda code: built_in_name(code) or code.file)
    return yaml.safe_load(yaml.safe_dump(settings))


def beside_its_code(book, folder):
    """Write a book's Python files into a folder, and return the path of a book's file there."""
    for code in book.code:
        (folder / code.file).write_text(code.source)
    return folder / "book.yaml"


def value_at(book, path):
    steps = [int(step) if step.isdigit() else step for step in path.split(".")]
    return reduce(getitem, steps, msgspec.json.decode(msgspec.json.encode(book)))


def word_of_user(book):
    return book.origins.stated, unstated_settings(book), book.budget.covers("")


def default_changes_book(setting):
    case = CASES[setting]
    path = path_of(setting, case)
    book = book_with(case.scene, case.needs)
    try:
        default = value_at(book, path)
    except LookupError, TypeError:  # its section is off, so it has no value
        return False
    written = book_with(case.scene, case.needs, {path: default})
    return msgspec.structs.replace(written, budget=book.budget, documents=book.documents) != book


# A sizing number has no value without its method, and selects that. The other two are required where they apply.
WITHOUT_A_DEFAULT = *(f"risk.{number}" for number in SIZING_NUMBERS), "instruments.*.members", "models.*.code"
WITH_A_DEFAULT = [setting for setting in CASES if setting not in WITHOUT_A_DEFAULT]


@pytest.mark.parametrize("setting", WITH_A_DEFAULT)
def test_writing_down_a_default_changes_nothing(setting):
    assert not default_changes_book(setting)


@pytest.mark.parametrize("setting", CASES)
def test_a_book_that_is_shown_or_stored_loads_as_it_was(setting, tmp_path):
    book = with_setting(setting)

    for again in (
        parse_settings(as_shown(book), beside_its_code(book, tmp_path)),
        decode_book(msgspec.json.encode(book)),
    ):
        assert again == book
        assert word_of_user(again) == word_of_user(book)


@pytest.mark.parametrize("setting", [name for name in CASES if not name.startswith(("accounts", "operators"))])
def test_a_book_like_another_has_the_same_choices(setting, tmp_path):
    book = with_setting(setting)
    if book.accounts or book.operators or any(model.weights for model in book.models.values()):
        book = book_with({"cash": 100_000})
    file = beside_its_code(book, tmp_path)

    copy = parse_settings(settings_of(book, tmp_path), file)

    assert copy == book
    assert chosen_in(copy) == chosen_in(book)


def chosen_in(book):
    return [path for path in book.origins.stated if not path.startswith(("instruments", "budget.agreed"))]


def refused_switches(setting):
    """Yield each switch of a setting that gets its book refused when it is written as off."""
    case = CASES[setting]
    settings = stating(case.scene, case.needs, {path_of(setting, case): case.value})
    needs = [need for need in idle.NEEDS if setting in idle._patterns(need.settings)]
    switches = {switch for need in needs for switch in need.switches.split() if "*" not in switch}
    switches |= set() if "*" in setting else {setting}
    if settings.get("strategy", {}).get("rule") == "portfolio_vote":  # its voters are no feature, but its strategy
        switches.discard("analysts.models")
    for switch in sorted(switches):
        for off in OFF:
            try:
                parse_settings(idle.without_mark(with_values(settings, {switch: off})), FILE)
            except BookError as error:
                if error.code in ("idle_setting", "contradiction"):
                    yield f"{switch}: {off!r}: {error}"


@pytest.mark.parametrize("setting", CASES)
def test_turning_a_feature_off_is_never_refused(setting):
    assert list(refused_switches(setting)) == []


def test_a_shown_book_that_gets_an_account_has_chosen_no_limit():
    short = book_with(ACCOUNT)
    shown = parse_settings(as_shown(book_with()) | ACCOUNT, FILE)

    assert unstated_settings(shown) == unstated_settings(short) != []


def test_a_book_that_an_earlier_release_has_shown_has_chosen_only_what_differs(tmp_path):
    shown = as_shown(book_with({"risk.order_pct": 5})) | ACCOUNT
    del shown["origins"]
    (file := tmp_path / "shown.yaml").write_text(yaml.safe_dump(shown))

    assert unstated_settings(inspect_book(file)) == unstated_settings(book_with(ACCOUNT, {"risk.order_pct": 5}))


@pytest.mark.parametrize(
    ("edit", "origin"), [({}, "default"), ({"cash": 5_000}, "user"), ({"origins": {"stated": ["cash"]}}, "user")]
)
def test_a_shown_value_is_the_users_once_it_is_changed_or_listed(edit, origin):
    assert parse_settings(as_shown(book_with()) | edit, FILE).origin_of("cash") == origin


def test_a_stated_fee_holds_for_resting_orders_too_unless_they_have_their_own():
    venue = book_with({"venue": {"taker_bps": 2, "fees": {"test": {"taker_bps": 3}}}}).venue

    assert (venue.maker_bps, venue.fees["test"].maker_bps) == (2, 3)
    assert book_with({"venue": {"taker_bps": 2, "maker_bps": 1}}).venue.maker_bps == 1


@pytest.mark.parametrize("before", [{}, {"venue.taker_bps": 2}])
def test_a_fee_that_is_edited_in_a_shown_book_holds_for_resting_orders_too(before):
    shown = as_shown(book_with(before))
    shown["venue"]["taker_bps"] = 3

    assert parse_settings(shown, FILE).venue.maker_bps == 3


def test_a_run_of_an_earlier_release_keeps_the_fees_that_it_paid(tmp_path):
    stored = as_shown(book_with({"venue": {"taker_bps": 2, "maker_bps": 10}}))
    del stored["origins"]
    (file := tmp_path / "book.json").write_bytes(msgspec.json.encode(stored))

    assert inspect_book(file).venue.maker_bps == decode_book(file.read_bytes()).venue.maker_bps == 10


# Planted bugs


def test_a_printed_default_that_counts_as_a_choice_is_found(monkeypatch, tmp_path):
    monkeypatch.setattr(origins, "default_of", lambda _: ...)

    with pytest.raises(AssertionError):
        test_a_book_that_is_shown_or_stored_loads_as_it_was("cash", tmp_path)


def test_a_switch_that_is_not_seen_as_off_is_found(monkeypatch):
    monkeypatch.setattr(idle, "_is_turned_off", lambda *_: False)

    assert list(refused_switches("exits.trail_after_atr"))
