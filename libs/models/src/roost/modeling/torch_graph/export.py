"""Export of a module with `torch.export`, and assembly of its graph.

The module is exported for two fixed batch sizes, and the results are compared. Unlike a symbolic
batch size, that also works for code that calls `len(x)` or `int(x.size(0))`.
"""

import copy
import inspect
import json
import traceback
import warnings
from typing import Any

import torch
from roost.chassis.user_errors import UsageError
from roost.modeling.torch_graph.batch_size import BATCH_SIZES, merge
from roost.modeling.torch_graph.builder import GraphBuilder, Node
from roost.modeling.torch_graph.converted import CLASS_LOSSES, ConvertedModel
from roost.modeling.torch_graph.lowering import Lowerer, describe_node, source_line
from torch import fx

MAX_GRAPH_BYTES = 768 * 1024
MAX_NODES = 8192
_IMAGE_RANK = 4
# Above the usual virtual batch sizes, and without a remainder of 1, which batch norm rejects.
_LARGE_BATCH = 520
_WITHOUT_GRADIENT = ("detach", "eq", "ne", "lt", "le")


def export_graph(
    module: torch.nn.Module, example: Any, loss: str, ignore_index: int
) -> ConvertedModel:
    """Convert a module; see `convert_module`."""
    sample = torch.tensor(example[:1]) if not torch.is_tensor(example) else example[:1].detach()
    if sample.numel() == 0:
        raise UsageError(
            f"the example must hold at least one sample, got shape {tuple(sample.shape)}"
        )
    is_tokens = not sample.is_floating_point()
    sample = sample.to("cpu", torch.int64 if is_tokens else torch.float32)
    module = _prepared_copy(module, sample)
    programs = [_export(module, _batch(sample, size)) for size in BATCH_SIZES]
    axes, output_shape = _output_layout(programs, loss)
    small, large = (_lower(program, module, axes, output_shape) for program in programs)
    nodes = merge(small, large)
    _check_large_batch(module, sample, programs[0])
    trained = _trained_tensors(nodes)
    if not trained:
        raise UsageError("the model's output depends on no trainable parameter")
    for node in nodes:
        if node["op"] == "tensor":
            node["trained"] = node["name"] in trained
    header = {"version": 1, "input": "token" if is_tokens else "float", "loss": loss}
    text = json.dumps(
        {**header, "ignore_index": ignore_index, "nodes": nodes}, separators=(",", ":")
    )
    _check_size(text, nodes)
    tensors = {name: x.detach().numpy().copy() for name, x in _stored_tensors(module).items()}
    running = {nodes[i]["name"] for n in nodes if n["op"] == "batch_norm" for i in n["in"][3:]}
    return ConvertedModel(
        graph=text,
        tensors=tensors,
        trained=tuple(name for name in tensors if name in trained),
        statistics=tuple(name for name in tensors if name in running),
        output_shape=output_shape,
        output_axes=axes,
        output_count=len(programs[0].graph_signature.user_outputs),
    )


def _batch(sample: torch.Tensor, size: int) -> torch.Tensor:
    return torch.cat([sample] * size)


def _failure(action: str, error: Exception, advice: str) -> UsageError:
    # The outermost frame is ours, so the search cannot reach the caller's code.
    line = source_line("".join(traceback.format_tb(error.__traceback__)))
    reason = f"{type(error).__name__}: {str(error).strip().partition(chr(10))[0]}"
    return UsageError(f"cannot {action}{f' at {line}' if line else ''}: {reason}; {advice}")


def copy_module(module: torch.nn.Module) -> torch.nn.Module:
    """Return a deep copy of a module."""
    # deepcopy rejects attributes that are results of a computation, such as weight_norm's weight.
    attributes = [x for layer in module.modules() for x in vars(layer).values()]
    computed = {id(x): x.detach() for x in attributes if torch.is_tensor(x) and not x.is_leaf}
    return copy.deepcopy(module, computed)


