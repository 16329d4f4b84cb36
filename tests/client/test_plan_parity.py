"""An experiment gets one plan, whether it runs the guest, a program or a project.

The client completes the first two requests and the coordinator's core the third. The real command
talks to that core through an in-memory broker, and a dry run must predict each result.
"""

import json
import shlex
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.cli.commands.experiment import start
from roost.cli.options import CommandContext
from roost.client.projects.lock_file import Lock
from roost.coordinator.adapters.message_decoding import MessageDecoder
from roost.coordinator.core.events import (
    EvaluationArrived,
    InitialModelFetched,
    ModelAdoptionRequested,
)
from roost.protocol.round import topics
from roost.protocol.round.messages import Adopt, EvaluationStart, ModelIndex, ModelLine
from roost.protocol.round.privacy import Gaussian, Spent
from roost.protocol.round.promotion import Promotion
from roost.protocol.task.projects import ProjectStatus

from tests.coordinator.fleet import Fleet
from tests.dashboard import messages
from tests.dashboard.conftest import DashboardHarness
from tests.support.model_versions import version

CODE = {"guest": "", "program": "--program p", "project": "./study"}
SPENT = Spent(epsilon=0.1, delta=1e-5, gaussian=(Gaussian(noise=50, rate=1, steps=1),))
MODEL = ModelLine(
    latest=2,
    versions=(version(0), version(1, "a:0001", privacy=SPENT), version(2, "b:0001", privacy=SPENT)),
    promotions=(Promotion(sequence=1, version=1, sha256="1" * 64, time="2026-01-01T00:00:00Z"),),
)
"""Version 1 is in production, and version 2 was rejected."""
V0, V1, V2 = (entry.topic for entry in MODEL.versions)
DEVICE = {
    "runtimes": ("wasm", "program", "projects", "sums"),
    "mounts": ("train", "fruit", "patients"),
    "sums_of": {"patients": 3},
}
SCRIPT = "import roost.train as fl\nwith fl.round({}, samples=fl.settings['n']):\n    pass\n"


class Site:
    """The devices a to d, which approve every project, and a coordinator's core."""

    def __init__(self, harness):
        self.harness, self.sent, self.core = harness, [], Fleet()
        self._decode = MessageDecoder(None)
        self._session = harness.broker.session()
        self._session.start()
        self._session.subscribe("#", self._receive)

    def reset(self):
        """Return to a site without experiments and projects."""
        self.core = Fleet()
        self.core.connect()
        self.harness.publish(
            messages.retained_message(topics.EXPERIMENT_STATE, None, experiment_id="x")
        )
        self._announce(
            messages.retained_message(topics.MODEL_INDEX, ModelIndex(models={"m": MODEL}))
        )
        self.core.handle(ModelAdoptionRequested(self.core.now, Adopt(name="m", version=2)))
        self._announce_devices()
        self.sent.clear()

    def _announce(self, message):
        self.harness.publish(message)
        self.core.handle(self._decode(message, self.core.now))

    def _announce_devices(self, *projects):
        programs = ("p", *(project.digest for project in projects))
        for name, room in zip("abcd", ("lab", "lab", "lab", "attic"), strict=True):
            card = {"labels": {"room": room}, "programs": programs, "projects": projects}
            self._announce(messages.presence(name, **card, **DEVICE))
        self.core.advance_time(2)

    def _receive(self, received, token):
        self._session.ack(token)
        self.sent.append(received.topic)
        if received.topic == "tasks/launch":
            task = json.loads(received.payload)
            name, digest = task["task_id"], task["inputs"][0]["blob"].rpartition("/")[2]
            self.harness.publish(messages.task(name))
            ready = ProjectStatus(name="study", digest=digest, state="ready", delivery=name)
            self._announce_devices(ready)
        elif received.topic == topics.ROUND_EVALUATE.template:
            request = EvaluationStart.decode(received.payload)
            self.core._answer(Publish(received.topic, received.payload))
            self._count_rows()
            self._relay(topics.ROUND_COMPLETE.format(round_id=request.round_id))
        elif received.topic == topics.EXPERIMENT_START.template:
            self.core.handle(self._decode(received, self.core.now))
            self._confirm_shapes()
            self._count_rows()
            self._relay(topics.EXPERIMENT_STATE.format(experiment_id="x"))

    def _confirm_shapes(self):
        for payload in self.core.published_on(topics.INITIAL_MODEL_START.template):
            name = json.loads(payload)["order_id"]
            self.core.handle(InitialModelFetched(self.core.now, name, has_same_shapes=True))
        self.core.advance_time(1)

    def _count_rows(self):
        for name, request in list(self.core.starts.items()):
            for device in request.participants if name.startswith("rows") else ():
                rows = {"num_samples": 500}
                self.core.handle(
                    EvaluationArrived(self.core.now, name, device, rows, is_private=True)
                )
        self.core.advance_time(1)

    def _relay(self, topic):
        self.harness.broker.route(Publish(topic, self.core.published_on(topic)[-1], retain=True))


