"""The command line that continues a book. Its log keeps it, for `quorum status` and the web UI."""

import re
import shlex
from pathlib import Path

import typer

CONSENT = "yes", "accept_edits", "confirm"
"""Options that answer a question. Whoever continues the book must answer it again."""
_CREDENTIALS = re.compile(r"(?<=://)[^/\s]*(?=@)")
_QUERY = re.compile(r"(://[^?\s]*\?)\S+")


def continuing_command(ctx: typer.Context) -> str:
    """Return the running command for a shell in any folder, without the parts of an address that may be secret."""
    words = ["quorum", str(ctx.info_name)]
    for parameter in ctx.command.params:
        name = str(parameter.name)
        source = ctx.get_parameter_source(name)
        if name in CONSENT or source is None or source.name != "COMMANDLINE":
            continue
        option = parameter.opts[:1] if parameter.param_type_name == "option" else []
        given = ctx.params[name]
        for value in given if isinstance(given, list | tuple) else [given]:
            words += option if value is True else [*option, _masked(str(value))]
    command = f"cd {shlex.quote(str(Path.cwd()))} && {shlex.join(words)}"
    return command.encode(errors="replace").decode()  # a path may be any bytes


def _masked(value: str) -> str:
    return _QUERY.sub(r"\1***", _CREDENTIALS.sub("***", value))
