"""The participant and quorum options of a resume, from each front end to the coordinator's core."""

import pytest
from roost.chassis.effects import Publish
from roost.cli.commands.experiment import _has_new_wait
from roost.cli.options import CommandContext
from roost.client.errors import RoostError
from roost.client.experiment_control import describe_affected_experiments
from roost.client.project_requests import plan_training_delivery
from roost.client.projects.packing import Project
from roost.coordinator.core.events import ExperimentStopRequested, RequestRejected
from roost.protocol.round import topics
from roost.protocol.task.topics import PRESENCE
from roost.wire.refusal import RejectedError

from tests.coordinator.fit_fleet import FitFleet
from tests.dashboard import messages
from tests.dashboard.conftest import DashboardHarness
from tests.support.package_index import write_files
from tests.support.partial_requests import partial_request

from .test_plan_parity import V2, Site
from .test_project_devices import SCRIPT

STATE = topics.EXPERIMENT_STATE.format(experiment_id="x")
BY_LABEL = {"participants": (), "among": {"labels": {"room": "lab"}}, "at_least": 3}


class ResumingSite(Site):
    """A site whose coordinator also receives requests to resume."""

    def start(self, *, is_stopped=True, **fields):
        """Start the experiment `x` on a reset site, and return it."""
        self.reset()
        listed = {"participants": tuple("abcd"), "k_of_n": 4, "at_least": None}
        image = {"task_wasm_image": "program:p", "model_uri": V2}
        self.core.start_experiment(experiment_id="x", **{**listed, **image, **fields})
        if is_stopped:
            self.core.handle(ExperimentStopRequested(self.core.now, "x", "enough", now=True))
        self._relay(STATE)
        return self.harness.watch.sharing.roost().experiments("x")

    def _receive(self, received, token):
        super()._receive(received, token)
        if topics.EXPERIMENT_RESUME.match(received.topic):
            try:
                event = self._decode(received, self.core.now)
            except RejectedError as error:
                event = RequestRejected(self.core.now, error.refusal, error.detail)
            self.core.handle(event)
            self._relay(STATE)
            self._relay(topics.COORDINATOR_STATE.template)

    def settings(self, names):
        """Return some fields of the experiment's request."""
        order = self.core.experiment("x").order
        return {name: order.get(name) for name in names}


@pytest.fixture(scope="module")
def site():
    return ResumingSite(DashboardHarness())


@pytest.mark.parametrize(
    ("flags", "keywords", "expected"),
    [
        ("--on a,b", {"participants": ["a", "b"]}, {"participants": ["a", "b"], "k_of_n": 2}),
        ("--on room=lab", {"labels": {"room": "lab"}}, {"participants": list("abc"), "k_of_n": 3}),
        (
            "--on room=lab --at-least 2",
            {"labels": {"room": "lab"}, "at_least": 2},
            {"participants": [], "among": {"labels": {"room": "lab"}}, "at_least": 2},
        ),
        ("--per-round 60%", {"per_round": "60%"}, {"participants_per_round": 3, "k_of_n": 3}),
        (
            "--on a,b --reserve c -k 2 --on-timeout aggregate --min-updates 2",
            {"participants": ["a", "b"], "reserve": ["c"], "k": 2}
            | {"on_timeout": "aggregate", "min_updates": 2},
            {"reserve": ["c"], "k_of_n": 2, "on_timeout": "aggregate", "min_updates": 2},
        ),
    ],
)
def test_command_sdk_and_rest_api_change_the_same_settings(
    site, roost, monkeypatch, flags, keywords, expected
):
    """EXP-086."""
    monkeypatch.setattr(CommandContext, "connect", lambda _: site.harness.watch.sharing.wire())
    site.start()
    result = roost("experiment", "resume", "x", "--detach", *flags.split())
    assert (result.code, site.settings(expected)) == (0, expected), result

    site.start().resume(**keywords)
    assert site.settings(expected) == expected

    site.start()
    fields = {"k": "k_of_n", "per_round": "participants_per_round"}
    body = {fields.get(name, name): value for name, value in keywords.items()}
    response = site.harness.call("POST", "/api/v1/experiments/x/resume", json=body)
    assert (response.status_code, site.settings(expected)) == (200, expected), response.text


