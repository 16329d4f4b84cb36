"""A table that was imported, and the model made for it, go on working in every later release."""

import functools
from pathlib import Path

import pytest
import wasmtime
from roost.client_wasm import guest_path
from roost.client_wasm.images import PREVIOUS_TRAINING_DIGEST, guest_files
from roost.protocol.round.formats.model import parse_model
from roost.tables import PublicColumns, schema_from_json

from tests.client_wasm import runner
from tests.client_wasm.runner import Job, run

KEPT = sorted((Path(__file__).parent / "tables").iterdir())
GUESTS = [guest_path(), guest_files()[PREVIOUS_TRAINING_DIGEST]]


@functools.cache
def compile_guest(guest: Path) -> tuple[wasmtime.Engine, wasmtime.Module]:
    """Compile a release of the guest, once for all tests."""
    engine = wasmtime.Engine()
    return engine, wasmtime.Module.from_file(engine, str(guest))


@pytest.mark.parametrize("folder", KEPT, ids=lambda path: path.name)
@pytest.mark.parametrize("guest", GUESTS, ids=lambda path: path.stem)
def test_each_shipped_guest_trains_on_recorded_tables(
    folder: Path, guest: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Record each new format in a new folder, and keep the old folders."""
    monkeypatch.setattr(runner, "_compiled", lambda: compile_guest(guest))
    files = {f"train/{file.name}": file.read_bytes() for file in (folder / "fruit").iterdir()}
    model = (folder / "model.safetensors").read_bytes()
    done = run(Job(model, files, {"epochs": 40, "batch_size": 2}))
    assert done.code == 0, done.stderr
    assert done.events[-1]["accuracy"] == 1
    assert run(Job(None, files, argv=["describe"])).code == 0


def test_a_recorded_table_with_ids_is_protected_by_person() -> None:
    """TABLE-009, DP-017."""
    folder = Path(__file__).parent / "tables_with_ids/1/fruit"
    files = {f"train/{file.name}": file.read_bytes() for file in folder.iterdir()}
    model = (Path(__file__).parent / "tables/4/model.safetensors").read_bytes()
    dp_sgd = {"noise": 1, "rate": 1, "steps": 1, "clip": 1, "count_noise": 0.01}
    done = run(Job(model, files, {"dp_sgd": dp_sgd, "holdout": 0}, input="private_model"))
    assert done.update["num_samples"] == 6


def test_the_recorded_public_columns_are_read() -> None:
    """A model that was built from a public sample stores the sample's levels and bounds."""
    model = parse_model((Path(__file__).parent / "tables/3/model.safetensors").read_bytes())
    columns = PublicColumns.from_json(model.metadata["columns"])
    colour, grams = columns.features
    assert (colour.levels, grams.bounds) == (("green", "red", "yellow"), (118, 190))
    assert schema_from_json(model.metadata["schema"]) == columns.schema()
