"""Listing and downloading a site's models on an enrolled device, without NumPy."""

from pathlib import Path

from roost.client.model_pull import pull_version
from roost.client.state.queries import model_index
from roost.client.version_selection import select_version
from roost.protocol.round.messages import ModelIndex, ModelVersion
from roost.site.device.device_connection import connect_as_device
from roost.site.device.local_proplets import LocalProplet


def list_models(proplet: LocalProplet, timeout_s: float = 30.0) -> ModelIndex:
    """Return the models and versions that a device may download, without their scores."""
    with connect_as_device(proplet, timeout_s) as connection:
        return model_index(connection) or ModelIndex()


def download_model(
    proplet: LocalProplet, name: str, version: int, target: Path, timeout_s: float = 30.0
) -> ModelVersion:
    """Save a version as `roost model pull` does. Raise `NotFound` if there is no such version."""
    with connect_as_device(proplet, timeout_s) as connection:
        found = select_version(model_index(connection), name, str(version))
        pull_version(connection, found, str(target), timeout_s, lambda _note: None)
    return found
