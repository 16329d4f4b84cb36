"""Inspecting the imports, exports and producers of a Wasm module or component without compiling it.

This follows the "Binary Format" of the WebAssembly core specification 2.0 and of the component
model. Only the sections that a host needs are parsed, and their declared lengths are not trusted.
"""

import io
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final

from roost.images.errors import ImageRejectedError

WASI_MODULE: Final = "wasi_snapshot_preview1"
START: Final = "_start"
PAGE_BYTES: Final = 65_536
MODULE_HEADER: Final = b"\0asm\x01\0\0\0"
COMPONENT_HEADER: Final = b"\0asm\x0d\0\x01\0"
_RUN_INTERFACE: Final = r"wasi:cli/run@0\.2\.\d+"
_WASI_INTERFACE: Final = r"wasi:(cli|clocks|filesystem|http|io|random|sockets)/[a-z-]+@0\.2\.\d+"
_PYTHON_TYPES: Final = "componentize-py:init/types"
"""An interface without functions, which components from componentize-py 0.26 import."""
_HTTP_HANDLER: Final = r"(wasi:http/incoming-handler|fermyon:spin/inbound-http).*"
_UNSUPPORTED_FEATURES: Final = {"wasi-nn": "wasi:nn/", "WASI 0.3": r"wasi:[^@]*@0\.3\."}
_SORTS: Final = ("module", "func", "value", "type", "component", "instance")
_CORE_SORT, _VALUE_SORT, _TYPE_SORT = 0, 2, 3
_COMPONENT_IMPORT, _COMPONENT_EXPORT = 10, 11
_MAX_SECTION_BYTES: Final = 1_048_576
_KINDS: Final = ("func", "table", "memory", "global", "tag")
_CUSTOM, _IMPORT, _MEMORY, _EXPORT = 0, 2, 5, 7
_MAX_ITEMS: Final = 100_000


@dataclass(frozen=True, slots=True)
class Import:
    """An item that a guest imports from its host. In a component, ``module`` is empty."""

    module: str
    name: str
    kind: str

    def __str__(self) -> str:
        return f"{self.module}{'.' if self.module else ''}{self.name} ({self.kind})"


@dataclass(frozen=True, slots=True)
class Export:
    """An item that a module exports to its host."""

    name: str
    kind: str

    def __str__(self) -> str:
        return f"{self.name} ({self.kind})"


@dataclass(frozen=True, slots=True)
class Module:
    """The metadata of a Wasm module.

    Attributes:
        imports: The imports, in file order.
        exports: The exports, in file order.
        memory_pages: The initial size of its memory in 64 KiB pages, or None if it defines none.
        made_by: The names and versions of the tools that built it, if recorded.
    """

    imports: tuple[Import, ...] = ()
    exports: tuple[Export, ...] = ()
    memory_pages: int | None = None
    made_by: tuple[str, ...] = ()

    @property
    def wasi_command_error(self) -> str | None:
        """The reason why the module is not a WASI preview 1 command, or None if it is one."""
        if Export(START, "func") not in self.exports:
            return f"it exports no function {START}: build a command, or use --invoke"
        return self.unsupported_error

    @property
    def unsupported_error(self) -> str | None:
        """The reason why proplets can neither run the module nor call its functions, or None."""
        unsupported = [str(item) for item in self.imports if item.module != WASI_MODULE]
        if unsupported:
            return f"it imports functions that proplets do not have: {', '.join(unsupported[:5])}"
        if not any(item.kind == "func" for item in self.exports):
            return f"it exports no function {START}, and no other function"
        return None


