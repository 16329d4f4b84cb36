"""A whole site as one participant in the rounds of another Roost."""

from __future__ import annotations

import getpass
import os
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.chassis.program_task_reader import ProgramTask
from roost.client import connect
from roost.client.deployment import Roost
from roost.hierarchy.site_round import SiteRound
from roost.hierarchy.update_encoding import write_site_update
from roost.hierarchy.update_tracking import UpstreamUpdateTracker
from roost.protocol.round.formats.floats import BF16, round_to, to_floats
from roost.protocol.round.formats.model import Model, ModelFormat, encode_model, parse_model
from roost.protocol.round.formats.non_trainable import declared_non_trainable
from roost.protocol.round.formats.update import parse_update
from roost.protocol.round.messages import RoundComplete
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.topics import PRESENCE
from roost.simulation.digits_data import partition_digits
from roost.site.state_dir import StateDir
from roost.supervisor.background import running_roost
from roost.supervisor.upstream_link import UpstreamLink

from tests.support.cli import Roost as Run
from tests.support.cli import RunningRoost, kill_and_wait
from tests.support.enrolled_devices import await_online
from tests.support.hypothesis_settings import examples
from tests.support.model_versions import version
from tests.support.ports import free_port
from tests.support.tensor_files import widen_to_f32
from tests.support.waiting import wait_until

NUMBERS = st.lists(st.floats(-1e3, 1e3, width=32), min_size=3, max_size=3)


def model(*numbers: float) -> Model:
    """Return a model with these numbers."""
    return Model(ModelFormat.SAFETENSORS, {"w": np.array(numbers, np.float32)})


def encode_update(base: Model, trained: Model, update_type: str) -> SimpleNamespace:
    """Return the tensor file of a site's update, and the parameters that it accounts for."""
    env = {"ROUND_ID": "r", "MODEL_URI": "fl/models/m_v1", "UPDATE_TYPE": update_type}
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "update")
        known = write_site_update(
            file, base, trained, env, samples=1, metrics={}, scratch=file.parent
        )
        return SimpleNamespace(file=bytes(parse_update(file.read_bytes()).file), tensors=known)


@examples(25)
@given(base=NUMBERS, last=NUMBERS, newest=NUMBERS)
def test_local_progress_since_last_update_is_added_to_the_upstream_model(
    tmp_path_factory: pytest.TempPathFactory,
    base: list[float],
    last: list[float],
    newest: list[float],
) -> None:
    memory = UpstreamUpdateTracker(tmp_path_factory.mktemp("site") / "m.safetensors")
    came, now = model(*base), model(*newest)
    assert memory.add_local_progress(came, now)["w"].tolist() == base
    memory.store(model(*last), "above:e:0001:1")
    assert memory.add_local_progress(came, model(*last))["w"].tolist() == base
    wanted = np.array(base) + np.array(newest) - np.array(last)
    assert memory.add_local_progress(came, now)["w"] == pytest.approx(wanted, rel=1e-5, abs=1e-3)


def test_local_progress_is_not_added_to_running_statistics(tmp_path: Path) -> None:
    """Adding the local delta (1 to 0.2) to the upstream variance (0.3) would give -0.5."""
    memory = UpstreamUpdateTracker(tmp_path / "m.safetensors")
    last, newest, base = (
        Model(ModelFormat.SAFETENSORS, {"w": np.array([w]), "bn.running_var": np.array([v])})
        for w, v in ((1.0, 1.0), (2.0, 0.2), (5.0, 0.3))
    )
    memory.store(last, "r-1")
    assert memory.add_local_progress(base, newest) == {"w": 6.0, "bn.running_var": 0.3}
    for kind in ("F32", "F16", "I8"):
        sent = parse_model(widen_to_f32(encode_update(base, newest, kind).file))
        assert declared_non_trainable(sent.metadata) == {"bn.running_var"}
        assert sent.tensors["bn.running_var"] + (0 if kind == "F32" else 0.3) >= 0.2


def test_local_progress_is_skipped_on_shape_mismatch_or_overflow(tmp_path: Path) -> None:
    memory = UpstreamUpdateTracker(tmp_path / "m.safetensors")
    memory.store(model(1), "r-1")
    assert memory.add_local_progress(model(1, 2), model(3, 4))["w"].tolist() == [1, 2]
    memory.store(model(-3e38), "r-1")
    assert memory.add_local_progress(model(5), model(3e38))["w"].tolist() == [5]


