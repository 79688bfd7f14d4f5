"""Compares the code that wrote a log with the code that audits it. What a log says about its code is not verified."""

from pathlib import Path

import msgspec

from quorum.replay.commit import COMMIT, MODIFIED
from quorum.replay.provenance import Provenance, this_provenance
from quorum.runs.rundir import RunDir
from quorum.schemas.events.lifecycle import SoftwareChanged


class SoftwareCheck(msgspec.Struct, frozen=True, kw_only=True):
    """Which code wrote a log, and which audits it."""

    notice: str
    """One line that says how the two differ and how to get the log's code. Empty if they are the same."""
    written_by: tuple[Provenance, ...]
    """Oldest first. A live session has one for each upgrade."""
    audited_by: Provenance


def compare_software(run_dir: Path) -> SoftwareCheck:
    """Compare a run's code with this process's. Raises ArchiveError if the run cannot be read."""
    writers = _writers(RunDir(run_dir))
    own = this_provenance()
    notice = " ".join(_notice(writers, own).split())  # a stranger's run may have line breaks in its names
    return SoftwareCheck(notice=notice, written_by=writers, audited_by=own)


def _writers(run: RunDir) -> tuple[Provenance, ...]:
    """Return the code that wrote a log: a backtest's one release, or each of a live session's, oldest first."""
    if of_backtest := Provenance.read(run.root):
        return (of_backtest,)
    changes = [each for each in run.events("books", SoftwareChanged) if not each.part]
    changes.sort(key=lambda each: each.seq)
    return tuple(Provenance(version=each.version, code_sha256=each.code_sha256, commit=each.commit) for each in changes)


def _notice(writers: tuple[Provenance, ...], own: Provenance) -> str:
    """Return a line that says how a log's code differs from the audit's own, or an empty string if it does not."""
    if not writers:
        return f"UNKNOWN CODE: this log does not say what wrote it. This audit runs {_named(own)}."
    others = [f"{_named(each)}, {difference}" for each in writers if (difference := _difference(each, own))]
    if not others:
        return ""
    part = "this log" if len(others) == len(writers) else "part of this log"
    names = "; and by ".join(dict.fromkeys(others))
    return f"OTHER CODE: {part} was written by {names}. This audit runs {_named(own)}."


def _difference(writer: Provenance, own: Provenance) -> str:
    """Return how a writer differs from this code and what to do, or an empty string."""
    what = _code_difference(writer, own)
    found = [f"{what} ({_how_to_get(writer)})"] if what else []

    versions = [
        f"{name} {version} instead of {own.environment[name]}"
        for name, version in writer.environment.items()
        if own.environment.get(name, version) != version
    ]
    if versions:
        found.append(f"with {', '.join(versions)} (install the log's versions)")
    return ", ".join(found)


def _code_difference(writer: Provenance, own: Provenance) -> str:
    """Return a clause that says which part of Quorum differs between two builds, or an empty string."""
    if writer.code_sha256 != own.code_sha256:
        return "whose deciding code differs"
    if writer.replay_sha256 not in ("", own.replay_sha256):
        return "whose backtesting code differs"
    if writer.version != own.version or (not writer.replay_sha256 and writer.commit not in ("", own.commit)):
        return "which decides the same, but whose built-in strategies may differ"
    return ""


def _named(code: Provenance) -> str:
    commit = f"commit {code.commit[:12]}" if COMMIT.fullmatch(code.commit) else "commit unknown"
    modified = ", modified" if code.commit.endswith(MODIFIED) else ""
    return f"Quorum {code.version} ({code.code_sha256[:8]}, {commit}{modified})"


def _how_to_get(code: Provenance) -> str:
    """Return advice on how to get the build that wrote a log."""
    if not COMMIT.fullmatch(code.commit):  # nothing else of a stranger's goes into a command
        return "use the build for which `quorum --version` prints this version and digest"
    command = f"get it with `git checkout {code.commit.removesuffix(MODIFIED)} && make setup`"
    return f"{command}, and ask its author for the uncommitted changes" if code.commit.endswith(MODIFIED) else command