def test_added_device_whose_owner_requires_noise_is_rejected_before_the_request(site):
    """EXP-086."""
    experiment = site.start()
    card = {"runtimes": ("program",), "programs": ("p",), "mounts": ("train",)}
    budgets = {"train": {"epsilon": 3, "delta": 1e-5}}
    site.harness.publish(messages.presence("strict", **card, budgets=budgets))
    with pytest.raises(RoostError, match=r"strict cannot take part: .*privacy budget"):
        experiment.resume(participants=["a", "strict"])
    site.harness.broker.route(Publish("proplets/strict/presence", retain=True))
    assert not [topic for topic in site.sent if topic.endswith("/resume")]


def test_resume_sends_the_project_to_an_added_device(site, roost, monkeypatch, tmp_path):
    """EXP-086."""
    monkeypatch.setattr(CommandContext, "connect", lambda _: site.harness.watch.sharing.wire())
    folder = tmp_path / "study"
    write_files(folder, {"train.py": SCRIPT, "requirements.txt": ""})
    fields = {"experiment_id": "x", "participants": ["a"]}
    site.reset()
    with site.harness.watch.sharing.wire() as wire:
        image = plan_training_delivery(
            wire, partial_request(fields), Project(folder), print
        ).project.image
    experiment = site.start(task_wasm_image=image, participants=("a",), k_of_n=1)
    command = ("experiment", "resume", "x", "--detach", "--on", "a,b")
    assert "`roost experiment resume x FOLDER`" in roost(*command).err

    (folder / "edit.py").touch()
    with pytest.raises(RoostError, match="pass the files and arguments that it started with"):
        experiment.resume(project=folder)
    (folder / "edit.py").unlink()
    assert "tasks/launch" not in site.sent
    result = roost(*command, folder)
    assert (result.code, experiment.state().state) == (0, "running"), result


@pytest.mark.parametrize(
    ("fields", "effect"),
    [
        (
            {},
            "needs c, so it fails by its next round; continue with `roost experiment resume x --on",
        ),
        ({"k_of_n": 3}, "continues without c"),
        ({"k_of_n": 2, "participants_per_round": 2}, "continues without c; if its current round"),
        ({"participants": ("a",), "k_of_n": 1, "test_on": "c"}, "continues without c, and so"),
        (
            {"participants": ("a",), "k_of_n": 1, "test_on": "c", "promote": True},
            "continues without c, and so without test scores; it can no longer promote a version",
        ),
        (BY_LABEL, "now waits for another device; to continue with fewer, run"),
        ({"participants": ("a",), "k_of_n": 1}, None),
    ],
)
def test_removal_names_its_effect_on_each_running_experiment(site, fields, effect):
    """EXP-087."""
    site.start(is_stopped=False, **fields)
    with site.harness.watch.sharing.wire() as wire:
        lines = describe_affected_experiments(wire, "c")
    assert [line.startswith(f"experiment x {effect}") for line in lines] == [True] * bool(effect)


@pytest.mark.parametrize(
    ("offline", "sums", "effect"),
    [
        ("", 0, "needs d, so it fails by its next round; continue with `roost experiment resume e"),
        ("", 3, "needs d, so it fails by its next round; `roost experiment show e` then explains"),
        ("d", 3, "fails if d takes part in its running fit; check with `roost experiment show e`"),
    ],
)
def test_removal_during_a_fit_with_at_least_predicts_the_failure(tmp_path, offline, sums, effect):
    """EXP-087. Regression: it predicted that the fit continues."""
    fleet = FitFleet(folder=tmp_path, names="abcd")
    for name in offline:
        fleet.take_offline(name)
    fleet.start_fit(at_least=3).run_sums(sums).advance_time(2)
    assert describe_removal(fleet, "d").startswith(f"experiment e {effect}")


