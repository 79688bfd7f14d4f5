"""Joins ES modules of the web UI into one script: a page needs one request, and a report draws with the same code."""

from __future__ import annotations

import posixpath
import re
from pathlib import Path

WEB = Path(__file__).parents[2] / "api" / "web"
_IMPORT = re.compile(r'\nimport (?:\* as (\w+)|(\{[^}]*\})) from "([^"]+)";')
_EXPORT = re.compile(r"\nexport ((?:async )?(?:function|const|class) (\w+))")


def bundle(entry: str) -> str:
    """Join the web UI's JavaScript module `entry` and all modules that it imports into one script.

    Only the forms of `import` and `export` that these modules use are supported. Any other is a syntax error in the
    browser.
    """
    linked: dict[str, str] = {}

    def resolved(name: str, text: str) -> str:
        def imported(found: re.Match[str]) -> str:
            path = posixpath.normpath(posixpath.join(posixpath.dirname(name), found[3]))
            return f"\nconst {found[1] or found[2].replace(' as ', ': ')} = {link(path)};"

        return _IMPORT.sub(imported, text)

    def link(name: str) -> str:
        if name not in linked:
            text, _, minified = (WEB / name).read_text("utf-8").partition("export{")
            names = [each for _, each in _EXPORT.findall(text)]
            names += [f"{public}: {own}" for own, public in re.findall(r"([\w$]+) as (\w+)", minified)]
            body = _EXPORT.sub(r"\n\1", resolved(name, text))
            linked[name] = f'modules["{name}"] = (() => {{\n{body}\nreturn {{ {", ".join(names)} }};\n}})();\n'
        return f'modules["{name}"]'

    main = resolved(entry, (WEB / entry).read_text("utf-8"))
    return "".join(['"use strict";\nconst modules = {};\n', *linked.values(), main])
