"""The scripts and styles that draw a run, both in the offline pages and in the web UI.

A module here is imported by a name such as `reports/lib/dom.js`, which each page's import map resolves. A relative path
would not work in an offline page, where every module is a data: URL.
"""

import json
from base64 import b64encode
from pathlib import Path

FOLDER = Path(__file__).parent
MODULE_PREFIX = "reports/"


def offline_import_map() -> str:
    """Return an import map that contains every module of this folder, so that a page needs no other file."""
    imports = {}
    for path in sorted(FOLDER.rglob("*.js")):
        name = MODULE_PREFIX + path.relative_to(FOLDER).as_posix()
        imports[name] = f"data:text/javascript;base64,{b64encode(path.read_bytes()).decode()}"
    return json.dumps({"imports": imports})
