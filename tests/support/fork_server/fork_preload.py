"""The imports and caches that all forks inherit from the fork server."""

import dataclasses
import pkgutil
import sys
from collections.abc import Iterator
from contextlib import suppress
from importlib import import_module

import pydantic
import roost
from roost.chassis.objects.index import KINDS
from roost.chassis.storage import changed_fields
from roost.chassis.storage.serialization import Serializer
from roost.dashboard.adapters import app as dashboard_app
from roost.manager.binding_history import read_binding_history

#: Modules that import one of these are not preloaded: the libraries are slow or not fork-safe.
_NOT_PRELOADED = {"jax", "mlflow", "ray", "torch", "transformers", "wasmtime"}
#: Packages that many commands and services import only when they need them.
_LAZY_IMPORTS = (
    "cryptography.hazmat.primitives.asymmetric.ec", "encodings.idna", "uvicorn.lifespan.on",
    "uvicorn.protocols.http.auto", "uvicorn.protocols.websockets.auto",
)  # fmt: skip
_CORES = (
    "roost.coordinator.core.handle:CoordinatorCore", "roost.ios_bridge.core.handle:BridgeCore",
    "roost.manager.core.handle:ManagerCore", "roost.model_server.core.handle:ModelServerCore",
    "roost.proplet.core.handle:PropletCore", "roost.sum_server.core.handle:SumServerCore",
)  # fmt: skip


class _Skipped(BaseException):
    """The end of an import that is not preloaded. No `except ImportError` can mistake it."""


class _ImportGuard:
    """An import hook that keeps the libraries of `_NOT_PRELOADED` out of the server."""

    def find_spec(self, name: str, *_location: object) -> None:
        if name in _NOT_PRELOADED:
            raise _Skipped


def _import_tree(package: str, path: list[str]) -> None:
    for module in pkgutil.iter_modules(path, f"{package}."):
        # Training scripts change the process on import, and examples are programs.
        if module.name not in ("roost.train", "roost.cli.examples"):
            with suppress(_Skipped, ImportError):  # An optional dependency may be missing.
                _import_tree(module.name, getattr(import_module(module.name), "__path__", []))


def _subclasses(parent: type) -> Iterator[type]:
    for child in parent.__subclasses__():
        yield child
        yield from _subclasses(child)


def _build_validators() -> None:
    """Build the validators of messages and of stored states, which Roost builds on first use."""
    for model in _subclasses(pydantic.BaseModel):
        if model.__module__.startswith("roost."):
            model.model_rebuild(raise_errors=False)
    for core in map(pkgutil.resolve_name, _CORES):
        kinds = getattr(core, "kinds", None) or core.__dataclass_fields__["kinds"].default_factory()
        Serializer({**kinds, **KINDS}, core.effects)
        for state in filter(changed_fields._find_fields, kinds.values()):
            for index in range(len(dataclasses.fields(state))):
                changed_fields._field_adapter(state, index)


def preload() -> None:
    """Import Roost and fill its caches, so that no fork repeats the work."""
    sys.meta_path.insert(0, guard := _ImportGuard())
    _import_tree("roost", roost.__path__)
    for name in _LAZY_IMPORTS:
        with suppress(ImportError):
            import_module(name)
    sys.meta_path.remove(guard)
    _build_validators()
    read_binding_history()
    dashboard_app._paths()  # the OpenAPI document, which validates every request
    for name in [name for name in sys.modules if name.endswith(".__main__")]:
        del sys.modules[name]  # It runs again, as the main program.