@pytest.fixture(scope="module")
def site():
    return Site(DashboardHarness())


@pytest.fixture
def run(site, roost, monkeypatch):
    """Return a function that runs `roost experiment start` on a reset site."""
    monkeypatch.setattr(CommandContext, "connect", lambda _: site.harness.watch.sharing.wire())
    for name, result in {  # The models have no files, and the project no dependencies.
        "requests.defaults.check_guest_can_train": {},
        "tabular.model_builder.check_guest_can_train": {},
        "requests.defaults.check_guest_request": None,
        "requests.privacy_notices.model_schema": None,
        "requests.differential_privacy._schema": None,
        "projects.lock_file.lock_dependencies": Lock(),
    }.items():
        monkeypatch.setattr(f"roost.client.{name}", lambda *_, result=result: result)
    Path("study").mkdir()
    Path("study/pyproject.toml").write_text('[project]\nname = "study"\nversion = "1"\n')
    Path("study/train.py").write_text(SCRIPT)
    Path("options.json").write_text('{"rounds": 7, "max_samples": 99}')

    def run_command(flags, code=0):
        site.reset()
        result = roost("experiment", "start", "--id", "x", "--model", "m", *shlex.split(flags))
        assert result.code == code, result.out + result.err
        return result

    return run_command


def assert_nothing_was_requested(site):
    assert not [topic for topic in site.sent if topic.startswith(("fl/", "tasks/", "blobs/"))]


OPTIONS = [
    ("", {"model_uri": V2, "participants": list("abcd"), "k_of_n": 4}),
    ("--promote", {"model_uri": V1}),
    ("--promote --fresh", {"model_uri": V0}),
    (f"--promote --model {V2}", {"model_uri": V2}),
    ("--model m@production --local-baselines", {"model_uri": V1}),
    ("--promote --model-type I8 --update-type I8", {"model_uri": topics.quantized_topic(V1)}),
    ("--on a,b -k 1 --round-time 90 --guest-time 60", {"k_of_n": 1, "timeout_s": 90}),
    ("--on room=lab --on-timeout aggregate --min-updates 2", {"participants": list("abc")}),
    ("--test-on d --evaluate-every 2", {"participants": list("abc"), "k_of_n": 3}),
    ("--reserve d --reserve-after 9", {"participants": list("abc")}),
    ("--per-round 60% --choose fair", {"participants_per_round": 3, "k_of_n": 3}),
    ("--per-round 3 -k 2 --late 1", {"participants_per_round": 3, "k_of_n": 2}),
    ("--at-least 2 --idle --on-power", {"participants": [], "at_least": 2}),
    ("--at 02:00 --zone UTC --within 60 --promote", {"model_uri": V1, "at_least": 1}),
    ("--sum-of 4 --sum-encoding wide", {"sum_of": 4, "sum_encoding": "wide"}),
    ("--dataset patients", {"update_type": "sum", "sum_of": 3}),
    ("--dataset patients --idle", {"sum_of": 3, "at_least": 3}),
    ("--work 100 --strategy fedadam --on-worse rollback", {"work_s": 100}),
    ("--file options.json --until patience=3 --objective min:loss", {"rounds": 7}),
    ("""--hyperparams '{"lr": 0.5}' --rounds 3""", {"hyperparams": {"lr": 0.5}}),
    ("--set lr=0.5 --secure-aggregation", {"hyperparams": {"lr": 0.5}, "update_type": "sum"}),
    ("--epsilon 3 --fresh", {"model_uri": V0}),
    ("--epsilon 3 --promote --test-on d", {"model_uri": V1}),
    ("--epsilon 3 --evaluate-every 5 --per-round 50% --at-least 2", {"k_of_n": 2}),
    ("--arch mlp", {"rounds": 10}),
]
WITHOUT_EFFECT_ON_THE_PLAN = {
    *("--id", "--detach", "--dry-run", "--program", "--image", "--signing-key"),
    *("--approval-timeout", "--tensorboard", "--mlflow"),
    *("--json", "--state", "--team", "--broker", "--timeout", "-h"),
}


def test_every_option_is_compared():
    used = {word for flags, _ in OPTIONS for word in flags.split()} | WITHOUT_EFFECT_ON_THE_PLAN
    options = [option for option in start.params if not getattr(option, "hidden", True)]
    assert [option.opts for option in options if used.isdisjoint(option.opts)] == []


