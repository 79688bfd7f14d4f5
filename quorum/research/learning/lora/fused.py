"""Faster forms of a model's adapted layers and norms, for a GPU. They compute the same, apart from rounding.

peft's layer makes several passes over its output to convert, scale and add. Here the matrix products do all of that.
"""

from functools import partial
from typing import Any

import peft
import torch

ADAPTER_NAME = "default"


def fuse(model: Any) -> None:
    """Replace the forward pass of every adapted layer, and of every norm that is a plain RMS norm."""
    for module in model.modules():
        if isinstance(module, peft.tuners.lora.LoraLayer):
            down = module.lora_A[ADAPTER_NAME].weight
            up = module.lora_B[ADAPTER_NAME].weight
            module.forward = partial(_AdaptedLinear.apply, module.base_layer, module.scaling[ADAPTER_NAME], down, up)
        elif type(module).__name__.endswith("RMSNorm") and hasattr(module, "variance_epsilon"):
            _fuse_norm(module)


def _fuse_norm(norm: Any) -> None:
    weight = norm.weight
    fused = partial(torch.rms_norm, normalized_shape=weight.shape, weight=weight, eps=norm.variance_epsilon)
    probe = torch.linspace(-1, 2, weight.numel(), device=weight.device, dtype=weight.dtype)[None]
    # Some families scale by 1 + weight under the same class name.
    if torch.allclose(fused(probe), norm(probe), rtol=0.02, atol=1e-3):
        norm.forward = fused


def matrix_of(layer: Any) -> Any:
    """Return a frozen layer's weights as floats."""
    weight = layer.weight
    state = getattr(weight, "quant_state", None)
    if state is None:
        return weight
    dequantize = torch.ops.bitsandbytes.dequantize_4bit.default
    return dequantize(weight, state.absmax, state.blocksize, state.quant_type, state.shape, state.dtype)


class _AdaptedLinear(torch.autograd.Function):  # type: ignore[misc]
    """Computes `layer(x) + scale * up(down(x))`. A quantized matrix is expanded twice, instead of being kept."""

    @staticmethod
    def forward(ctx: Any, layer: Any, scale: float, down: Any, up: Any, x: Any) -> Any:
        rows = x.reshape(-1, x.shape[-1])
        down = down.to(x.dtype)
        up = up.to(x.dtype)
        narrow = torch.nn.functional.linear(rows, down)
        output = torch.nn.functional.linear(x, matrix_of(layer), layer.bias)
        output.view(len(rows), -1).addmm_(narrow, up.T, alpha=scale)
        ctx.save_for_backward(rows, narrow, down, up)
        ctx.layer = layer
        ctx.scale = scale
        return output

    @staticmethod
    def backward(ctx: Any, output_gradient: Any) -> Any:
        rows, narrow, down, up = ctx.saved_tensors
        gradient = output_gradient.reshape(len(rows), -1)
        narrow_gradient = (gradient @ up).mul_(ctx.scale)
        x_gradient = None
        if ctx.needs_input_grad[-1]:
            x_gradient = (gradient @ matrix_of(ctx.layer)).addmm_(narrow_gradient, down)
            x_gradient = x_gradient.view(*output_gradient.shape[:-1], -1)
        return None, None, narrow_gradient.T @ rows, (gradient.T @ narrow).mul_(ctx.scale), x_gradient
