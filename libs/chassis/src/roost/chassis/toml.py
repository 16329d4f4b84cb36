"""Parsing of hand-written TOML files, with line numbers for error messages.

``tomllib`` reports lines only for syntax errors. ``index_lines`` scans a document that ``tomllib``
has already accepted, so it only has to locate headers, keys and multi-line values, not validate
them.
"""

import codecs
import re
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Final

Path = tuple[str | int, ...]

_MAX_DEPTH: Final = 200
_TOO_DEEP: Final = "nested too deeply"
_STRING: Final = (
    r'"""(?:[^\\]|\\.)*?"{3,5}'
    r"|'''.*?'{3,5}"
    r'|"(?:[^"\\\n]|\\.)*"'
    r"|'[^'\n]*'"
)
_SKIP: Final = re.compile(r"(?:[ \t\r\n]|#[^\n]*)*")
_KEY: Final = re.compile(rf"(?:{_STRING})|[A-Za-z0-9_-]+", re.DOTALL)
_DOT: Final = re.compile(r"[ \t]*\.[ \t]*")
_VALUE: Final = re.compile(rf"(?P<string>{_STRING})|#[^\n]*|(?P<open>[\[{{])|(?P<close>[\]}}])"
                           r"|(?P<end>\n)|[^\n]", re.DOTALL)  # fmt: skip


class InvalidTomlError(ValueError):
    """A file is not valid TOML.

    Attributes:
        line: The line number, starting at 1.
        text: A description of the error.
    """

    def __init__(self, line: int, text: str) -> None:
        super().__init__(f"line {line}: {text}")
        self.line = line
        self.text = text


def read_toml(content: bytes) -> tuple[dict[str, Any], dict[Path, int]]:
    """Parse a TOML file, and return its content and the line numbers of its tables and keys.

    Raises:
        InvalidTomlError: If the content is not UTF-8, not valid TOML, or nested too deeply.
    """
    try:
        text = content.decode("utf-8-sig")
        return parse_toml(text), index_lines(text)
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        raise InvalidTomlError(line, "not UTF-8: save the file with that encoding") from None


def parse_toml(text: str) -> dict[str, Any]:
    """Parse a TOML document. Use this instead of ``tomllib``, which has more ways to fail.

    Raises:
        InvalidTomlError: If the text is not valid TOML, or is nested too deeply.
    """
    try:
        document = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise _syntax_problem(text, str(error)) from None
    except RecursionError:
        raise InvalidTomlError(1, _TOO_DEEP) from None
    except ValueError:  # Python limits the digits of an integer.
        raise InvalidTomlError(1, "not TOML: a number is too long") from None
    level: list[Any] = [document]  # Dotted keys nest without recursion, but readers recurse.
    for _ in range(_MAX_DEPTH):
        containers = (item for item in level if isinstance(item, dict | list))
        level = [
            v for item in containers for v in (item.values() if isinstance(item, dict) else item)
        ]
    if level:
        raise InvalidTomlError(1, _TOO_DEEP)
    return document


def _syntax_problem(text: str, message: str) -> InvalidTomlError:
    """Extract the line from tomllib's message: ``… (at line 3, column 7)`` or ``(at end of …)``.

    For a missing quote, tomllib points at what follows, which may be the end of the file.
    """
    description, _, location = message.rpartition(" (at ")
    number = location.removeprefix("line ").split(",")[0]
    lines = text.split("\n")
    quotes = [lineno for lineno, line in enumerate(lines, 1) if _has_open_quote(line)]
    lineno = int(number) if number.isdigit() else next(iter(quotes), len(lines))
    hint = " (a quote is probably missing on that line)" if lineno in quotes else ""
    return InvalidTomlError(lineno, f"not TOML: {description or location}{hint}")


def _has_open_quote(line: str) -> bool:
    rest = re.sub(_STRING, "", line).partition("#")[0]
    return '"' in rest or "'" in rest


@dataclass
class _Scan:
    lines: dict[Path, int] = field(default_factory=dict)
    counts: dict[Path, int] = field(default_factory=dict)


