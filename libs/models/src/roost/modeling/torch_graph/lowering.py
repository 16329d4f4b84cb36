"""Translation of an exported program into graph nodes, for the batch size of the export.

Whatever depends on neither the input nor the `state_dict` is computed here, and becomes a constant.
"""

import operator
import re
import sysconfig
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import torch
from roost.chassis.user_errors import UsageError
from roost.modeling.torch_graph.builder import GraphBuilder, UnsupportedError, Value
from roost.modeling.torch_graph.operators import LOWERINGS, Call
from roost.modeling.torch_graph.operators.registry import require
from torch import fx

_FRAME = re.compile(r'File "(.+)", line (\d+), in \S+(?:\n +(?!File ")(\S.*))?')
_LIBRARIES = (str(Path(torch.__file__).parent) + "/", sysconfig.get_path("stdlib") + "/contextlib")
_IGNORED = ("_assert_tensor_metadata", "_assert_scalar", "_assert_async")
# These read only the shape and type of their first argument.
_TEMPLATED = (
    "zeros_like",
    "ones_like",
    "full_like",
    "new_zeros",
    "new_ones",
    "new_full",
    "empty_like",
    "new_empty",
)
_DOCS = "the reference page 'Supported operators' lists what the training guest can run"


def source_line(trace: str) -> str | None:
    """Return the innermost frame of a stack trace that is outside PyTorch and this package."""
    for file, line, code in reversed(_FRAME.findall(trace)):
        if not file.startswith((*_LIBRARIES, str(Path(__file__).parent), "<")):
            return f"{file}:{line}" + (f" (`{code.strip()}`)" if code else "")
    return None


def describe_node(node: fx.Node) -> str:
    """Return a node's operator, with the source line or the layer that calls it."""
    schema = getattr(node.target, "_schema", None)
    name = schema.name.replace("::", ".") if schema else getattr(node.target, "__name__", node.name)
    if line := source_line(node.meta.get("stack_trace") or ""):
        return f"{name} at {line}"
    path, kind = [("", ""), *node.meta.get("nn_module_stack", {}).values()][-1]
    return f"{name} in layer {path!r} ({str(kind).rpartition('.')[2]})" if path else name


class Lowerer:
    """An interpreter that runs an exported program on symbolic values.

    Args:
        builder: Receives the nodes.
        placeholders: The value or constant of each of the program's inputs, by name.
    """

    def __init__(self, builder: GraphBuilder, placeholders: dict[str, Any]) -> None:
        self._builder = builder
        self._placeholders = placeholders
        self._results: dict[fx.Node, Any] = {}
        # The graph has no mutation, so a write must not be observed through another view. Each
        # node records whose memory it shares, and how many writes to that memory it has seen.
        self._owner: dict[fx.Node, fx.Node] = {}
        self._writes: Counter[fx.Node] = Counter()
        self._seen_writes: dict[fx.Node, int] = {}
        self._last_writer: dict[fx.Node, fx.Node] = {}

    def run(self, graph: fx.Graph, outputs: Sequence[fx.Node]) -> list[Any]:
        """Lower the nodes that `outputs` need, and return their values.

        Raises:
            UsageError: If one of those nodes is not supported.
        """
        needed = _needed_nodes(graph, outputs)
        try:
            for node in graph.nodes:
                if node in needed:
                    self._builder.origin = describe_node(node)
                    self._results[node] = self._lower(node)
                    self._track_memory(node)
            return [self._read(output) for output in outputs]
        except UnsupportedError as error:
            raise UsageError(f"cannot convert {self._builder.origin}: {error}; {_DOCS}") from None

    def _read(self, node: fx.Node) -> Any:
        owner = self._owner[node]
        if self._seen_writes[node] != self._writes[owner]:
            self._builder.origin = describe_node(self._last_writer[owner])
            raise UnsupportedError("it writes into part of a tensor; use torch.cat or torch.stack")
        return self._results[node]

    def _track_memory(self, node: fx.Node) -> None:
        owner = self._owner[node] = self._owner[node.all_input_nodes[0]] if _aliases(node) else node
        if _is_in_place(node) and not owner.name.endswith("num_batches_tracked"):
            is_state = owner.op == "placeholder" and self._is_stored(self._results[owner])
            require(not is_state, "it modifies a parameter or buffer")
            if isinstance(self._results[node], Value):
                self._writes[owner] += 1
                self._last_writer[owner] = node
        self._seen_writes[node] = self._writes[owner]

    def _is_stored(self, x: Any) -> bool:
        return not isinstance(x, Value) or self._builder.nodes[x.node]["op"] == "tensor"

    def _lower(self, node: fx.Node) -> Any:
        if node.op == "placeholder":
            return self._placeholders[node.name]
        if node.op == "get_attr":
            return getattr(node.graph.owning_module, str(node.target))
        args: Any = fx.node.map_arg(node.args, self._read)
        kwargs: Any = fx.node.map_arg(node.kwargs, self._read)
        target: Any = node.target
        if target is operator.getitem:
            require(args[0][args[1]] is not None, "the indices of extrema are not supported")
            return args[0][args[1]]
        if _is_block(node):
            return self._lower_block(args[1].graph, args[2:], keeps_gradient=args[0])
        require(hasattr(target, "_schema"), "this operator is not supported")
        name = _plain_name(node)
        if name in _TEMPLATED or (name in ("type_as", "expand_as") and not _has_value(args[0])):
            position = int(name not in _TEMPLATED)
            template = node.all_input_nodes[position].meta["val"]
            stand_in = torch.empty(tuple(template.shape), dtype=template.dtype)
            args = (*args[:position], stand_in, *args[position + 1 :])
        is_random = torch.Tag.nondeterministic_seeded in target.tags
        if not is_random and not _has_value([args, list(kwargs.values())]):
            return target(*args, **kwargs)
        require(name in LOWERINGS, "this operator is not supported")
        return LOWERINGS[name](self._builder, _call(node, args, kwargs))

    def _lower_block(self, graph: fx.Graph, inputs: Any, *, keeps_gradient: bool) -> list[Any]:
        """Lower the body of a `with torch.no_grad()` or `with torch.enable_grad()`."""
        names = [node.name for node in graph.find_nodes(op="placeholder")]
        body = Lowerer(self._builder, dict(zip(names, inputs, strict=True)))
        results = body.run(graph, graph.output_node().args[0])
        writes_input = any(owner.op == "placeholder" for owner in body._last_writer)
        require(not writes_input, "it modifies a tensor from outside its torch.no_grad block")
        if keeps_gradient:
            return results
        return [self._builder.elementwise("detach", x) if _has_value(x) else x for x in results]


