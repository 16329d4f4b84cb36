"""A table that was imported, and the model made for it, go on working in every later release."""

import functools
from pathlib import Path

import pytest
import wasmtime
from roost.client_wasm import guest_path, released_guests
from roost.protocol.round.formats.model import parse_model
from roost.tables import PublicColumns, schema_from_json

from tests.client_wasm import runner
from tests.client_wasm.runner import Job, run

KEPT = sorted((Path(__file__).parent / "tables").iterdir())
GUESTS = [
    path
    for path in (guest_path(), *released_guests())
    if b"table.json" in path.read_bytes()  # the first one knew no tables
]


@functools.cache
def compile_guest(guest: Path) -> tuple[wasmtime.Engine, wasmtime.Module]:
    """Compile a release of the guest, once for all tests."""
    engine = wasmtime.Engine()
    return engine, wasmtime.Module.from_file(engine, str(guest))


@pytest.mark.parametrize("folder", KEPT, ids=lambda path: path.name)
@pytest.mark.parametrize("guest", GUESTS, ids=lambda path: path.stem)
def test_every_guest_release_trains_on_recorded_tables(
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


@pytest.mark.parametrize("guest", [guest_path(), *released_guests()], ids=lambda path: path.stem)
def test_only_guests_with_person_grouping_train_on_a_table_with_ids(
    guest: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TABLE-009, DP-017: an earlier guest would protect rows instead of people."""
    monkeypatch.setattr(runner, "_compiled", lambda: compile_guest(guest))
    folder = Path(__file__).parent / "tables_with_ids/1/fruit"
    files = {f"train/{file.name}": file.read_bytes() for file in folder.iterdir()}
    model = (Path(__file__).parent / "tables/4/model.safetensors").read_bytes()
    dp_sgd = {"noise": 1, "rate": 1, "steps": 1, "clip": 1, "count_noise": 0.01}
    done = run(Job(model, files, {"dp_sgd": dp_sgd, "holdout": 0}, input="private_model"))
    if b"subjects.npy" in guest.read_bytes():
        assert done.update["num_samples"] == 6
        return
    plain = runner.safetensors_model(runner.random_layers([2, 2], 0))
    for result in (done, run(Job(model, files)), run(Job(plain, files))):
        assert (result.code, result.files) == (2, {})


def test_the_recorded_public_columns_are_read() -> None:
    """A model that was built from a public sample stores the sample's levels and bounds."""
    model = parse_model((Path(__file__).parent / "tables/3/model.safetensors").read_bytes())
    columns = PublicColumns.from_json(model.metadata["columns"])
    colour, grams = columns.features
    assert (colour.levels, grams.bounds) == (("green", "red", "yellow"), (118, 190))
    assert schema_from_json(model.metadata["schema"]) == columns.schema()