def _skip_mask_detection(layer: torch.nn.Module, args: Any, kwargs: Any) -> tuple[Any, Any]:
    """Make a transformer apply its mask without inspecting it, which torch.export cannot trace."""
    call = inspect.signature(layer.forward).bind(*args, **kwargs)
    call.apply_defaults()
    for hint in ("is_causal", "tgt_is_causal"):
        if call.arguments.get(hint, False) is None:
            call.arguments[hint] = False
    return call.args, call.kwargs


def _disable_caches(module: torch.nn.Module) -> None:
    """Keep Hugging Face models from returning their key-value cache, which is not a tensor."""
    for layer in module.modules():
        if getattr(getattr(layer, "config", None), "use_cache", False):
            layer.config.use_cache = False


def _prepared_copy(module: torch.nn.Module, sample: torch.Tensor) -> torch.nn.Module:
    """Return a copy in training mode, after checking that it accepts the example."""
    if any(map(torch.nn.parameter.is_lazy, module.parameters())):
        raise UsageError("the model has lazy layers; run it on one batch first to initialize them")
    for name, tensor in _stored_tensors(module).items():
        if tensor.dtype != torch.float32:
            raise UsageError(f"{name} must be float32, got {tensor.dtype}; call model.float()")
    try:
        module = copy_module(module).cpu()
        module.train()
        _disable_caches(module)
        with torch.no_grad(), torch.random.fork_rng([]), warnings.catch_warnings(action="ignore"):
            for size in BATCH_SIZES:
                copy_module(module)(_batch(sample, size))
    except Exception as error:
        advice = (
            f"forward must take one {sample.dtype} tensor of shape "
            f"{('N', *sample.shape[1:])}, as in the example, for any batch size N"
        )
        raise _failure("run the model", error, advice) from error
    for layer in module.modules():
        if isinstance(layer, (torch.nn.TransformerEncoder, torch.nn.TransformerDecoder)):
            layer.register_forward_pre_hook(_skip_mask_detection, with_kwargs=True)
    return module


def _export(module: torch.nn.Module, batch: torch.Tensor) -> Any:
    try:
        with warnings.catch_warnings(action="ignore"), torch.enable_grad():
            return torch.export.export(copy_module(module), (batch,), strict=False)
    except Exception as error:
        advice = "forward must not branch on tensor values or convert them to Python or NumPy"
        if "pytree" in str(error):
            advice = "forward must return only tensors; pass use_cache=False to a language model"
        raise _failure("export the model", error, advice) from error


def _check_large_batch(module: torch.nn.Module, sample: torch.Tensor, small: Any) -> None:
    """Reject a module that calls other operators for a large batch than in the program `small`."""
    try:
        # The export reads no values, so this memory is never touched.
        large = _export(module, sample.new_empty(_LARGE_BATCH, *sample.shape[1:]))
    except (UsageError, RuntimeError):
        return  # The module, or this machine's memory, limits the batch size.
    for before, node in zip(small.graph.nodes, large.graph.nodes, strict=False):
        if "call_function" in (before.op, node.op) and before.target != node.target:
            raise UsageError(
                f"cannot convert {describe_node(node)}: the model runs other operators for a batch "
                f"of {_LARGE_BATCH} than for a small one; use the batch size only in shapes"
            )


def _stored_tensors(module: torch.nn.Module) -> dict[str, torch.Tensor]:
    """Return the floating-point entries of the `state_dict`, tied ones under their first name."""
    first: dict[int, tuple[str, torch.Tensor]] = {}
    for name, tensor in module.state_dict(keep_vars=True).items():
        if torch.is_tensor(tensor) and tensor.is_floating_point():
            first.setdefault(id(tensor), (name, tensor))
    return dict(first.values())


def _output_node(program: Any) -> fx.Node:
    """Return the first tensor that the module returns."""
    outputs = program.graph.output_node().args[0]
    if not outputs or not isinstance(outputs[0], fx.Node):
        raise UsageError("the model must return a tensor, or a tuple that starts with one")
    return outputs[0]


