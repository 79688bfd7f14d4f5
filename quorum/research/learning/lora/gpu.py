"""Finds the GPU, and reads how much memory a training takes."""

import os
import platform
import sys

import psutil
import torch

from quorum.research.learning.lora.memory import GIB, Gpu

FIRST_WITH_BFLOAT16 = (8, 0)
"""Compute capability of the RTX 30 series. Older cards only emulate bfloat16, slowly."""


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
    free, total = torch.cuda.mem_get_info()
    if limit_gib is not None:
        torch.cuda.set_per_process_memory_fraction(min(1.0, limit_gib * GIB / total))
    allowed = int(torch.cuda.get_per_process_memory_fraction() * total) - torch.cuda.memory_reserved()
    has_bfloat16 = torch.cuda.get_device_capability() >= FIRST_WITH_BFLOAT16
    return Gpu(torch.cuda.get_device_name(), min(free, allowed), has_bfloat16)


def used_bytes(device: str) -> int:
    """Return the peak memory of this process on a GPU, or its present memory on a CPU."""
    return int(torch.cuda.max_memory_reserved() if device == "cuda" else psutil.Process().memory_info().rss)