@dataclass(frozen=True, slots=True)
class Component(Module):
    """The metadata of a Wasm component, without that of the modules inside it."""

    @property
    def uses_http(self) -> bool:
        """Whether the component imports ``wasi:http``, which needs the device owner's grant."""
        return any(item.name.startswith("wasi:http/") for item in self.imports)

    @property
    def wasi_command_error(self) -> str | None:
        """The reason why proplets cannot run the component as a WASI 0.2 command, or None."""
        if self.unsupported_error or self._exports(_RUN_INTERFACE):
            return self.unsupported_error
        names = ", ".join(item.name for item in self.exports)
        return f"it does not export wasi:cli/run@0.2: use --invoke with one of {names:.200}"

    @property
    def unsupported_error(self) -> str | None:
        """The reason why proplets can neither run the component nor call its functions, or None."""
        for name in [item.name for item in self.exports] + [item.name for item in self.imports]:
            for feature, pattern in _UNSUPPORTED_FEATURES.items():
                if re.match(pattern, name):
                    return f"it uses {feature} ({name:.100}), which is not supported"
        if self._exports(_HTTP_HANDLER) and not self._exports(_RUN_INTERFACE):
            return "it is an HTTP handler, which is not supported: serve it with an allowed program"
        if not self.exports:
            return "it does not export wasi:cli/run@0.2: build it for a world that exports it"
        unsupported = [
            item.name
            for item in self.imports
            if item.kind != "type"
            and item.name != _PYTHON_TYPES
            and not re.fullmatch(_WASI_INTERFACE, item.name)
        ]
        if not unsupported:
            return None
        problem = f"it imports what proplets do not provide: {', '.join(unsupported[:5]):.300}"
        return f"{problem}; only the WASI 0.2 interfaces of wasi:cli/command and HTTP are available"

    def _exports(self, pattern: str) -> bool:
        return any(re.fullmatch(pattern, item.name) for item in self.exports)


def is_component(file: Path) -> bool:
    """Return whether a file begins like a Wasm component."""
    with file.open("rb") as source:
        return source.read(len(COMPONENT_HEADER)) == COMPONENT_HEADER


def read_component(source: BinaryIO) -> Component:
    """Parse a component's metadata. Its code and data, which may be large, are never read.

    Raises:
        ImageRejectedError: If the component is corrupt.
    """
    imports, exports, made_by = list[Import](), list[Export](), list[str]()
    try:
        for kind, section in _component_sections(source):
            if kind == _COMPONENT_IMPORT:
                imports += _component_imports(section)
            elif kind == _COMPONENT_EXPORT:
                exports += _component_exports(section)
            elif section.text() == "producers":
                made_by = list(_producers(section))
    except (IndexError, ValueError) as error:
        raise ImageRejectedError(f"it is a corrupt Wasm component: {error}") from None
    return Component(tuple(imports), tuple(exports), None, tuple(made_by))


def _component_sections(source: BinaryIO) -> Iterator[tuple[int, "_Reader"]]:
    """Yield a component's import and export sections, and its small custom sections."""
    end, at, listed_bytes = source.seek(0, io.SEEK_END), len(COMPONENT_HEADER), 0
    for _ in range(_MAX_ITEMS):
        if at == end:
            return
        source.seek(at)
        head = _Reader(source.read(6))
        kind, size = head.byte(), head.number()
        start = source.seek(at + head.position)
        at = start + size
        if at > end:
            raise ValueError(f"{size} bytes at byte {start} are missing")
        if kind in (_COMPONENT_IMPORT, _COMPONENT_EXPORT):
            listed_bytes += size
            if listed_bytes > _MAX_SECTION_BYTES:
                raise ValueError(f"its imports and exports exceed {_MAX_SECTION_BYTES} bytes")
            yield kind, _Reader(source.read(size))
        elif kind == _CUSTOM and size <= PAGE_BYTES:
            yield kind, _Reader(source.read(size))
    raise ValueError(f"it has {_MAX_ITEMS} or more sections")


def _component_imports(section: "_Reader") -> Iterator[Import]:
    for _ in section.items():
        yield Import("", _extern_name(section), _extern_type(section))


def _component_exports(section: "_Reader") -> Iterator[Export]:
    for _ in section.items():
        name, sort = _extern_name(section), section.byte()
        if sort == _CORE_SORT:
            section.byte()
        section.number()
        if section.byte():
            _extern_type(section)
        yield Export(name, _SORTS[sort])


