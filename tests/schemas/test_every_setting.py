"""Every setting acts, or its book is refused. The settings come from the schema, so a new one needs a case."""

import pytest

from tests.support.settings import trading, voting
from tests.support.settings.harness import every_setting, faults_of

CASES = trading.CASES | voting.CASES

PENDING_TRADING = "name instruments calendars archive follow currency cash foreign_cash periods_per_year mark_every_min replay features strategy exits risk breakers execution venue on_unrecorded operators"  # noqa: E501

# Sections without all their cases yet.

PENDING_VOTING = "text documents analysts consensus rollout rag lessons models budget accounts holdings"


def test_every_setting_has_a_case():
    pending = f"{PENDING_TRADING} {PENDING_VOTING}".split()
    settings = every_setting()

    assert [path for path in settings if path not in CASES and path.split(".")[0] not in pending] == []
    assert [path for path in CASES if path not in settings] == []


@pytest.mark.parametrize("setting", CASES)
def test_a_setting_acts_or_is_refused(setting):
    assert list(faults_of(setting, CASES[setting])) == []
