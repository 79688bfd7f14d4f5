"""Serves the web UI, which is static files that read the JSON API. main.js is the place to start reading."""

import json
from base64 import b64encode
from hashlib import sha256
from pathlib import Path

from fastapi import APIRouter, Response

from quorum.reports import web as shared
from quorum.schemas.errors import NotFoundError

FOLDER = Path(__file__).parent
MEDIA_TYPES = {".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml"}


def _files_in(folder: Path, prefix: str = "") -> dict[str, tuple[bytes, str]]:
    return {
        prefix + path.relative_to(folder).as_posix(): (path.read_bytes(), MEDIA_TYPES[path.suffix])
        for path in sorted(folder.rglob("*"))
        if path.suffix in MEDIA_TYPES
    }


FILES = _files_in(FOLDER) | _files_in(shared.FOLDER, shared.MODULE_PREFIX)
"""Content and media type by name. A request's path is looked up here, and never reaches the file system."""
PREFIX = f"/web/{sha256(b''.join(content for content, _ in FILES.values())).hexdigest()[:12]}/"
"""Changes with any file, so browsers may cache them for good and never mix two versions."""
IMPORT_MAP = json.dumps({"imports": {shared.MODULE_PREFIX: PREFIX + shared.MODULE_PREFIX}})
_IMPORT_MAP_HASH = b64encode(sha256(IMPORT_MAP.encode()).digest()).decode()
PAGE = (FOLDER / "index.html").read_text("utf-8").replace('"./', f'"{PREFIX}').replace("{{ import_map }}", IMPORT_MAP)
POLICY = (
    f"default-src 'none'; script-src 'self' 'sha256-{_IMPORT_MAP_HASH}'; "
    "style-src 'self'; img-src 'self' data:; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'"
)
"""The last line makes the browser refuse `innerHTML` and every other way to turn a string into markup."""
router = APIRouter(include_in_schema=False)


@router.get("/")
async def web_page() -> Response:
    """Return the frame that all pages share."""
    return Response(PAGE, headers={"content-security-policy": POLICY}, media_type="text/html")


@router.get(PREFIX + "{name:path}")
async def web_file(name: str) -> Response:
    """Return a script, a style sheet or an image."""
    if name not in FILES:
        raise NotFoundError("the web UI has no such file")
    content, media_type = FILES[name]
    return Response(content, headers={"cache-control": "private, max-age=31536000, immutable"}, media_type=media_type)
