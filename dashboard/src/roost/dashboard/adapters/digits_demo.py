"""The route that sets up and starts an experiment on the demo's handwritten digits."""

from collections.abc import Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Final

from fastapi import APIRouter, HTTPException, Response
from pydantic import BaseModel, Field
from roost.client import demo
from roost.client.ids import generate_id
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.queries import model_index
from roost.client.state.read_model import EntityKind
from roost.dashboard.adapters.dataset_routes import select_simulated_devices
from roost.dashboard.adapters.entity_responses import WaitSeconds, created_response
from roost.dashboard.adapters.error_mapping import (
    RESPONSE_TIMEOUT_S,
    limit_concurrency_and_map_errors,
)
from roost.dashboard.adapters.local_storage import LocalStorage
from roost.dashboard.adapters.route_dependencies import LiveModelDep, LocalStorageDep
from roost.dashboard.core.response_models import ExperimentItem
from roost.protocol.round.messages import DEFAULT_MODEL_NAME
from roost.wire.ids import Id

_FALLBACK_NAME: Final = "digits"
"""The fallback name for the dataset and the model if the demo's names are taken."""
_MAX_DEVICES: Final = 20
"""With more devices than this, each would get too few samples."""
_HOLDOUT_FRACTION: Final = 0.1

router = APIRouter(tags=["Data"])


class DigitsOptions(BaseModel):
    """The devices and the number of rounds for the digits experiment."""

    proplets: list[Id] = Field(
        default=[],
        max_length=_MAX_DEVICES,
        description="default: the devices simulated on this machine",
    )
    experiment_id: Id | None = Field(default=None, description="generated if null")
    rounds: int = Field(default=demo.ROUNDS, ge=1, le=1000, strict=True)


@router.post(
    "/samples/digits",
    status_code=201,
    response_model=ExperimentItem,
    summary="Train on handwritten digits",
)
def _digits(
    watch: LiveModelDep,
    machine: LocalStorageDep,
    sample: DigitsOptions | None = None,
    wait: WaitSeconds = 0,
) -> Response:
    """Partition the demo's digits among the simulated devices, create a model and start training.

    The dataset and model have the demo's names, `train` and `global_model`, or `digits` if that
    would overwrite something. Those left by an earlier run are reused.
    """
    sample = sample or DigitsOptions()
    devices = select_simulated_devices(machine, sample.proplets, "roost data digits")[:_MAX_DEVICES]
    roost = watch.sharing.roost()
    with limit_concurrency_and_map_errors():
        with machine.dataset_lock, roost.wire() as connection:
            data, model = _ensure_dataset(machine, devices), _ensure_model(connection)
        request = {
            "experiment_id": sample.experiment_id or generate_id("digits"),
            "model_uri": model,
            "participants": devices,
            "rounds": sample.rounds,
            "hyperparams": {**demo.HYPERPARAMS, "dataset": data, "holdout": _HOLDOUT_FRACTION},
        }
        name = roost.experiments.submit(request).experiment_id
    return created_response(watch, EntityKind.EXPERIMENT, name, wait)


def _ensure_dataset(machine: LocalStorage, devices: Sequence[str]) -> str:
    """Partition the digits unless every device has them, and return the dataset's name."""
    from roost.client.digits import demo_partitions, folders_hold_only_digits, write_xy  # noqa: PLC0415 - loads NumPy

    def write(folders: list[Path]) -> None:
        for folder, part in zip(folders, demo_partitions(len(folders), demo.SEED)[0], strict=True):
            write_xy(folder, part)

    for name in (demo.MOUNT, _FALLBACK_NAME):
        holders = machine.devices_with_dataset(name, devices)
        if folders_hold_only_digits([machine.devices[device] / name for device in holders]):
            if len(holders) < len(devices):
                machine.write_dataset(name, devices, write)
            return name
    raise HTTPException(
        HTTPStatus.CONFLICT,
        f"these devices already have other datasets named {demo.MOUNT!r} and {_FALLBACK_NAME!r}, "
        "which will not be overwritten; choose other devices",
    )


def _ensure_model(connection: BrokerConnection) -> str:
    """Publish the demo's model unless it exists, and return its name."""
    from roost.client.models import create_model, publish_initial_version  # noqa: PLC0415 - NumPy
    from roost.client.version_selection import model_versions  # noqa: PLC0415 - NumPy
    from roost.protocol.round.formats.model import digest  # noqa: PLC0415

    model, index = create_model("mlp", demo.LAYERS, demo.SEED), model_index(connection)
    for name in (DEFAULT_MODEL_NAME, _FALLBACK_NAME):
        versions = () if index is None else model_versions(index, name)
        if not versions:
            publish_initial_version(connection, name, model, RESPONSE_TIMEOUT_S)
        if not versions or versions[0].digest == digest(model.tensors):
            return name
    raise HTTPException(
        HTTPStatus.CONFLICT,
        f"other models named {DEFAULT_MODEL_NAME} and {_FALLBACK_NAME} already exist; run `roost "
        "demo` in a separate directory",
    )