def _has_value(x: Any) -> bool:
    return any(map(_has_value, x)) if isinstance(x, (list, tuple)) else isinstance(x, Value)


def _schema(node: fx.Node) -> Any:
    return getattr(node.target, "_schema", None)


def _is_block(node: fx.Node) -> bool:
    return node.target is torch.ops.higher_order.wrap_with_set_grad_enabled


def _is_in_place(node: fx.Node) -> bool:
    arguments = _schema(node).arguments if _schema(node) else []
    return bool(arguments and arguments[0].alias_info and arguments[0].alias_info.is_write)


def _aliases(node: fx.Node) -> bool:
    """Return whether the node's result may share the memory of its first argument."""
    if node.target is operator.getitem:
        return _aliases(node.all_input_nodes[0])
    returns = _schema(node).returns if _schema(node) else []
    return bool(returns and returns[0].alias_info and node.all_input_nodes)


def _plain_name(node: fx.Node) -> str:
    name: str = _schema(node).name.removeprefix("aten::").replace("roost::as_integers", "alias")
    return name if name.endswith("__") else name.removesuffix("_")


def _needed_nodes(graph: fx.Graph, outputs: Sequence[fx.Node]) -> set[fx.Node]:
    """Return the ancestors of `outputs` and of everything that may write in place."""
    needed = set(outputs)
    for node in reversed(graph.nodes):
        if _schema(node) and _plain_name(node) in _IGNORED:
            continue
        if node in needed or _is_in_place(node) or _is_block(node):
            needed.update([node, *node.all_input_nodes])
    return needed


def _call(node: fx.Node, args: Any, kwargs: Any) -> Call:
    parameters = _schema(node).arguments
    names = [parameter.name for parameter in parameters]
    given = dict(zip(names, args, strict=False)) | dict(kwargs)
    traced = dict(zip(names, node.args, strict=False)) | dict(node.kwargs)
    dtypes = {name: x.meta["val"].dtype for name, x in traced.items() if isinstance(x, fx.Node)}
    arguments = {p.name: given.get(p.name, p.default_value) for p in parameters}
    target: Any = node.target

    def replay(first: Any) -> Any:
        # An in-place view such as t_() must not change the layout that it is given.
        return target(first.detach(), *args[1:], **kwargs)

    return Call(_plain_name(node), arguments, dtypes, node.meta["val"], replay)
