"""Small stand-ins for the adapters of coordinator and model server that touch files.

Their data is stored on the process's disk and outlives it. The forms of messages, updates and
models are read and written by the real protocol code.
"""

import hashlib
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
from roost.chassis.files import PendingSyncs
from roost.coordinator.adapters.aggregation import AggregationResult
from roost.coordinator.adapters.model_cache import ModelDescription
from roost.coordinator.adapters.page_cache import ColdFiles
from roost.coordinator.adapters.update_spool import (
    ReceivedUpdate,
    _summarize_total,
    summarize_update,
)
from roost.coordinator.core.aggregation.weighted_average import weighted_mean
from roost.coordinator.core.round.participants import StaleUpdateOrigin
from roost.coordinator.core.round.secure_aggregation import SecureSum
from roost.model_server.adapters.model_files import FileDamagedError
from roost.model_server.core.events import ModelSubmitted
from roost.model_server.core.states import Version
from roost.protocol.round.formats.model import (
    Model,
    digest,
    encode_model,
    encode_safetensors,
    is_json,
    parse_model,
    parse_safetensors,
)
from roost.protocol.round.formats.model_label import (
    ModelLabel,
    read_label,
    with_label,
    without_label,
)
from roost.protocol.round.formats.secure_aggregation_total import deltas_header, total_to_deltas
from roost.protocol.round.formats.tensorfile import DIFFERENCES, SafetensorsLayout, read_layout
from roost.protocol.round.formats.update import parse_update
from roost.protocol.round.refusals import WRONG_DIGEST
from roost.wire.refusal import RejectedError

from .disk import MemoryPath

Tensors = Mapping[str, Any]

# -- coordinator ---------------------------------------------------------------------------------


class MemorySpool:
    """``roost.coordinator.adapters.update_spool.UpdateSpool`` on a disk in memory."""

    def __init__(self, folder: MemoryPath, nonce: Callable[[], str], *_clock: object) -> None:
        self._disk, self._folder, self._nonce = folder.disk, folder.name, nonce
        self._disk.remove_all(f"{self._folder}/.working/")
        self.unsynced = PendingSyncs(Path())  # it stays empty: this disk keeps what was written
        self.cold_files = ColdFiles()

    def store_update(self, round_id: str, sender: str, payload: bytes) -> ReceivedUpdate:
        """Read an update and keep its tensors."""
        update = parse_update(payload)
        name = f"{round_id}/{sender}.{self._nonce()}"
        self._disk.write_atomic(f"{self._folder}/{name}", update.file)
        return summarize_update(sender, name, update, len(payload))

    def store_update_file(self, round_id: str, sender: str, path: MemoryPath) -> ReceivedUpdate:
        """Read an update that was fetched to a file."""
        return self.store_update(round_id, sender, path.read_bytes())

    def store_total(self, round_id: str, payload: bytes) -> SecureSum:
        """Keep a secure sum's total, and summarize it."""
        total = _summarize_total(f"{round_id}/total.{self._nonce()}", payload)
        self._disk.write_atomic(f"{self._folder}/{total.spool}", payload)
        return total

    def convert_total_to_update(self, name: str, share: float, base: SafetensorsLayout) -> None:
        """Replace a total with the update of its mean deltas, unless that was done before."""
        content = self.path(name).read_bytes()
        if not content.startswith(deltas_header(base.entries)):
            update = b"".join(total_to_deltas(content, share, base.entries))
            self._disk.write_atomic(f"{self._folder}/{name}", update)

    def fetch(self, _names: Iterable[str]) -> None:
        """Do nothing, since there is no object store."""

    def path(self, name: str) -> MemoryPath:
        """Return an update's path."""
        return self._disk.path(f"{self._folder}/{name}")

    def temporary_path(self) -> MemoryPath:
        """Return a new path."""
        return self._disk.path(f"{self._folder}/.working/{self._nonce()}")

    def drop(self, names: Iterable[str]) -> None:
        """Delete refused updates."""
        for name in names:
            self.path(name).unlink(missing_ok=True)

    def clean_up(
        self, rounds: Iterable[str], before: float, spools: Iterable[str] | None = None
    ) -> None:
        """Delete all updates but these and what is newer."""
        rounds = set(rounds)
        known = None if spools is None else set(spools)
        for path in self._disk.names(self._folder + "/"):
            name = path.removeprefix(self._folder + "/")
            round_id = name.partition("/")[0]
            if round_id == ".working" or self._disk.files[path].changed >= before:
                continue
            if round_id not in rounds or (known is not None and name not in known):
                self._disk.path(path).unlink(missing_ok=True)


