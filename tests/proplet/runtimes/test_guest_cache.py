"""A guest's cache of derived values, and its requests for memory."""

import shutil
from dataclasses import replace

import numpy as np
import pytest
from roost.client_wasm import guest_digest, guest_path
from roost.proplet.guest import Stopper, derived_cache, memory_requests
from roost.proplet.guest.derived_cache import DerivedCache, source_files
from roost.proplet.guest.persistent_storage import MAX_UNUSED_S, PersistentStorage
from roost.proplet.runtimes.wasm import Guest
from roost.protocol.round.formats.model import encode_model
from roost.protocol.task.report import FailureReason

from tests.client_wasm.runner import IDS
from tests.proplet import programs
from tests.support.frozen_models import frozen_mlp, wide_activations

from .test_contract import Image


@pytest.fixture
def data(tmp_path):
    folder = tmp_path / "train"
    folder.mkdir()
    np.save(folder / "x.npy", np.eye(4, 64, dtype="f4"))
    np.save(folder / "y.npy", np.arange(4))
    return folder


@pytest.fixture
def cache(tmp_path):
    return DerivedCache(tmp_path / "derived", lambda: 0.0)


@pytest.fixture
def train(tmp_path, modules, data, cache):
    """Return a function that runs the training guest with 24 MiB of memory."""
    storage = PersistentStorage(tmp_path / "kept", cache.clock, 10**6)
    storage.sweep()
    guest = Guest("guest", Image(guest_path(), guest_digest()), modules, storage, cache)
    (tmp_path / "checkpoint").mkdir()

    def run(model, *, auto=True, on_progress=None, **changes):
        limits, mounts = {"memory_mb": 24, "auto": auto}, {"train": data}
        request = programs.run_request(
            tmp_path, env=IDS, mounts=mounts, limits=limits, checkpoint=tmp_path / "checkpoint"
        )
        (request.inputs / "model").write_bytes(encode_model(model))
        return guest.run(replace(request, **changes), Stopper(), on_progress)

    return run


def visit(cache, mounts, program="p"):
    """Write to a program's cache, and return whether an earlier visit had done so."""
    with cache.open(program, mounts) as folder:
        was_cached = (folder / "value").exists()
        (folder / "value").write_text("derived")
    return was_cached


def test_cache_is_shared_only_by_one_program_on_the_same_mounts(cache, data):
    """GUEST-075."""
    assert [visit(cache, {"a": data}), visit(cache, {"a": data})] == [False, True]
    assert not visit(cache, {"a": data}, "other")
    assert not visit(cache, {"b": data})
    assert not visit(cache, {"a": shutil.copytree(data, data.with_name("copy"))})


@pytest.mark.parametrize(
    "change",
    [shutil.rmtree, lambda d: (d / "x.npy").unlink(), lambda d: (d / "x.npy").write_text("")],
    ids=["dataset", "file", "samples"],
)
def test_deleting_data_deletes_what_was_derived(cache, data, change):
    """GUEST-076."""
    visit(cache, {"a": data})
    assert source_files(cache.root) == [data, data / "x.npy", data / "y.npy"]
    with cache.open("running", {"a": data}) as folder:
        change(data)
        cache.sweep()
        assert list(cache.root.iterdir()) == [folder.parent]
        (folder / "value").write_text("derived")
    assert list(cache.root.iterdir()) == []


@pytest.mark.parametrize(("limit", "value"), [("MAX_DIRECTORIES", 2), ("MAX_TOTAL_BYTES", 20)])
def test_least_recently_used_caches_are_evicted(cache, data, monkeypatch, limit, value):
    monkeypatch.setattr(derived_cache, limit, value)
    hits = [
        visit(DerivedCache(cache.root, lambda now=now: now), {"a": data}, program)
        for now, program in enumerate("pqprpq")
    ]
    assert hits == [False, False, True, False, True, False]
    DerivedCache(cache.root, lambda: 2 * MAX_UNUSED_S).sweep()
    assert list(cache.root.iterdir()) == []


def test_damaged_entries_are_deleted(cache, data):
    visit(cache, {"a": data})
    next(cache.root.glob("*/sources.json")).write_text("[1")
    (cache.root / "stray").write_text("x")
    cache.sweep()
    assert list(cache.root.iterdir()) == []


def test_run_on_budgeted_data_has_no_cache_and_is_not_repeated(train, cache):
    """GUEST-077: the executor gives such a run no checkpoint."""
    assert train(wide_activations(trained=True), checkpoint=None).reason is not None
    assert train(frozen_mlp(64), checkpoint=None).reason is None
    assert not list(cache.root.rglob("features"))
    assert train(frozen_mlp(64)).reason is None
    assert list(cache.root.rglob("features"))


@pytest.mark.parametrize("args", [(), ("evaluate",)])
def test_automatic_memory_limit_follows_the_graph(train, args):
    """GUEST-039."""
    model, reports = wide_activations(trained=True), []
    assert train(model, args=args, auto=None).reason is FailureReason.MEMORY_LIMIT
    assert train(model, args=args, on_progress=reports.append).reason is None
    assert all("memory_mb" not in report for report in reports)


def test_request_beyond_the_device_names_both_amounts(train, monkeypatch):
    monkeypatch.setattr(memory_requests, "total_memory_mb", lambda: 40)
    outcome = train(wide_activations(trained=True))
    assert outcome.reason is FailureReason.MEMORY_LIMIT
    assert "MiB of memory, but this device allows 30" in outcome.message
    assert "lower batch_size" in outcome.stderr_tail


def test_empty_cache_is_reused_until_the_periodic_sweep(cache, data):
    """A series of short tasks does not create and delete a directory each."""
    with cache.open("p", {"a": data}) as folder:
        pass
    assert folder.is_dir()
    cache.sweep()
    assert list(cache.root.iterdir()) == []
