"""Finds the GPU, reads its memory, and recognizes its failures."""

import os
import platform
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import psutil
import torch

from quorum.research.learning.lora.memory import GIB, Gpu
from quorum.schemas.errors import ArchiveError

FIRST_WITH_BFLOAT16 = (8, 0)
"""Compute capability of the RTX 30 series. Older cards only emulate bfloat16, slowly."""
_GPU_ERROR = re.compile(r"CUDA (driver )?error|CUBLAS_STATUS_|CUDNN_STATUS_|automatic conversion of the weights")
"""transformers raises the last in place of any error that occurs while it converts weights to 4 bits."""
_NO_MEMORY = re.compile(r"out of memory|ALLOC_FAILED")


def find_gpu(limit_gib: float | None = None) -> Gpu | None:
    """Prepare the first GPU for training and return it, or None if there is none. `limit_gib` caps our memory on it."""
    is_plain_linux = sys.platform == "linux" and "microsoft" not in platform.release()  # Windows' driver may refuse it
    if is_plain_linux and "PYTORCH_ALLOC_CONF" not in os.environ:
        # Batches of changing width would otherwise leave gaps that no tensor fits.
        os.environ.setdefault("PYTORCH_CUDA_ALLOC_CONF", "expandable_segments:True")
    if not torch.cuda.is_available():
        return None
    torch.backends.cuda.enable_cudnn_sdp(enabled=False)  # it plans anew for every width of a batch

    torch.cuda.empty_cache()
    if limit_gib is not None:
        _, total = torch.cuda.mem_get_info()
        torch.cuda.set_per_process_memory_fraction(min(1.0, limit_gib * GIB / total))
    has_bfloat16 = torch.cuda.get_device_capability() >= FIRST_WITH_BFLOAT16
    return Gpu(torch.cuda.get_device_name(), usable_bytes() - torch.cuda.memory_reserved(), has_bfloat16)


def usable_bytes() -> int:
    """Return how much of the GPU's memory this process could have now, including what it holds."""
    free, total = torch.cuda.mem_get_info()
    allowed = torch.cuda.get_per_process_memory_fraction() * total
    return int(min(free + torch.cuda.memory_reserved(), allowed))


def used_bytes(device: str) -> int:
    """Return the peak memory of this process on a GPU, or its present memory on a CPU."""
    return int(torch.cuda.max_memory_reserved() if device == "cuda" else psutil.Process().memory_info().rss)


def may_be_shortage(error: RuntimeError) -> bool:
    """Return whether a lack of memory could have caused an error.

    Only PyTorch's allocator raises OutOfMemoryError. The driver and cuBLAS take memory of their own, such as for a
    kernel's first use, and do not always say so when there is none.
    """
    return isinstance(error, torch.OutOfMemoryError) or bool(_GPU_ERROR.search(str(error)))


@contextmanager
def explaining_shortage() -> Iterator[None]:
    """Raise ArchiveError in place of an error that a lack of memory could have caused."""
    try:
        yield
    except RuntimeError as error:
        if not may_be_shortage(error):
            raise
        reason = re.split(r"\n|\. | when calling", str(error))[0]
        is_certain = isinstance(error, torch.OutOfMemoryError) or _NO_MEMORY.search(reason)
        failure = "has run out of memory" if is_certain else f"has failed, perhaps for lack of memory ({reason})"
        raise ArchiveError(
            f"the GPU {failure}; close other programs that use it or set a lower --gpu-memory-gib, and repeat the"
            " command to resume"
        ) from None
