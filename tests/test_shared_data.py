from collections.abc import Callable
from pathlib import Path

import pytest


def test_missing_data_skips_the_test_and_names_the_expected_path(shared_data: Callable[[str], Path]) -> None:
    with pytest.raises(pytest.skip.Exception, match=r"^missing data: no/such\.csv, expected at .*no/such\.csv$"):
        shared_data("no/such.csv")


def test_existing_data_is_found(shared_data: Callable[[str], Path]) -> None:
    assert shared_data("bars").is_dir()
