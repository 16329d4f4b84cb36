"""A folder of workload bindings layered over the built-in ones."""

from dataclasses import dataclass, replace
from pathlib import Path

from roost.manager.bindings import Bindings, InvalidBindingsError, LoadedFolder, load_folder
from roost.manager.core.bindings.validation import check as check_rules


@dataclass(frozen=True, slots=True)
class BindingLayers:
    """The user's and the built-in folder of workload binding files.

    Attributes:
        folder: The user's bindings. It may be missing if there are built-in ones.
        builtin: The bindings that the user's are added to; None if there are none.
    """

    folder: Path
    builtin: Path | None = None

    @property
    def paths(self) -> tuple[str, ...]:
        """The absolute paths of the folders, the user's first."""
        folders = filter(None, (self.folder, self.builtin))
        return tuple(dict.fromkeys(str(folder.absolute()) for folder in folders))

    def load(self) -> Bindings:
        """Read the user's and the built-in workload bindings, and return those in effect.

        Raises:
            InvalidBindingsError: If a folder has an invalid file.
        """
        return self.resolve()[0]

    def resolve(self) -> tuple[Bindings, list[str]]:
        """Merge user and built-in workload bindings; also return warnings about them.

        A user's file replaces the built-in file that it extends or is named after. A built-in file
        that cannot be combined with the user's files, such as with a renamed copy, is left out.

        Raises:
            InvalidBindingsError: If a folder has an invalid file.
        """
        if self.builtin is None or len(self.paths) == 1:
            own = load_folder(self.folder, {})
            return own.bindings, list(own.warnings)
        builtin = _load_builtin(self.builtin)
        if not self.folder.exists():
            return builtin.bindings, list(builtin.warnings)
        own = load_folder(self.folder, builtin.documents)
        files, warnings = list(own.bindings.files), [*own.warnings, *builtin.warnings]
        for binding in builtin.bindings.files:
            if binding.file in own.replaced:
                continue
            try:
                check_rules([binding, *files])
            except InvalidBindingsError as error:
                warnings.append(f"the built-in {binding.file} is not loaded: {error.problems[0]}")
            else:
                files.append(binding)
        return Bindings(tuple(sorted(files, key=lambda binding: binding.file))), warnings


def _load_builtin(folder: Path) -> LoadedFolder:
    """Read the built-in workload binding files, reporting errors with each file's full path."""
    try:
        return load_folder(folder, {})
    except InvalidBindingsError as error:
        problems = (replace(problem, file=str(folder / problem.file)) for problem in error.problems)
        raise InvalidBindingsError(problems) from error