class MemoryModels:
    """``roost.coordinator.adapters.model_cache.ModelCache`` on a disk in memory."""

    def __init__(self, folder: MemoryPath, *_: object) -> None:
        self._disk, self._folder = folder.disk, folder.name
        self._disk.remove_all(f"{self._folder}/working/")

    def path(self, model_digest: str) -> MemoryPath:
        """Return a model's path, whether or not it exists."""
        return self._disk.path(f"{self._folder}/{model_digest}")

    def incoming_path(self, for_id: str) -> MemoryPath:
        """Return where a model is fetched to."""
        return self._disk.path(f"{self._folder}/working/fetch.{for_id}")

    def has(self, model_digest: str, sha256: str | None = None) -> bool:
        """Return whether a model is cached, and protect it from the next cleanup."""
        if not self.path(model_digest).exists():
            return False
        self.path(model_digest).touch()
        return sha256 in (None, hashlib.sha256(self.path(model_digest).read_bytes()).hexdigest())

    def untrained_categories(self, _base: str, _result: str) -> tuple[()]:
        """Return none, because simulated models have no categorical inputs."""
        return ()

    def add_fetched_file(self, path: MemoryPath, model_digest: str) -> None:
        """Keep a fetched file under its digest."""
        try:
            found = digest(parse_model(path.read_bytes()).tensors)
        except RejectedError:
            path.unlink()
            raise
        if found != model_digest:
            path.unlink()
            raise RejectedError(WRONG_DIGEST, f"the topic holds {found}")
        path.replace(self.path(model_digest))

    def describe(self, model_digest: str) -> ModelDescription:
        """Return the layout that a model's updates must have."""
        return ModelDescription.of(self.layout(model_digest))

    def layout(self, model_digest: str) -> SafetensorsLayout:
        """Return the names and shapes of a model's tensors, and a safetensors file's metadata."""
        content = self.path(model_digest).read_bytes()
        if is_json(content):
            content = encode_safetensors(parse_model(content).tensors, {})
        return read_layout(content)

    def aggregate(
        self,
        base_digest: str,
        updates: Sequence[MemoryPath],
        weights: Sequence[int],
        _name: str,
        by: object,
        _metrics: object,
        late: Mapping[MemoryPath, StaleUpdateOrigin],
        **_strategy_inputs: object,
    ) -> AggregationResult:
        """Average updates into a model of the base's form."""
        assert by is None, "the story names no strategy"
        base = parse_model(self.path(base_digest).read_bytes())
        read = [parse_safetensors(path.read_bytes()).tensors for path in updates]
        for number, path in enumerate(updates):
            if DIFFERENCES in read_layout(path.read_bytes()).metadata:
                read[number] = {
                    name: base.tensors[name] + read[number][name] for name in read[number]
                }
            if path in late:
                older = parse_model(self.path(late[path].digest).read_bytes()).tensors
                read[number] = apply_stale_update(
                    base.tensors, older, read[number], late[path].staleness
                )
        tensors = {each: mean([one[each] for one in read], weights) for each in base.tensors}
        made = digest(tensors)
        content = encode_model(Model(base.form, tensors, without_label(base.metadata)))
        self._disk.write_atomic(f"{self._folder}/{made}", content)
        return AggregationResult(made)

    def stage_for_publishing(
        self, model_digest: str, publish_id: str, label: ModelLabel
    ) -> MemoryPath:
        """Write a model with its label, ready to be sent."""
        model = parse_model(self.path(model_digest).read_bytes())
        metadata = with_label(model.form, model.metadata, label)
        into = self.outgoing_path(publish_id)
        into.write_bytes(encode_model(Model(model.form, model.tensors, metadata)))
        return into

    def outgoing_path(self, publish_id: str) -> MemoryPath:
        """Return the path of a labelled model until the index lists it."""
        return self._disk.path(f"{self._folder}/outgoing/{publish_id}")

    def clean_up(self, keep: Iterable[str], before: float) -> None:
        """Delete models but these, and what is newer."""
        kept = set(keep)
        for name in self._disk.names(self._folder + "/"):
            rest = name.removeprefix(self._folder + "/")
            if "/" not in rest and rest not in kept and self._disk.files[name].changed < before:
                self._disk.path(name).unlink(missing_ok=True)


