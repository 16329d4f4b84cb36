"""An import hook that keeps a package's renamed modules and names working.

An alias is the same object as its target, so `except`, `isinstance` and old pickles still work.
Modules are still imported on demand.
"""

import sys
from collections.abc import Mapping, Sequence
from importlib import import_module
from importlib.abc import Loader
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any


class Aliases:
    """The old names of one package.

    Args:
        package: The package's full name.
        modules: The current name of each renamed module, by its old name. Both are relative to
            the package, except for a name that starts with `roost.`.
        names: For each current module, the current name of each renamed definition, by its old
            name. A method's key is `Class.old_name`, with the class's current name.
    """

    def __init__(
        self, package: str, modules: Mapping[str, str], names: Mapping[str, Mapping[str, str]]
    ) -> None:
        self._package = package
        self._modules = {self._qualify(old): self._qualify(new) for old, new in modules.items()}
        self._old_modules: dict[str, list[str]] = {}
        for old, new in self._modules.items():
            self._old_modules.setdefault(new, []).append(old)
        self._names = {self._qualify(name): table for name, table in names.items()}
        self._old_names: dict[str, list[tuple[str, str]]] = {}
        """The defining module and the old name of each renamed definition, by its current name."""
        for origin, table in self._names.items():
            for old, new in table.items():
                if "." not in old:
                    self._old_names.setdefault(new, []).append((origin, old))

    def _qualify(self, name: str) -> str:
        return name if name.startswith("roost.") else f"{self._package}.{name}".rstrip(".")

    def install(self) -> None:
        """Add the aliases to the modules imported so far, and to the others as they load."""
        sys.meta_path.insert(0, self)
        for name, module in list(sys.modules.items()):
            if self._covers(name):
                self.add_to(module)

    def _covers(self, name: str) -> bool:
        return f"{name}.".startswith(f"{self._package}.") or name in self._old_modules

    def find_spec(
        self, fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Find a module of the package by its old or current name."""
        if fullname in self._modules:
            return ModuleSpec(fullname, _RedirectingLoader(self._modules[fullname]))
        if not self._covers(fullname):
            return None
        # Ask the remaining finders, so that other import hooks still see the package.
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            find_spec = getattr(finder, "find_spec", None)  # Legacy finders lack it.
            spec: ModuleSpec | None = find_spec(fullname, path, target) if find_spec else None
            if spec is not None:
                if spec.loader is not None:
                    spec.loader = _AliasingLoader(spec.loader, self)
                return spec
        return None

    def add_to(self, module: ModuleType) -> None:
        """Register a module under its old name, and alias the names that it defines or imports."""
        for old in self._old_modules.get(module.__name__, ()):
            sys.modules[old] = module
            parent, _, attribute = old.rpartition(".")
            if parent in sys.modules:  # A moved package is registered after its own imports.
                vars(sys.modules[parent]).setdefault(attribute, module)
        members = vars(module)
        for old, new in self._names.get(module.__name__, {}).items():
            class_name, _, method = old.rpartition(".")
            if class_name:
                setattr(members[class_name], method, vars(members[class_name])[new])
        for new in [name for name in members if name in self._old_names]:
            for origin, old in self._old_names[new]:
                if members[new] is getattr(sys.modules.get(origin), new, None):
                    members.setdefault(old, members[new])
                    if new in members.get("__all__", ()):
                        members["__all__"].append(old)


class _RedirectingLoader(Loader):
    """A loader that imports a module's current name in place of its old one."""

    def __init__(self, target: str) -> None:
        self._target = target

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = import_module(self._target)


class _AliasingLoader(Loader):
    """A module's own loader, extended to add the aliases after the module has run."""

    def __init__(self, loader: Loader, aliases: Aliases) -> None:
        self._loader = loader
        self._aliases = aliases

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        self._loader.exec_module(module)
        self._aliases.add_to(module)
