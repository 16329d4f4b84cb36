"""The FastAPI dependencies through which routes reach the dashboard's components."""

from typing import Annotated

from fastapi import Depends, Request
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.adapters.local_storage import LocalStorage
from roost.dashboard.adapters.token_auth import is_viewer


def _watch(request: Request) -> LiveReadModel:
    watch: LiveReadModel = request.app.state.watch
    return watch.for_viewers() if is_viewer(request) else watch


LiveModelDep = Annotated[LiveReadModel, Depends(_watch)]
"""The dependency that gives a route the `LiveReadModel`, redacted if the caller is a viewer."""


def _machine(request: Request) -> LocalStorage:
    machine: LocalStorage = request.app.state.machine
    return machine


LocalStorageDep = Annotated[LocalStorage, Depends(_machine)]
"""The dependency that gives a route the `LocalStorage`."""