def _output_layout(programs: list[Any], loss: str) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Return the permutation that puts the output's batch axis first, and one sample's shape."""
    small, large = (tuple(_output_node(program).meta["val"].shape) for program in programs)
    growing = [axis for axis, (a, b) in enumerate(zip(small, large, strict=False)) if a != b]
    if len(small) != len(large) or len(growing) != 1 or small[growing[0]] % BATCH_SIZES[0]:
        raise UsageError(
            "the model's output needs exactly one batch axis, but for batches of 2 and 3 its "
            f"shapes are {small} and {large}; return predictions, not the loss"
        )
    axes = [*growing, *(axis for axis in range(len(small)) if axis not in growing)]
    if loss in CLASS_LOSSES and len(axes) == _IMAGE_RANK:
        axes.append(axes.pop(1))  # Segmentation: (N, classes, H, W).
    rows = small[axes[0]] // BATCH_SIZES[0]  # Above 1 for outputs such as (N * T, classes).
    shape = (*[rows] * (rows > 1), *(small[axis] for axis in axes[1:]))
    if loss in CLASS_LOSSES and (not shape or shape[-1] == 1):
        raise UsageError(
            f"the loss {loss} needs a score for each class, but a sample's output has shape "
            f"{shape}; use bce or bce_with_logits for a single score"
        )
    return tuple(axes), shape


def _placeholders(program: Any, module: torch.nn.Module, builder: GraphBuilder) -> dict[str, Any]:
    """Add the input and the stored tensors, and return the program's inputs by name."""
    (name,) = program.graph_signature.user_inputs
    shape = list(next(n for n in program.graph.nodes if n.name == name).meta["val"].shape)
    values: dict[str, Any] = {name: builder.emit("input", [], shape, shape=shape)}
    stored = {
        id(tensor): builder.emit("tensor", [], tensor.shape, name=key, trained=tensor.requires_grad)
        for key, tensor in _stored_tensors(module).items()
        if tensor.numel() > 0
    }
    state = module.state_dict(keep_vars=True)
    for spec in program.graph_signature.input_specs:
        if spec.target is not None:
            tensor = state[spec.target] if spec.target in state else program.constants[spec.target]
            values[spec.arg.name] = stored.get(id(tensor)) or tensor.detach().clone()
    return values


def _lower(
    program: Any, module: torch.nn.Module, axes: tuple[int, ...], output_shape: tuple[int, ...]
) -> tuple[GraphBuilder, int]:
    builder = GraphBuilder()
    lowerer = Lowerer(builder, _placeholders(program, module, builder))
    (output,) = lowerer.run(program.graph, [_output_node(program)])
    output = builder.view(output, lambda t: t.permute(axes))
    return builder, builder.materialize(builder.reshape(output, -1, *output_shape))


def _trained_tensors(nodes: list[Node]) -> set[str]:
    """Return the trainable tensors that the loss's gradient reaches."""
    reached = {len(nodes) - 1}
    for index in range(len(nodes) - 1, 0, -1):
        if index in reached and nodes[index]["op"] not in _WITHOUT_GRADIENT:
            reached.update(nodes[index].get("in", []))
    return {nodes[index]["name"] for index in reached if nodes[index].get("trained")}


def _check_size(text: str, nodes: list[Node]) -> None:
    if len(nodes) > MAX_NODES:
        raise UsageError(
            f"the graph has {len(nodes)} nodes, above the limit of {MAX_NODES}; replace loops over "
            "time steps with nn.LSTM, nn.GRU or nn.RNN"
        )
    if len(text) > MAX_GRAPH_BYTES:
        raise UsageError(
            f"the graph has {len(text)} bytes, above the limit of {MAX_GRAPH_BYTES}; store large "
            "constants in the state_dict with register_buffer"
        )
