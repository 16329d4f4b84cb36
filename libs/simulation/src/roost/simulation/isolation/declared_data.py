"""The data folders that a script declares with `fl.data_folder`, found without running it."""

import ast
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import pairwise, product
from pathlib import PurePosixPath
from typing import Final

from roost.simulation.sources import Sources

_MAX_DEPTH: Final = 6
_MAX_VALUES: Final = 20


def declared_folders(sources: Sources, arguments: Sequence[str]) -> set[str]:
    """Return the paths that the code may pass to `fl.data_folder`, as far as they are literal.

    Variables and argparse options are followed. `Path(__file__).parent` counts as `.`.
    """
    paths = set[str]()
    for name, source in sources.files.items():
        if name.endswith((".py", sources.entry)) and b"data_folder" in source:
            with suppress(SyntaxError, ValueError):  # Running it reports the error.
                paths.update(_Module(ast.parse(source), arguments).data_folders())
    return paths


def _called_name(node: ast.Call) -> str:
    return ast.unparse(node.func).rpartition(".")[2]


class _Module:
    """The values that a module gives its variables and options."""

    def __init__(self, tree: ast.AST, arguments: Sequence[str]) -> None:
        self._calls = [node for node in ast.walk(tree) if isinstance(node, ast.Call)]
        self._variables: dict[str, list[ast.expr]] = {}
        for node in ast.walk(tree):
            if isinstance(node, ast.Assign):
                self._variables.setdefault(ast.unparse(node.targets[0]), []).append(node.value)
            elif isinstance(node, ast.AnnAssign) and node.value:
                self._variables.setdefault(ast.unparse(node.target), []).append(node.value)
        words = [word for argument in arguments for word in argument.split("=", 1)]
        self._options = {_attribute(flag): value for flag, value in pairwise(words)}

    def data_folders(self) -> Iterator[str]:
        for call in self._calls:
            if _called_name(call) == "data_folder":
                for argument in (*call.args, *(keyword.value for keyword in call.keywords)):
                    yield from self._evaluate(argument, _MAX_DEPTH)

    def _evaluate(self, node: ast.expr, depth: int) -> list[str]:
        """Return the paths that an expression may stand for."""
        parts: Sequence[ast.expr] = ()
        match node:
            case ast.Constant(value=str(text)):
                return [text]
            case ast.Name(id="__file__"):
                return ["script"]
            case ast.Attribute(attr="parent"):
                return list(map(_parent, self._evaluate(node.value, depth)))
            case ast.Call(args=[path]) if _called_name(node) == "dirname":
                return list(map(_parent, self._evaluate(path, depth)))
            case ast.Name() | ast.Attribute():
                values = self._assigned(node) if depth else []
                return [path for value in values for path in self._evaluate(value, depth - 1)]
            case ast.BinOp(op=ast.Div()):
                parts = node.left, node.right
            case ast.Call() if _called_name(node) in {"Path", "join", "str", "abspath"}:
                parts = node.args
            case ast.Call(func=ast.Attribute(attr="resolve" | "absolute" | "expanduser") as method):
                parts = [method.value]
        choices = [self._evaluate(part, depth)[:_MAX_VALUES] for part in parts]
        return [str(PurePosixPath(*choice)) for choice in product(*choices)] if parts else []

    def _assigned(self, node: ast.Name | ast.Attribute) -> list[ast.expr]:
        """Return a variable's values, or an option's value on the command line, or its default."""
        if isinstance(node, ast.Name):
            return self._variables.get(node.id, [])
        if node.attr in self._options:
            return [ast.Constant(self._options[node.attr])]
        return [
            keyword.value
            for call in self._calls
            if _called_name(call) == "add_argument"
            and node.attr in (_attribute(ast.unparse(flag).strip("'")) for flag in call.args)
            for keyword in call.keywords
            if keyword.arg == "default"
        ]


def _attribute(flag: str) -> str:
    """Return the attribute in which argparse stores an option, or "" for another word."""
    return flag.lstrip("-").replace("-", "_") if flag.startswith("-") else ""


def _parent(text: str) -> str:
    path = PurePosixPath(text)
    return str(path / ".." if path.name in {"", ".."} else path.parent)