def apply_stale_update(base: Tensors, older: Tensors, update: Tensors, staleness: int) -> Tensors:
    """Return a model plus the difference between a stale update and its base."""
    share = 1 / math.sqrt(1 + staleness)
    return {name: base[name] + (update[name] - older[name]) * share for name in base}


def mean(arrays: Sequence[Any], weights: Sequence[int]) -> Any:
    """Return the weighted mean of arrays, summed in their order."""
    flat = [np.ravel(array) for array in arrays]
    size = flat[0].size
    out = weighted_mean(flat, weights, np.empty(size), np.empty(size))
    return out.reshape(arrays[0].shape).astype(arrays[0].dtype)


# -- model server --------------------------------------------------------------------------------


class MemoryFiles:
    """``roost.model_server.adapters.model_files.ModelFiles`` on a disk in memory."""

    def __init__(self, folder: MemoryPath, nonce: Callable[[], str], *_clock: object) -> None:
        self._disk, self._nonce = folder.disk, nonce

    def temporary_path(self) -> MemoryPath:
        """Return a new path in the incoming folder."""
        return self._disk.path(f"incoming/{self._nonce()}")

    def store_submission(self, payload: bytes, at: float) -> ModelSubmitted:
        """Keep a publish request's file and read what the core judges."""
        path = self.temporary_path()
        path.write_bytes(payload)
        return self.read(path, at)

    def read(self, path: MemoryPath, at: float) -> ModelSubmitted:
        """Read an incoming file; it is deleted when it cannot be used."""
        content = path.read_bytes()
        try:
            model = parse_model(content)
            label = read_label(model.form, model.metadata)
        except RejectedError:
            path.unlink()
            raise
        sha256 = hashlib.sha256(content).hexdigest()
        name = path.name.removeprefix("incoming/")
        found = digest(model.tensors)
        return ModelSubmitted(at, name, label, found, sha256, len(content), model.form.value)

    def release(self, version: Version) -> None:
        """Give an incoming file its final name, unless that was done before."""
        incoming = self._disk.path(f"incoming/{version.file}")
        if incoming.exists():
            incoming.replace(self.path(version))

    def check(self, version: Version) -> None:
        """Make sure that a version's file is whole."""
        path = self.path(version)
        if not path.exists() or hashlib.sha256(path.read_bytes()).hexdigest() != version.sha256:
            raise FileDamagedError(str(path))

    def delete(self, version: Version) -> None:
        """Delete a version's file."""
        self.path(version).unlink(missing_ok=True)

    def needs_fetch(self, _path: MemoryPath) -> bool:
        """Return False, since there is no object store."""
        return False

    def try_fetch(self, path: MemoryPath) -> bool:
        """Return whether a file exists."""
        return path.exists()

    is_stored = try_fetch

    def is_verified(self, _version: Version) -> bool:
        """Return False, since every check reads the file again."""
        return False

    def restore(self, version: Version, copy: MemoryPath) -> None:
        """Replace a damaged file with a copy."""
        if hashlib.sha256(copy.read_bytes()).hexdigest() != version.sha256:
            copy.unlink()
            raise FileDamagedError(str(copy))
        copy.replace(self.path(version))

    def path(self, version: Version) -> MemoryPath:
        """Return a version's path."""
        return self._disk.path(f"models/{version.name}_v{version.version}")

    def quantized_path(self, version: Version) -> MemoryPath:
        """Return the path of a quantized model, which the simulation never requests."""
        return self._disk.path(f"models/{version.name}_v{version.version}.short")

    def drop(self, file: str) -> None:
        """Delete an incoming file."""
        self._disk.path(f"incoming/{file}").unlink(missing_ok=True)

    def clean_up(self, keep: Iterable[str], before: float) -> None:
        """Delete incoming files that an earlier process left, but these."""
        kept = {f"incoming/{name}" for name in keep}
        for name in self._disk.names("incoming/"):
            if name not in kept and self._disk.files[name].changed < before:
                self._disk.path(name).unlink(missing_ok=True)
