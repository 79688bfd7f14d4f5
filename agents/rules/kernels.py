"""Compiles numeric rules. A kernel is plain Python over floats and arrays, with the same bits compiled or not.

Kernels use no fast-math, no fused operations, and no library function except the square root. IEEE 754 then rounds
every result correctly, so a log has the same hash on every machine. `NUMBA_DISABLE_JIT=1` runs the same source
uncompiled.
"""

from __future__ import annotations

from collections.abc import Callable
from hashlib import blake2b
from typing import Any, Generic, ParamSpec, TypeVar, cast

from quorum.jit import numba

_digests: dict[object, str] = {}
"""Digest of each compiled rule, including the rules that it calls."""

P = ParamSpec("P")
R = TypeVar("R")


def kernel(rule: Callable[P, R]) -> Callable[P, R]:
    """Compile a loop with numba, cached on disk beside its source. Division by zero gives inf or NaN, as in numpy.

    Numba's cache only checks the kernel's own file, so the kernel's name includes a digest of the rules that it calls.
    """
    return _compiled(rule)


def in_place(rule: Callable[P, R]) -> Callable[P, R]:
    """Compile a kernel that creates no array. It counts no references to arrays, which costs more than most rules."""
    return _compiled(rule, _nrt=False)


def _compiled(rule: Callable[P, R], **options: Any) -> Callable[P, R]:  # noqa: ANN401 # as numba takes them
    digest = _digest(rule)
    rule.__qualname__ = f"{rule.__name__}_{digest}"
    made = cast("Callable[P, R]", numba.njit(cache=True, error_model="numpy", fastmath=False, **options)(rule))
    _digests[made] = digest
    return made


def inlined(rule: Callable[P, R]) -> Callable[P, R]:
    """Compile a rule over scalars so that kernels inline it. Called from Python, it is a kernel itself.

    A call would pass the rule's many scalars through memory, which costs more than most rules do. LLVM does the
    inlining: numba's own would infer the rule's types again at every use, which doubles the time to compile.
    """
    return _compiled(rule, _nrt=False, forceinline=True)


class Specialized(Generic[P, R]):
    """A kernel for the types of the arguments of its first `call`. Later calls must pass the same types.

    Numba works out the type of every argument at every call. For records of arrays, that is 90 % of a short call.
    """

    def __init__(self, rule: Callable[P, R]) -> None:
        """Take a kernel. Nothing is compiled before the first call."""
        self._rule: Any = rule
        self.call: Callable[P, R] = self._first_call if hasattr(rule, "compile") else rule

    def _first_call(self, *arguments: P.args, **named: P.kwargs) -> R:
        self.call = self._rule.compile(tuple(map(numba.typeof, arguments)))
        return self.call(*arguments, **named)


def interpret() -> None:
    """Run the rules of this process uncompiled, unless some have been imported already. The results are the same.

    Compiling takes longer than a short replay does without it.
    """
    if not _digests:
        numba.config.DISABLE_JIT = True  # type: ignore[attr-defined]


def _digest(rule: Callable[P, R]) -> str:
    """Return a digest of a rule: its code, the constants and records that it uses, and the rules that it calls."""
    code = rule.__code__
    read = [rule.__globals__.get(name) for name in code.co_names]
    values = [_digests.get(each) if callable(each) else each for each in read]
    fields = [getattr(each, "_fields", None) for each in read]
    text = repr((code.co_code, code.co_consts, code.co_names, values, fields))
    return blake2b(text.encode(), digest_size=8).hexdigest()