def test_late_upstream_round_does_not_descend_from_the_stored_update(tmp_path: Path) -> None:
    """The round can finish after its successor, but is based on an older model."""
    memory = UpstreamUpdateTracker(tmp_path / "m.safetensors")
    late, mine, alone = (version(1, each) for each in ("above:e:0001:1", "above:e:0002:1", "r-7"))
    assert memory.may_descend_from_stored(late)
    memory.store(model(1), mine.publish_id)
    assert [memory.may_descend_from_stored(each) for each in (late, mine, alone)] == [
        False,
        True,
        True,
    ]


@pytest.mark.parametrize(
    ("kind", "most", "off"), [("F32", 4, 0), ("F16", 2, 1e-3), ("I8", 1, 0.02)]
)
def test_site_encodes_its_update_in_the_requested_type(kind: str, most: int, off: float) -> None:
    came, change = np.random.default_rng(1).normal(size=(2, 40, 50)).astype(np.float32)
    base, learned = (
        Model(ModelFormat.SAFETENSORS, {"w": array}) for array in (came, came + change)
    )
    file = encode_update(base, learned, kind).file
    assert len(file) < most * came.size + 200
    found = parse_model(widen_to_f32(file)).tensors["w"]
    wanted = came + change if kind == "F32" else change
    assert np.abs(found - wanted).max() <= off


def test_topk_site_update_contains_only_the_largest_deltas() -> None:
    """Regression: a `topk` update was ten times the requested size."""
    came, change = np.random.default_rng(2).normal(size=(2, 40, 50)).astype(np.float32)
    base, learned = (
        Model(ModelFormat.SAFETENSORS, {"w": array}) for array in (came, came + change)
    )
    sent = encode_update(base, learned, "topk:0.05")
    assert len(sent.file) < 0.15 * came.size + 200
    changed = sent.tensors["w"] - came
    assert 0 < np.count_nonzero(np.abs(changed) > 1e-5) <= 0.05 * came.size
    largest = np.abs(change) == np.abs(change).max()
    assert changed[largest] == pytest.approx(change[largest], rel=0.02)


def test_upstream_and_site_options_require_each_other(state: StateDir, roost: Run) -> None:
    at = ("--state", state.root, "--port", free_port())
    told = roost("up", "--upstream", "mqtt://127.0.0.1:1", *at)
    assert (told.code, "--site NAME" in told.err) == (2, True), told
    told = roost("up", "--site", "north", *at)
    assert (told.code, "--upstream URL" in told.err) == (2, True), told


def test_doctor_reports_upstream_reachability(state: StateDir, roost: Run) -> None:
    at = ("--state", state.root)
    assert "upstream" not in roost("doctor", *at).out.replace(str(state.root.parent), "")
    url = f"mqtt://127.0.0.1:{(port := free_port())}"
    UpstreamLink(state).configure(url, "north")
    with socket.create_server(("127.0.0.1", port)):
        assert f"{url} is reachable; this site is north there" in roost("doctor", *at).out
    assert f"{url} is unreachable; this site continues" in roost("doctor", *at).out