def test_removal_during_a_scheduled_fit_predicts_that_only_this_fit_fails(tmp_path):
    """EXP-087. Regression: it printed only that the experiment continues."""
    fleet = FitFleet(folder=tmp_path, names="abcd")
    fleet.set_clock("2026-01-10T01:59:00+00:00")
    fleet.start_fit(at_least=3, cron="0 * * * *", rounds=3).advance_time(60)
    fleet.advance_time(2)
    assert "the running fit fails if d takes part" in describe_removal(fleet, "d")


def describe_removal(fleet, device):
    """Return how the removal of a device affects the experiment `e` during its first round."""
    harness = DashboardHarness()
    harness.publish(
        *map(messages.presence, "abcd"),
        messages.retained_message(topics.ROUND_STATE, fleet.state("e:0001"), round_id="e:0001"),
        messages.retained_message(
            topics.EXPERIMENT_STATE, fleet.experiment("e"), experiment_id="e"
        ),
    )
    with harness.watch.sharing.wire() as wire:
        (line,) = describe_affected_experiments(wire, device)
    return line


def test_reserve_for_secure_aggregation_is_rejected_as_at_a_start(site):
    """EXP-086. Regression: the error blamed the policy of an owner without a name."""
    experiment = site.start(participants=tuple("abc"), k_of_n=3, update_type="sum")
    with pytest.raises(RoostError, match=r"^cannot combine secure aggregation with a reserve"):
        experiment.resume(reserve=["d"])


def test_wait_without_a_message_is_not_reported(site):
    """Regression: the end of a row count printed the line `x None`."""
    state = site.start(is_stopped=False).state().model_copy(update={"waits": True})
    counting = state.model_copy(update={"message": "waiting for noisy row counts"})
    assert _has_new_wait(state, counting)
    assert not _has_new_wait(counting, state)


ON_PATIENTS = {"hyperparams": {"dataset": "patients"}}


@pytest.mark.parametrize(
    ("fields", "flags", "problem"),
    [
        ({}, "--on a,b,zzz", "unknown devices: zzz"),
        ({}, "--reserve zzz", "unknown devices: zzz"),
        ({"update_type": "sum"}, "--on a,b", "needs at least 3 participants"),
        (ON_PATIENTS, "--on a,b", "needs at least 3 participants"),
        ({"task_wasm_image": f"program:{'ab' * 32}"}, "--on a,d", "d lacks the experiment's"),
        ({"task_wasm_image": "program:q"}, "--on a,d", "d cannot take part: cannot run the"),
    ],
)
def test_dry_run_is_refused_like_the_resume(site, roost, monkeypatch, fields, flags, problem):
    """EXP-086."""
    monkeypatch.setattr(CommandContext, "connect", lambda _: site.harness.watch.sharing.wire())
    listed = tuple("abc" if "task_wasm_image" in fields else "abcd")
    site.start(participants=listed, k_of_n=len(listed), **fields)
    command = ("experiment", "resume", "x", "--detach", *flags.split())
    planned, real = roost(*command, "--dry-run"), roost(*command)
    assert problem in real.err
    assert (planned.code, planned.err) == (real.code, real.err)


def test_dry_run_is_refused_if_it_needs_a_removed_device(site, roost, monkeypatch):
    """EXP-087."""
    monkeypatch.setattr(CommandContext, "connect", lambda _: site.harness.watch.sharing.wire())
    site.start()
    site._announce(messages.retained_message(PRESENCE, None, proplet_id="d"))
    planned = roost("experiment", "resume", "x", "--dry-run")
    assert "it needs the removed device d; continue with" in planned.err
    assert planned.err == roost("experiment", "resume", "x").err


def test_dry_run_shows_the_secure_sums_that_owners_require(site, roost, monkeypatch):
    """EXP-086. It also names the checks that are left to the coordinator."""
    monkeypatch.setattr(CommandContext, "connect", lambda _: site.harness.watch.sharing.wire())
    site.start(**ON_PATIENTS)
    planned = roost("experiment", "resume", "x", "--on", "a,b,c", "--dry-run")
    assert "secure aggregation over at least 3 devices" in planned.out
    assert "the coordinator still checks" in planned.err