@pytest.mark.parametrize(("flags", "expected"), OPTIONS, ids=[flags for flags, _ in OPTIONS])
def test_guest_program_and_project_follow_the_plan_of_the_dry_run(site, run, flags, expected):
    """EXP-066, EXP-067."""
    orders = {}
    for kind, code in CODE.items():
        plan = run(f"{code} {flags} --dry-run --json").json[-1]["request"]
        assert_nothing_was_requested(site)
        run(f"{code} {flags} --detach")
        state = site.core.experiment("x")
        assert (state.state, state.waiting) == ("running", None), state.message
        order = orders[kind] = state.order
        assert {name: order.get(name) for name in expected} == expected, kind
        if epsilon := plan.pop("epsilon", None):
            assert order["hyperparams"]["dp_sgd"]["epsilon"] == epsilon
        assert {name: order.get(name) for name in plan} == plan, kind
        del order["task_wasm_image"]
        order.pop("sum_encoding", None)  # Its default depends on what the code is known to support.
    assert orders["project"] == orders["program"]
    for order in orders.values():  # The guest needs its dataset, and has other DP-SGD defaults.
        order.get("among", {}).pop("mount", None)
        order.pop("hyperparams") if "--epsilon" in flags else None
    assert orders["guest"] == orders["program"]


def test_guest_keeps_held_out_rows_under_noise_only_if_scores_are_requested(site, run):
    for flags, holdout in (("", 0), ("--promote", None), ("--evaluate-every 5", None)):
        run(f"--epsilon 0.5 --fresh --detach {flags}")
        assert site.core.experiment("x").order["hyperparams"].get("holdout") == holdout


@pytest.mark.parametrize("flags", ["--program p", "./study", "./study --dry-run"])
def test_private_script_that_cannot_be_scored_is_rejected_before_the_row_count(site, run, flags):
    assert "promotion needs scores" in run(f"{flags} --epsilon 3 --promote", code=1).err
    assert_nothing_was_requested(site)


def test_project_names_the_version_that_it_trains(site, run):
    assert "continues m_v1" in run("./study --promote --detach").err
    assert site.core.starts["x:0001"].model_uri == V1


@pytest.mark.parametrize(
    ("flags", "texts"),
    [
        ("--promote -k 3", ["m_v1, the version in production", "updates from 3", "up to 24 h"]),
        ("--on a,b --round-time 90", ["the newest version", "participants  a, b", "90 s"]),
        ("--program p --model new", ["new_v0, a new model", "run the program on one device"]),
        ("--dataset fruit --model new --epsilon 2", ["ask the devices for their", "epsilon 2"]),
        ("./study --fresh --idle", ["0 of 4 devices ready; a, b, c, d: not sent", "a new model"]),
    ],
)
def test_dry_run_lists_the_steps_that_it_skips(site, run, flags, texts):
    """EXP-067."""
    printed = run(f"{flags} --dry-run").out
    assert [text for text in texts if text not in printed] == []
    assert_nothing_was_requested(site)


def test_dry_run_warns_about_a_programs_misspelled_dataset(run):
    assert "no device has" not in run("--program p --dataset fruit --dry-run").err
    warning = run("--program p --dataset friut --dry-run").err
    assert "no device has a dataset 'friut'" in warning
    assert "available: fruit, patients, train" in warning


def test_dry_run_names_the_participants_that_are_offline(site, run, monkeypatch):
    assert "offline" not in run("--program p --on a,b --dry-run").err
    monkeypatch.setattr(site, "reset", lambda: None)
    site._announce(messages.presence("b", status="offline", **DEVICE))
    assert "offline now: b. A round waits" in run("--program p --on a,b --dry-run").err


def test_command_sdk_and_rest_api_give_the_same_plan(site, run):
    plan = run("--program p --fresh --per-round 2 --epsilon 3 --dry-run --json").json[-1]
    options = {"program": "p", "fresh": True, "epsilon": 3}
    sdk = site.harness.watch.sharing.roost().experiments
    assert sdk.plan("x", model="m", per_round=2, **options).model_dump(mode="json") == plan
    body = {"experiment_id": "x", "model_uri": "m", "participants_per_round": 2, **options}
    assert site.harness.call("POST", "/api/v1/previews", json=body).json()["plan"] == plan
    missing = {**body, "model_uri": "fl/models/m_v9", "epsilon": None, "fresh": None}
    rejected = site.harness.call("POST", "/api/v1/previews", json=missing).json()
    assert (rejected["plan"], "no model fl/models/m_v9" in rejected["problem"]) == (None, True)
    assert_nothing_was_requested(site)