def test_failed_site_round_names_the_unreachable_broker(tmp_path: Path) -> None:
    """Regression: the upstream error blamed a training script for submitting no update."""
    task = tmp_path / "task.json"
    task.write_text('{"task_id": "r:north", "env": {"MODEL_URI": "fl/models/m_v1"}}')
    given = {"ROOST_TASK": str(task), "ROOST_IN": str(tmp_path), "ROOST_OUT": str(tmp_path)}
    broker = f"mqtt://127.0.0.1:{free_port()}"
    done = subprocess.run(
        [sys.executable, "-m", "roost.cli.upstream.site_round", "--broker", broker],
        env={**os.environ, **given},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1
    assert broker in done.stderr.splitlines()[-1]


@pytest.mark.system
def test_revoke_removes_an_offline_proplet_on_an_anonymous_broker(
    running: RunningRoost, roost: Run
) -> None:
    gone = Presence(proplet_id="gone", status=PresenceStatus.OFFLINE, boot_id="b")
    with connect(state=running.state.root).wire() as wire:
        wire.publish(PRESENCE.format(proplet_id="gone"), gone, retain=True, expiry_s=None)
    started = roost("round", "start", "--round-time", 60, *running.at)
    assert "not invited because offline: gone." in started.err, started
    manager = running.ready["pids"]["manager"]
    os.kill(manager, signal.SIGSTOP)  # The list must not depend on how fast the manager reacts.
    try:
        revoked = roost("device", "remove", "--kind", "proplet", "gone", *running.at)
        listed = roost("device", "list", *running.at)
    finally:
        os.kill(manager, signal.SIGCONT)
    assert (revoked.code, "gone: cleared its retained" in revoked.out) == (0, True), revoked
    assert "proplet-1" in listed.out
    assert "gone" not in listed.out
    again = roost("device", "remove", "--kind", "proplet", "gone", *running.at)
    assert (again.code, "unknown proplet gone" in again.err) == (2, True), again
    there = roost("device", "remove", "--kind", "proplet", "proplet-1", *running.at)
    assert (there.code, "proplet-1 is connected" in there.err) == (2, True), there


@pytest.mark.system
@pytest.mark.new_interpreters  # It kills a site that Roost itself starts.
def test_site_counts_once_after_a_crash_and_retains_local_progress(
    running: RunningRoost, state: StateDir, roost: Run
) -> None:
    above = connect(state=running.state.root)
    partition_digits(state, ["proplet-1"], 0)
    at = ("--proplets", "1", "--port", str(free_port()), "--dashboard-port", "off")
    with running_roost(state, *at, "--upstream", above.broker, "--site", "north") as site:
        site.ready(state)
        await_online("north", *running.at)  # A site is ready even without its upstream.
        here = connect(state=state.root)
        first = outcome(above, "r-site-1", {"epochs": 1})
        assert first.verdicts == {"north": "accepted"}
        assert first.samples == here.rounds.outcome("above:r-site-1:1").samples
        twin = ("up", "--upstream", above.broker, "--site", "north", "--state", "twin")
        said = roost(*twin, "--port", free_port())
        assert (said.code, "'north' is already connected" in said.err) == (2, True), said

        slow = {"epochs": 200, "lr": 0.001, "batch_size": 5}
        above.rounds.start("r-site-2", program="site", model="global_model", hyperparams=slow)
        wait_until(
            lambda: any(entry.round_id == "above:r-site-2:1" for entry in here.rounds()),
            max_pause_s=0.02,
        )
        kill_and_wait(site.process.pid)

    with running_roost(state) as site:  # it knows where it takes part
        site.ready(state)
        *_, second = above.rounds.watch("r-site-2")
        assert second.verdicts == {"north": "accepted"}
        learned = above.models.pull(second.model_topic)
        mean = here.models.pull(here.rounds.outcome("above:r-site-2:1").model_topic)
        assert learned.version.digest == mean.version.digest

        here.rounds.start("alone", hyperparams={"epochs": 3})
        *_, alone = here.rounds.watch("alone")
        since = here.models.pull(alone.model_topic)["layers.0.bias"] - mean["layers.0.bias"]
        outcome(above, "r-site-3", {"epochs": 1})
        came = next(
            each
            for each in here.models()["global_model"]
            if each.publish_id == "from-above:r-site-3"
        )
        added = here.models.pull(came.topic)["layers.0.bias"] - learned["layers.0.bias"]
        assert np.abs(since).max() > 0
        assert added == pytest.approx(since, abs=1e-6)

        fewer: dict[str, Any] = {"model_type": "I8", "update_type": "I8"}
        assert outcome(above, "r-site-4", {"epochs": 1}, **fewer).verdicts == {"north": "accepted"}

        Path("t.csv").write_text("x,y\n" + "1,a\n2,b\n3,a\n4,b\n5,a\n" * 3)
        give = ("--label", "y", "--dataset", "t", "--on", "proplet-1", "--state", state.root)
        assert roost("data", "import", "t.csv", *give).code == 0
        table = roost("experiment", "start", "--dataset", "t", "--rounds", 1, *running.at)
        assert "from 1 update over 15 samples" in table.out, table
        assert '"classes":["a","b"]' in above.models.pull(name="t").model.metadata["schema"]
        tables_stay_at_the_site(above, roost, running, give)

        assert "cancelled" in closed_without_the_site(above, here)

        assert first_model(here, roost, state).tensors["b"] == [7]

        newest = here.models()["global_model"][-1]
        measured = outcome(above, "r-site-5", {}, measure_on="held_out")
        at_site = here.rounds.outcome("above:r-site-5:1").base_evaluation
        assert measured.base_evaluation == at_site
        assert at_site["num_samples"] > 0
        assert here.models()["global_model"][-1] == newest, "what the site learned has no successor"


def tables_stay_at_the_site(above, roost, running, give):
    """The site's devices check the fit themselves, and keep their rare categories."""
    again = ("experiment", "start", "--dataset", "t", "--rounds", 1, *running.at)
    assert "from 1 update over 15 samples" in roost(*again).out
    Path("t.csv").write_text("colour,y\nmauve,a\n" + "red,a\nblue,b\n" * 5)
    assert roost("data", "import", "t.csv", *give, "--replace").code == 0
    assert "proplet-1: it has no column x; it has colour" in roost(*again).err
    made = roost("model", "init", "--dataset", "t", "--model", "colours", *running.at)
    assert "some values of colour may count as missing" in made.err
    assert '"words":["blue","red"]' in above.models.pull(name="colours").metadata["schema"]


def closed_without_the_site(above: Roost, here: Roost) -> str:
    """Return what became of a device's training for a round that others ended, after the next."""
    slow = {"epochs": 20000, "lr": 0.001, "batch_size": 5}
    order = {"program": "site", "model_uri": "global_model", "hyperparams": slow}
    above.rounds.submit({**order, "round_id": "e:0001"})
    wait_until(
        lambda: any(entry.round_id == "above:e:0001:1" for entry in here.rounds()), max_pause_s=0.02
    )
    above.tasks.cancel("e:0001:north")
    assert outcome(above, "e:0002", {"epochs": 1}).verdicts == {"north": "accepted"}
    *_, ended = here.rounds.watch("above:e:0001:1")
    assert isinstance(ended, RoundComplete)
    return ended.verdicts["proplet-1"]


@pytest.mark.system
def test_site_trains_a_large_bf16_model(
    running: RunningRoost, roost: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The model enters and leaves the site as a blob, and is never widened."""
    monkeypatch.setenv("HOME", str(tmp_path))
    script = (
        "import numpy as np, roost.train as fl\n"
        "model = {'w': np.zeros(1_000_000, np.float32)}\n"
        "with fl.round(model, samples=7): model['w'] += 2"
    )
    at = ("--on", "proplet-1", "--user", getpass.getuser(), *running.at)
    assert not roost("program", "allow", "adder", *at, "--", sys.executable, "-c", script).code
    base = Model(ModelFormat.SAFETENSORS, {"w": round_to(np.ones(1_000_000), BF16)})
    (tmp_path / "model").write_bytes(encode_model(base))
    env = {"MODEL_URI": "fl/models/large_v3", "ROUND_ID": "r-large"}
    task = ProgramTask("r-large:north", (), env, tmp_path, tmp_path)
    SiteRound(connect(state=running.state.root), task, program="adder").run()
    update = parse_update((tmp_path / "update").read_bytes())
    trained = parse_model(update.file).tensors["w"]
    assert (update.num_samples, trained.dtype.str) == (7, BF16)
    assert (to_floats(trained) == 3).all()


def test_last_submitted_update_is_stored_separately_per_site(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: behind Kafka, sites shared one file in the user's home directory."""
    monkeypatch.setenv("HOME", str(tmp_path))
    task = ProgramTask("r:north", (), {"MODEL_URI": "fl/models/m_v1"}, tmp_path, tmp_path)
    one, other = (SiteRound(Roost(f"mqtt://127.0.0.1:{port}"), task) for port in (1, 2))
    one.last_update.store(model(1), "r")
    assert [each.name for each in tmp_path.iterdir()] == [".local"]
    assert (one.last_update.file.exists(), other.last_update.file.exists()) == (True, False)


def first_model(here: Roost, roost: Run, state: StateDir) -> Model:
    """Let a site hand in the first version of a model that a program of its devices makes."""
    script = (
        """import os; open(os.environ["ROOST_OUT"] + "/model", "w").write('{"w": [1], "b": [7]}')"""
    )
    at = ("--on", "proplet-1", "--user", getpass.getuser(), "--state", state.root)
    allowed = roost("program", "allow", "maker", *at, "--", sys.executable, "-c", script)
    assert allowed.code == 0, allowed
    out = Path.cwd()
    task = ProgramTask("first:north", (), {"MODEL_URI": "fl/models/made_v0"}, out / "none", out)
    SiteRound(here, task, program="maker").run()
    return parse_model((out / "model").read_bytes())


def outcome(
    above: Roost, round_id: str, hyperparams: dict[str, object], **more: Any
) -> RoundComplete:
    """Run a round in which sites take part."""
    more |= {"program": "site", "model_uri": "global_model", "hyperparams": hyperparams}
    above.rounds.submit({**more, "round_id": round_id})
    *_, last = above.rounds.watch(round_id)
    assert isinstance(last, RoundComplete)
    return last
