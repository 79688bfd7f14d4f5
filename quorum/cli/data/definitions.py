"""How `import` and `download` show the definitions of instruments, and the option that corrects them."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.printing import print_table, say
from quorum.schemas.errors import ArchiveError

if TYPE_CHECKING:
    from quorum.archive.instrument_definition import Facts

Define = Annotated[
    list[str] | None,
    typer.Option(
        help="Correct a fact about the instrument, as in exchange=XTKS, kind=future or currency=GBp. Repeatable."
    ),
]
MAX_IN_FULL = 2
"""Maximum number of instruments that get a table each. With more, those that are alike share a row."""
HEADINGS = {
    "kind": "kind",
    "exchange": "exchange",
    "calendar": "calendar",
    "currency": "currency",
    "multiplier": "mult.",
    "tick_size": "tick",
    "lot_size": "lot",
    "volume": "volume",
}


def stated_values(options: list[str] | None) -> dict[str, str]:
    """Parse the options of `--define`, such as `currency=JPY`, into a dict. Raises ArchiveError if one has no `=`."""
    parts = [each.partition("=") for each in options or ()]
    for name, sign, _ in parts:
        if not sign:
            raise ArchiveError(f"--define {name}: write FACT=VALUE, such as currency=JPY")
    return {name.strip(): value.strip() for name, _, value in parts}


def print_definitions(definitions: Mapping[str, Facts]) -> None:
    """Print each instrument's definition, such as its currency and exchange, and how to correct it."""
    from quorum.connectors.external_data import printable

    if len(definitions) > MAX_IN_FULL:
        alike: dict[tuple[str, ...], list[str]] = {}
        for key, facts in definitions.items():
            alike.setdefault(tuple(printable(_marked(facts, name)) for name in HEADINGS), []).append(key)
        rows = [(keys[0] + f" and {len(keys) - 1:,} more" * (len(keys) > 1), *row) for row, keys in alike.items()]
        print_table(("", *HEADINGS.values()), rows, "definitions (? is assumed)")
    else:
        for key, facts in definitions.items():
            rows = [tuple(map(printable, (name, x.value, x.origin, x.reason))) for name, x in facts.items()]
            print_table((), rows, f"{key}: definition")
    if definitions:
        say("To correct a definition, repeat the command for that instrument with --define FACT=VALUE.")


def _marked(facts: Facts, name: str) -> str:
    return facts[name].value + "?" * (facts[name].origin == "assumed") if name in facts else ""