def _extern_name(section: "_Reader") -> str:
    if (form := section.byte()) > 1:
        raise ValueError(f"the name encoding {form} is not part of WASI 0.2")
    return section.text()


def _extern_type(section: "_Reader") -> str:
    """Skip the type of an import or export, and return its sort."""
    sort = section.byte()
    detail = section.byte() if sort in (_CORE_SORT, _VALUE_SORT, _TYPE_SORT) else 0
    if (sort, detail) != (_TYPE_SORT, 1):  # only a new resource type has no index
        section.number()
    return _SORTS[sort]


def read_module(body: bytes) -> Module:
    """Parse the metadata of a core module or a component.

    Raises:
        ImageRejectedError: If the body is neither, or is corrupt.
    """
    if body.startswith(COMPONENT_HEADER):
        return read_component(io.BytesIO(body))
    if not body.startswith(MODULE_HEADER):
        raise ImageRejectedError(f"it is not a Wasm module: it begins with {body[:8]!r}")
    reader, module = _Reader(body, len(MODULE_HEADER)), Module()
    try:
        while not reader.at_end:
            module = _with_section(module, reader.byte(), reader.part(reader.number()))
    except (IndexError, ValueError) as error:
        raise ImageRejectedError(f"it is a corrupt Wasm module: {error}") from None
    return module


def _with_section(module: Module, kind: int, section: "_Reader") -> Module:
    imports, exports, pages, made_by = (
        module.imports, module.exports, module.memory_pages, module.made_by,
    )  # fmt: skip
    if kind == _IMPORT:
        imports = tuple(_imports(section))
    elif kind == _EXPORT:
        exports = tuple(_exports(section))
    elif kind == _MEMORY:
        for _ in section.items():
            pages = section.limits()
    elif kind == _CUSTOM and section.text() == "producers":
        made_by = tuple(_producers(section))
    return Module(imports, exports, pages, made_by)


def _imports(section: "_Reader") -> Iterator[Import]:
    for _ in section.items():
        module, name, kind = section.text(), section.text(), section.byte()
        if kind == 0:
            section.number()
        elif kind == 1:
            section.byte()
            section.limits()
        elif kind == 2:  # noqa: PLR2004 - memory, as in the specification
            section.limits()
        else:
            section.byte()
            section.byte()
        yield Import(module, name, _KINDS[kind])


def _exports(section: "_Reader") -> Iterator[Export]:
    for _ in section.items():
        name, kind = section.text(), section.byte()
        section.number()
        yield Export(name, _KINDS[kind])


def _producers(section: "_Reader") -> Iterator[str]:
    for _ in section.items():
        field = section.text()
        for _ in section.items():
            name, version = section.text(), section.text()
            if field != "language":
                yield f"{name} {version}".strip()


class _Reader:
    """A cursor over module bytes. It raises IndexError or ValueError on truncated input."""

    def __init__(self, body: bytes, at: int = 0) -> None:
        self._body, self._at = body, at

    @property
    def at_end(self) -> bool:
        return self._at >= len(self._body)

    @property
    def position(self) -> int:
        return self._at

    def byte(self) -> int:
        value = self._body[self._at]
        self._at += 1
        return value

    def number(self) -> int:
        """Read an unsigned LEB128 of at most 32 bits."""
        value = 0
        for shift in range(0, 35, 7):
            byte = self.byte()
            value |= (byte & 0x7F) << shift
            if not byte & 0x80:
                return value
        raise ValueError(f"a number at byte {self._at} is too long")

    def part(self, size: int) -> "_Reader":
        data = self._body[self._at : self._at + size]
        if len(data) != size:
            raise ValueError(f"{size} bytes at byte {self._at} are missing")
        self._at += size
        return _Reader(data)

    def text(self) -> str:
        return self.part(self.number())._body.decode()  # noqa: SLF001 - of the same class

    def items(self) -> range:
        count = self.number()
        if count > _MAX_ITEMS:
            raise ValueError(f"it lists {count} items")
        return range(count)

    def limits(self) -> int:
        flags, minimum = self.byte(), self.number()
        if flags & 1:
            self.number()
        return minimum
