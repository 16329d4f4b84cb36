"""Rounds without a broker: the checked-in guest in Wasmtime for each device, and their mean.

The noise is chosen as `--epsilon` chooses it. Skipping the transport does not change any model
parameter.
"""

import json
import shutil
import tempfile
import time
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
import wasmtime
from roost.client.digits import Split, write_xy
from roost.client_wasm import guest_path
from roost.modeling.architectures import init_mlp
from roost.protocol.round.formats.model import Tensors, encode_safetensors, parse_model
from roost.protocol.round.formats.update import parse_update
from roost.protocol.round.planning import dp_calibration
from roost.protocol.round.privacy import DP_SGD


@cache
def _compiled() -> tuple[wasmtime.Engine, wasmtime.Module]:
    engine = wasmtime.Engine()
    return engine, wasmtime.Module.from_file(engine, str(guest_path()))


class Fleet:
    """Devices, each with its data in a folder."""

    def __init__(self, shares: Sequence[Split]) -> None:
        self._folder = Path(tempfile.mkdtemp())
        self.devices, self.rows = len(shares), sum(map(len, shares)) / len(shares)
        for number, share in enumerate(shares):
            write_xy(self._folder / str(number), share)
        self._engine, self._module = _compiled()
        self.cpu_s = 0.0

    def close(self) -> None:
        """Delete the devices' data."""
        shutil.rmtree(self._folder)

    def plan(self, layers: Sequence[int], epsilon: float, rounds: int) -> dp_calibration.DpPlan:
        """Choose the noise for an experiment, including its row count and final evaluation."""
        parameters = sum(tensor.size for tensor in init_mlp(layers, 0).values())
        before = dp_calibration.noisy_row_count_settings(
            dp_calibration.PrivacyTarget(epsilon)
        ).mechanisms()
        wish = dp_calibration.PrivacyTarget(
            epsilon,
            before=before,
            rounds=rounds,
            measures_last=True,
            devices=self.devices,
            parameters=parameters,
        )
        return dp_calibration.calibrate(wish, self.rows)

    def learn(
        self, layers: Sequence[int], hyperparams: Mapping[str, Any], rounds: int, seed: int = 0
    ) -> Tensors:
        """Return the model after the given number of rounds of FedAvg."""
        model: Tensors = init_mlp(layers, seed)
        name = "private_model" if DP_SGD in hyperparams else "model"
        for number in range(rounds):
            self.give(model, name)
            made = [
                self._train(device, f"r{seed}-{number}", hyperparams)
                for device in range(self.devices)
            ]
            weights = [samples for samples, _ in made]
            model = {
                key: np.average([each[key] for _, each in made], 0, weights).astype(np.float32)
                for key in model
            }
        return model

    def _train(
        self, device: int, round_id: str, hyperparams: Mapping[str, Any]
    ) -> tuple[int, Tensors]:
        env = {
            "ROUND_ID": round_id,
            "MODEL_URI": "fl/models/model_v0",
            "HYPERPARAMS": json.dumps(dict(hyperparams)),
        }
        update = parse_update(self.run(device, env))
        return update.num_samples, parse_model(update.file).tensors

    def give(self, model: Tensors, name: str = "model") -> None:
        """Set the base model for the next runs."""
        for folder in ("in", "out"):
            shutil.rmtree(self._folder / folder, ignore_errors=True)
            (self._folder / folder).mkdir()
        (self._folder / "in" / name).write_bytes(encode_safetensors(model, {}))

    def run(self, device: int, env: Mapping[str, str]) -> bytes:
        """Return the update that the guest computes on a device."""
        store, wasi = wasmtime.Store(self._engine), wasmtime.WasiConfig()
        wasi.argv = ["fl-client"]
        wasi.env = [("PROPLET_ID", str(device)), *env.items()]
        wasi.inherit_stderr()
        for here, there in (("in", "/in"), (str(device), "/data/train"), ("out", "/out")):
            wasi.preopen_dir(str(self._folder / here), there, here == "out")
        store.set_wasi(wasi)
        linker = wasmtime.Linker(self._engine)
        linker.define_wasi()
        start = linker.instantiate(store, self._module).exports(store)["_start"]
        assert isinstance(start, wasmtime.Func)
        began = time.thread_time()
        start(store)
        self.cpu_s += time.thread_time() - began
        return (self._folder / "out" / "update").read_bytes()
