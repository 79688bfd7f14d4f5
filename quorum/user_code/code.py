"""Reads the Python files that a book names."""

import ast
from pathlib import Path
from shutil import copyfile

from msgspec.structs import replace

from quorum.files.atomic_writes import atomic_write
from quorum.files.untrusted_paths import file_sha256
from quorum.schemas.book.code import MAX_SOURCE_CHARS, Code
from quorum.schemas.book.weights import ModelFile
from quorum.schemas.errors import BookError


def read_code(path: Path) -> Code:
    """Read a Python file without running it, and add the SHA-256 of each model file that its `@columns` names.

    Raises BookError if one of the files is missing or unreadable.
    """
    code = read_source(path)
    names = _model_files(code)
    if names is None:
        return code
    files = [(path.parent / name).absolute() for name in names]
    for file in files:
        if not file.is_file():
            raise BookError(f"{file}: no such file, but {code.file} names it; train the model first")
    return replace(code, files=tuple(ModelFile(path=str(file), sha256=file_sha256(file, BookError)) for file in files))


def read_source(path: Path) -> Code:
    """Read a Python file without running it. Raises BookError if it is missing, too long or not text."""
    if path.suffix != ".py":
        raise BookError(f"{path}: is not a Python file; its name must end in .py")
    if not path.is_file():
        raise BookError(f"{path}: no such file")
    if path.resolve().suffix != ".py":  # its text goes into the log
        raise BookError(f"{path}: links to something that is not a Python file; name the file itself")
    if path.stat().st_size > MAX_SOURCE_CHARS:
        raise BookError(
            f"{path}: is longer than {MAX_SOURCE_CHARS:,} bytes, the most that a log can record; shorten the file"
        )
    try:
        return Code.of(path.name, path.read_bytes().decode("utf-8-sig"))
    except UnicodeDecodeError:
        raise BookError(f"{path}: is not UTF-8; save it in that encoding") from None


def copy_verified(file: ModelFile, source: Path, target: Path) -> None:
    """Copy a model's file. Raises BookError, and leaves no copy, unless it has the digest that the book records."""
    try:
        with atomic_write(target) as part:
            copyfile(source, part)
            if file_sha256(part, BookError) != file.sha256:
                raise BookError(f"{source}: has changed since the book recorded {file}; replay or apply the book again")
    except OSError as error:
        raise BookError(f"{source}: cannot be copied to {target.parent}: {error.strerror or error}") from None


def _model_files(code: Code) -> list[str] | None:
    """Return the names in `@columns(files=[...])`, or None if the file has no model."""
    try:
        body = ast.parse(code.source).body
    except SyntaxError, ValueError, RecursionError, MemoryError:
        return None  # reported when the file is loaded
    for mark in (each for node in body if isinstance(node, ast.FunctionDef) for each in node.decorator_list):
        call = mark if isinstance(mark, ast.Call) else ast.Call(mark, [], [])
        loads = any(each.arg in ("files", "load", None) for each in call.keywords)
        if ast.unparse(call.func) in ("columns", "quorum.columns") and loads:
            listed = [each.value for each in call.keywords if each.arg in ("files", None)]
            items = [item for each in listed for item in getattr(each, "elts", [None])]
            names = [item.value for item in items if isinstance(item, ast.Constant) and isinstance(item.value, str)]
            if len({Path(name).name for name in names}) != len(items):
                raise BookError(
                    f"{code.file}: line {mark.lineno}: write `files` out as a list of different file names, such as"
                    ' files=["up.joblib"]'
                )
            return names
    return None
