"""Marks numeric functions as kernels: plain Python over floats and arrays, with the same bits compiled or not.

Kernels use no fast-math, no fused operations, and no library function except the square root. IEEE 754 then rounds
every result correctly, so a log has the same hash on every machine. `quorum.runtime.jit` decides when to compile.

Compiled integers have 64 bits, and a compiled division by zero raises nothing. Python's own numbers differ in both, so
a kernel must depend on neither.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, ParamSpec, TypeVar

from quorum.runtime.jit import Kernel

P = ParamSpec("P")
R = TypeVar("R")


def kernel(function: Callable[P, R]) -> Kernel[P, R]:
    """Mark a loop as a kernel. Its machine code is cached on disk beside its source."""
    return Kernel(function)


def in_place(function: Callable[P, R]) -> Kernel[P, R]:
    """Mark a kernel that creates no array. It counts no references to arrays, which costs more than most kernels."""
    return Kernel(function, _nrt=False)


def inlined(function: Callable[P, R]) -> Kernel[P, R]:
    """Mark a function over scalars that kernels inline. Called from Python, it is a kernel itself.

    A call would pass its many scalars through memory, which costs more than most such functions do. LLVM does the
    inlining: numba's own would infer the function's types again at every use, which doubles the time to compile.
    """
    return Kernel(function, _nrt=False, forceinline=True)


class Specialized(Generic[P, R]):
    """A kernel that is always called with arguments of the same types.

    Numba works out the type of every argument at every call. For records of arrays, that is 90 % of a short call.
    """

    def __init__(self, general: Kernel[P, R]) -> None:
        """Take a kernel. It is specialized at the first `call` that runs machine code."""
        self._general = general
        self.call: Callable[P, R] = self._general_call

    def _general_call(self, *arguments: P.args, **named: P.kwargs) -> R:
        result = self._general(*arguments, **named)
        if self._general.is_compiled:
            self.call = self._general.for_types_of(arguments)
        return result
