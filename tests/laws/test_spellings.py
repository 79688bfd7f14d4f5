"""Law: an option has one spelling in all commands. Its other spellings work alike, and no help shows them."""

import re
from collections import defaultdict

import pytest

from quorum.cli import commands
from quorum.cli.commands import all_commands
from quorum.cli.spellings import OPTION_ALIASES, aliases_of
from tests.support.system.bugs import Bug, planted

OTHER_MEANINGS = {"--url": ("serve", "ops token", "ops mcp"), "--wait": ("books", "control", "models")}
"""Where a word that is an alias elsewhere names another thing: a web server, and the wait for a book's answer."""
PUBLISHED = (
    "data download --since --until --timeframe --exchange",
    "books apply --dry-run",
    "models dataset --split-at",
    "ops lake compact --before",
    "ops mcp --api",
    "ops worker --topics --url",
    "venue certify --url",
    "venue check --url",
    "venue conformance --wait",
)
"""The spellings that the help of these commands has once shown."""
BUGS = {"forgets-aliases": Bug("", 0, "cli.commands", "names.get(x, x)", "x")}


def options_of(command):
    return {option: parameter for parameter in command.params for option in parameter.opts if option.startswith("--")}


def parsed(command, *words):
    """Return the values that a command's parser finds, without checking or using them."""
    context = command.context_class(command, **command.context_settings)
    values, _, _ = command.make_parser(context).parse_args(list(words))
    return values


def test_an_option_has_one_spelling():
    spellings = defaultdict(set)
    for path, command in all_commands().items():
        for option, parameter in options_of(command).items():
            assert len(parameter.opts) == 1, (path, option)
            has_other_meaning = " ".join(path).startswith(OTHER_MEANINGS.get(option, ()))
            assert option not in OPTION_ALIASES or has_other_meaning, (path, option)
            spellings[parameter.help].add(option)
    assert [names for names in spellings.values() if len(names) > 1] == []


def test_an_alias_is_read_as_its_option_and_is_not_shown():
    taken = set()
    for path, command in all_commands().items():
        options = options_of(command)
        shown = " ".join([command.help or "", command.epilog or "", *(x.help or "" for x in options.values())])
        for alias, option in aliases_of(path, options).items():
            value = () if options[option].is_flag else ("1",)
            assert parsed(command, alias, *value) == parsed(command, option, *value) != parsed(command)
            assert value == () or parsed(command, f"{alias}=1") == parsed(command, option, "1")
            assert not re.search(rf"{alias}(?![\w-])", shown), (path, alias)
            taken.add((" ".join(path), alias))

    assert {alias for _, alias in taken} == OPTION_ALIASES.keys()
    assert {(line.partition(" --")[0], alias) for line in PUBLISHED for alias in re.findall(r"--\S+", line)} <= taken


def test_an_alias_is_not_taken_where_it_could_be_misread():
    for path, word in (("import",), "--exchange"), (("live",), "--url"), (("paper",), "--url"):
        with pytest.raises(Exception, match="No such option"):
            parsed(all_commands()[path], word, "1")


def test_finds_a_parser_that_forgets_the_aliases():
    with planted("forgets-aliases", BUGS):
        commands._load.cache_clear()
        with pytest.raises(Exception, match="No such option"):
            test_an_alias_is_read_as_its_option_and_is_not_shown()
    commands._load.cache_clear()
