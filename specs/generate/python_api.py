"""The Python API reference, rendered from signatures and docstrings as plain Markdown.

A page lists its names in a comment, one ``::: dotted.name`` per line. An indented
``members: [a, b]`` below a class selects its members.
"""

import ast
import dataclasses
import inspect
import pkgutil
import re
import textwrap
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

_REFERENCE: Final = Path(__file__).parents[2] / "docs/reference"
_ENTRY: Final = re.compile(r"^::: (\S+)\n(?: +members: \[(.*)\]\n)?", re.MULTILINE)
_SECTION: Final = re.compile(
    r"^(Args|Attributes|Raises|Returns|Yields|Examples?):\n((?: +.*\n|\n(?= ))+)", re.MULTILINE
)
_LITERAL_BLOCK: Final = re.compile(r":(:?)\n\n((?: {4}.*\n|\n(?= {4}))+)")
_LINE_WIDTH: Final = 100


def api_reference(page: str) -> str:
    """Return the reference of the names that a page of docs/reference lists."""
    entries = _ENTRY.findall((_REFERENCE / page).read_text(encoding="utf-8"))
    return "\n\n".join(
        block for path, members in entries for block in _entry(path, re.findall(r"\w+", members))
    )


def _entry(path: str, members: list[str]) -> Iterator[str]:
    value = pkgutil.resolve_name(path)
    if not inspect.ismodule(value):
        yield from _definition("##", path.rpartition(".")[2], value, members)
        return
    yield f"## `{path}`"
    yield _docstring(value)
    for name, member in vars(value).items():
        is_defined_here = getattr(member, "__module__", None) == value.__name__
        if is_defined_here and name == getattr(member, "__name__", "") and name[0] != "_":
            yield from _definition("###", name, member, [])


def _definition(level: str, name: str, value: Any, members: list[str]) -> Iterator[str]:
    yield f"{level} `{name}`"
    if not inspect.isclass(value):
        yield _code(_signature(name.rpartition(".")[2], value))
        yield _docstring(value)
        return
    bases = [base for base in value.__mro__ if base.__module__.startswith("roost.")]
    if not members:
        parents = ", ".join(base.__name__ for base in value.__bases__ if base is not object)
        fields = [f"    {field}" for base in reversed(bases) for field in _fields(base)]
        yield _code("\n".join([f"class {name}" + f"({parents})" * bool(parents), *fields]))
        yield _docstring(value)
    # An exception's inherited members are described once, with its base class.
    owners = [value] if issubclass(value, BaseException) else bases
    for member in members or dict.fromkeys(key for base in owners for key in vars(base)):
        if members and not hasattr(value, member):  # An instance attribute.
            yield f"{level}# `{name}.{member}`"
            yield re.findall(rf"(?m)^\* `{member}`: (.*)", _docstring(value))[0]
            continue
        attribute = inspect.getattr_static(value, member)
        function = getattr(attribute, "fget", None) or getattr(attribute, "func", attribute)
        function = getattr(function, "__func__", function)
        if inspect.isfunction(function) and (member[0] != "_" or member == "__call__"):
            yield from _definition(f"{level}#", f"{name}.{member}", function, [])


def _parse(value: Callable[..., Any]) -> ast.stmt:
    # Indenting the source, unlike dedenting it, also works if a string has shorter indentation.
    source = inspect.getsource(value)
    if not source[0].isspace():
        return ast.parse(source).body[0]
    (block,) = ast.parse(f"if True:\n{source}").body
    assert isinstance(block, ast.If)
    return block.body[0]


def _fields(cls: type) -> list[str]:
    """Return the declarations of the public fields that a class adds."""
    try:
        node = _parse(cls)
    except OSError:  # `roost.client.errors` claims three classes that another file defines.
        hints = inspect.get_annotations(cls).items()
        return [f"{name}: {inspect.formatannotation(hint)}" for name, hint in hints]
    assert isinstance(node, ast.ClassDef)
    has_defaults = dataclasses.is_dataclass(cls)
    return [
        f"{name}: {_type(field.annotation)}"
        + (f" = {ast.unparse(field.value)}" if has_defaults and field.value else "")
        for field in node.body
        if isinstance(field, ast.AnnAssign) and (name := ast.unparse(field.target))[0] != "_"
    ]


def _type(annotation: ast.expr) -> str:
    """Return an annotation's source, without the quotes of a forward reference."""
    return ast.unparse(annotation).strip("'")


def _signature(name: str, function: Callable[..., Any]) -> str:
    node = _parse(function)
    assert isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    returns = _type(node.returns) if node.returns else "None"
    if any("property" in ast.unparse(decorator) for decorator in node.decorator_list):
        return f"{name}: {returns}"
    parameters = re.sub(r"^(self|cls)\b(, /)?(, )?", "", ast.unparse(node.args))
    parameters = parameters.replace("=", " = ")
    if len(line := f"{name}({parameters}) -> {returns}") <= _LINE_WIDTH:
        return line
    # A line may break only before a parameter's name.
    words = re.sub(r", (?=\*|\w+:)", ",\n", parameters).replace(" ", "\0").split("\n")
    lines = textwrap.wrap(
        " ".join(words), _LINE_WIDTH - 4, break_long_words=False, break_on_hyphens=False
    )
    body = textwrap.indent("\n".join(lines).replace("\0", " "), "    ")
    return f"{name}(\n{body}\n) -> {returns}"


def _docstring(value: Any) -> str:
    """Convert a Google-style docstring to Markdown."""
    text = _SECTION.sub(_section, f"{inspect.getdoc(value) or ''}\n")
    text = _LITERAL_BLOCK.sub(lambda match: f":\n\n{_code(match[2])}\n", text)
    return re.sub(r"(?<!`)``(?!`)", "`", text).strip()


def _section(match: re.Match[str]) -> str:
    title, body = match[1], textwrap.dedent(match[2])
    if title.startswith("Example"):
        return f"{_code(body)}\n"
    if title in ("Returns", "Yields"):
        return f"**{title}:** {body}"
    items = re.sub(r"(?m)^(\S[^:\n]*):", r"* `\1`:", body)
    return f"**{title.replace('Args', 'Parameters')}**\n\n{items}"


def _code(source: str) -> str:
    return f"```python\n{textwrap.dedent(source).strip()}\n```"
