"""Turns the error that has ended a job's command into a record, with the ways out that the error's fields name."""

from collections.abc import Iterator

import msgspec

from quorum.importers.files.settings import MissingOptionError
from quorum.runs.caveat import CONFIRMABLE, Caveat, RefusedRunError
from quorum.runtime.job_records import Failed, WayOut
from quorum.schemas.errors import QuorumError, causes


def record_of(sentence: str, error: BaseException | None) -> Failed:
    """Return the record of an error. `sentence` is what the terminal says."""
    if isinstance(error, RefusedRunError) and error.caveat:
        caveat = error.caveat
        return Failed(caveat.with_remedy("page"), caveat.code, ways_out=tuple(_ways_out(caveat)), is_refusal=True)
    if not isinstance(error, QuorumError):
        return Failed(sentence)

    for cause in causes(error):  # a caller may have wrapped it in an error of its own
        if isinstance(cause, QuorumError) and cause.code == "not_installed":
            return Failed(cause.problem, cause.code, {"module": cause.facts["module"]}, install=cause.facts["install"])

    facts = msgspec.to_builtins(error.facts, enc_hook=str)
    if isinstance(error, MissingOptionError):
        option = WayOut("option", error.facts["option"], about=error.examples, choices=error.choices)
        return Failed(sentence, error.code, facts, (option,))
    return Failed(sentence, error.code, facts)


def _ways_out(caveat: Caveat) -> Iterator[WayOut]:
    remedy = caveat.remedy
    if remedy and remedy.for_frames:  # only a remedy that is about the data has other words for frames
        yield WayOut("files")
    if remedy and remedy.setting:
        concerned = caveat.values.get("instruments") or filter(None, [caveat.values.get("instrument")])
        yield WayOut("setting", remedy.setting, remedy.value, instruments=tuple(concerned))
    elif "setting" in caveat.values:  # the finding is about that setting's value
        yield WayOut("setting", caveat.values["setting"])
    yield WayOut("confirmation", caveat.code, about=CONFIRMABLE[caveat.code])