def index_lines(text: str) -> dict[Path, int]:
    """Return the line, counted from 1, of each table, element of an array of tables, and key.

    Args:
        text: A TOML document without syntax errors.

    Returns:
        Lines by path; ``("launch", 0, "task")`` is the table ``task`` of the first ``[[launch]]``.
    """
    scan = _Scan()
    table: Path = ()
    for position, start in _statements(text):
        line = text.count("\n", 0, start) + 1
        header = text.startswith("[", start)
        names, _ = _names(text, position)
        if header:
            table = _resolve(scan, names, array=text.startswith("[[", start))
            scan.lines.setdefault(table, line)
            if isinstance(table[-1], int):
                scan.lines.setdefault(table[:-1], line)
        else:
            for length in range(1, len(names) + 1):
                scan.lines.setdefault((*table, *names[:length]), line)
    return scan.lines


def find_line(lines: dict[Path, int], path: Path) -> int:
    """Return the line number of a TOML key path, else of its nearest known ancestor, else 1."""
    while path:
        if path in lines:
            return lines[path]
        path = path[:-1]
    return 1


def remove_table(content: bytes, path: tuple[str, ...]) -> bytes:
    """Return a valid TOML file without a table, as it was before the table was added.

    This removes the table's headers and keys, its comments, and the blank lines before it. A table
    inside an inline table stays.
    """
    text = content.decode("utf-8-sig")
    lines = text.split("\n")
    lines = [*(line + "\n" for line in lines[:-1]), lines[-1]]
    removed, table, previous_end = set[int](), tuple[str, ...](), 0
    for position, start in _statements(text):
        names, after_key = _names(text, position)
        first = text.count("\n", 0, start)
        end = text.count("\n", 0, _end_of_value(text, after_key) - 1) + 1
        is_header, was_inside = text.startswith("[", start), table[: len(path)] == path
        if is_header:
            table = names
            while first > previous_end and lines[first - 1].strip():  # the header's comment
                first -= 1
            while first > previous_end and not lines[first - 1].strip():
                first -= 1
        if was_inside:
            removed.update(range(previous_end, first))
        if (names if is_header else (*table, *names))[: len(path)] == path:
            removed.update(range(first, end))
        previous_end = end
    if table[: len(path)] == path:
        removed.update(range(previous_end, len(lines)))
    rest = "".join(line for index, line in enumerate(lines) if index not in removed)
    rest = rest.lstrip("\r\n") if 0 in removed else rest
    return codecs.BOM_UTF8 * content.startswith(codecs.BOM_UTF8) + rest.encode()


def _statements(text: str) -> Iterator[tuple[int, int]]:
    """Yield (first key offset, start offset) for each TOML table header or key assignment."""
    position = _skip(text, 0)
    while position < len(text):
        start = position
        while text[position] in "[ \t":
            position += 1
        yield position, start
        _, position = _names(text, position)
        position = _skip(text, _end_of_value(text, position))


def _skip(text: str, position: int) -> int:
    match = _SKIP.match(text, position)
    assert match is not None  # The pattern also matches the empty string.
    return match.end()


def _names(text: str, position: int) -> tuple[tuple[str, ...], int]:
    """Parse a dotted key, and return its names and end offset."""
    names: list[str] = []
    while True:
        match = _KEY.match(text, position)
        assert match is not None  # tomllib saw a key here
        names.append(match[0].strip("\"'"))
        dot = _DOT.match(text, match.end())
        if dot is None:
            return tuple(names), match.end()
        position = dot.end()


def _end_of_value(text: str, position: int) -> int:
    """Return the statement's end offset: the first line end outside strings and brackets."""
    depth = 0
    for token in _VALUE.finditer(text, position):
        if token["open"]:
            depth += 1
        elif token["close"]:
            depth = max(0, depth - 1)  # a header's own brackets close without opening
        elif token["end"] and depth == 0:
            return token.end()
    return len(text)


def _resolve(scan: _Scan, names: tuple[str, ...], *, array: bool) -> Path:
    """Convert a TOML table header to a key path, adding the index into each array of tables."""
    path: Path = ()
    for name in names[:-1]:
        path = (*path, name)
        if path in scan.counts:
            path = (*path, scan.counts[path])
    path = (*path, names[-1])
    if array:
        scan.counts[path] = scan.counts.get(path, -1) + 1
        path = (*path, scan.counts[path])
    return path
