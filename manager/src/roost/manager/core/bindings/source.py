"""A binding file's TOML document, and its combination with the file that it derives from."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from hashlib import sha256
from typing import Self

from roost.chassis.toml import InvalidTomlError, Path, find_line, read_toml
from roost.manager.core.bindings.copy_upgrade import upgrade_copy
from roost.manager.core.bindings.documents import Table, relocate_lines
from roost.manager.core.bindings.extension import ExtensionError, extend
from roost.manager.core.bindings.model import BindingProblem, InvalidBindingsError


@dataclass(frozen=True, slots=True)
class BindingSource:
    """The content of a binding file.

    Attributes:
        file: The file's name.
        sha256: The digest of the file as written.
        document: Its tables, without `extends`.
        lines: The line numbers of the document's paths.
        extends: The name of the extended file; False if there is none, None if unspecified.
    """

    file: str
    sha256: str
    document: Table
    lines: dict[Path, int]
    extends: str | bool | None

    @classmethod
    def read(cls, file: str, content: bytes) -> Self:
        """Decode a file.

        Raises:
            InvalidBindingsError: If it is not TOML, or `extends` has the wrong type.
        """
        try:
            document, lines = read_toml(content)
        except InvalidTomlError as error:
            raise InvalidBindingsError([BindingProblem(file, error.line, error.text)]) from None
        extends = document.pop("extends", None)
        source = cls(file, sha256(content).hexdigest(), document, lines, extends)
        if not (extends is None or extends is False or (isinstance(extends, str) and extends)):
            raise source._error("'extends' must be a file name in quotes, or false")
        return source

    def extended(self, bases: Mapping[str, Table]) -> Self:
        """Apply this file's differences to the document in `bases` that it extends.

        Raises:
            InvalidBindingsError: If that document, or a part that this file refers to, is missing.
        """
        if self.extends not in bases:
            known = ", ".join(sorted(bases))
            raise self._error(f"cannot extend {self.extends!r:.80}; the complete files are {known}")
        try:
            return self._with(extend(bases[str(self.extends)], self.document))
        except ExtensionError as error:
            raise self._error(str(error), error.path) from None

    def upgraded(self, histories: Iterable[Sequence[Table]]) -> Self:
        """Merge a valid file with the current version of each built-in file that it copies."""
        if self.extends is not None:
            return self
        document = reduce(upgrade_copy, histories, self.document)
        return self if document is self.document else self._with(document)

    def _with(self, document: Table) -> Self:
        lines = relocate_lines(document, self.document, self.lines)
        return replace(self, document=document, lines=lines)

    def _error(self, text: str, path: Path = ("extends",)) -> InvalidBindingsError:
        return InvalidBindingsError([BindingProblem(self.file, find_line(self.lines, path), text)])
