"""Every pair of the compatibility table either trains or is rejected before any task starts.

All tests share one site with five proplets, a simulated phone and a child site. That site was
restored from a backup, which is how the pairs with a restore are covered. The pairs that combine
are packed into a few requests with many features each, and every request really trains. The only
exception is a script with DP or a budget: it needs PyTorch, so its test is marked `thorough`.
"""

import getpass
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import combinations, count, product
from pathlib import Path
from typing import Any

import httpx
import numpy as np
import pytest
from roost.cli import app
from roost.client import RoostError, connect
from roost.client.deployment import Roost
from roost.client.digits import Split, write_xy
from roost.client.mqtt.connection import decode_received
from roost.client.requests.defaults import default_image
from roost.protocol.round.feature_compatibility import Feature, find_conflict
from roost.protocol.round.privacy import DpSgd
from roost.protocol.task.presence import Presence
from roost.protocol.task.state import TaskState
from roost.protocol.task.topics import PRESENCE, STATE
from roost.site.state_dir import StateDir

from specs.generate.compatibility import ALTERNATIVES, find_conflict_between, with_required_features
from tests.support import cli
from tests.support.cli import start, up
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.system, pytest.mark.slow]

F = Feature
ROOT = Path(__file__).parents[3]
TRAINERS = ["proplet-1", "proplet-2", "proplet-3"]
GUARDED = TRAINERS[0]  # The device whose mounts have policies.
TESTER, RESERVE, PHONE, CHILD = "proplet-4", "proplet-5", "phone-1", "north"
POLICIES = {F.BUDGET: "b", F.SUM_POLICY: "s", F.ALLOWLIST: "a"}
MOUNTS = ["data" + "".join(marks) for marks in product(*(("", m) for m in POLICIES.values()))]
NUMPY_SCRIPT = """
import numpy as np
import roost.train as fl

model = {"layers.0.weight": np.zeros((2, 2), "f4"), "layers.0.bias": np.zeros(2, "f4")}
fl.evaluate(lambda: {"accuracy": 0.5, "loss": 1.0}, samples=80)
with fl.round(model, samples=400):
    for _ in range(fl.steps(1)):
        rate = fl.settings.get("lr", 0.1) * 1e-3
        model["layers.0.bias"] += rate * (1 + fl.settings.get("scaffold", 0))
"""
PRIVATE_SCRIPT = """
import roost.train as fl
import torch

model = torch.nn.Module()
model.layers = torch.nn.Sequential(torch.nn.Linear(2, 2))
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
x = torch.randn(400, 2)
rows = torch.utils.data.TensorDataset(x, (x[:, 0] > 0).long())
loader = fl.private(model, optimizer, torch.utils.data.DataLoader(rows, batch_size=32))
with fl.round(model, samples=len(rows)):
    for x, y in loader:
        optimizer.zero_grad()
        torch.nn.functional.cross_entropy(model.layers(x), y).backward()
        optimizer.step()
"""
SCRIPTS = dict.fromkeys(("data", "dataa", "datas", "datasa"), NUMPY_SCRIPT) | {
    "datab": PRIVATE_SCRIPT
}
#: For each feature of a request: its field, its command-line option, its Python argument, a value.
SETTINGS = {
    F.DP: ("epsilon", "--epsilon", "epsilon", 8.0),
    F.SECURE_AGGREGATION: ("sum_of", "--sum-of", "sum_of", 3),
    F.QUANTIZED_UPDATES: ("update_type", "--update-type", "update_type", "I8"),
    F.TOP_K: ("update_type", "--update-type", "update_type", "topk:0.5"),
    F.QUANTIZED_MODEL: ("model_type", "--model-type", "model_type", "I8"),
    F.MEAN_STRATEGY: ("strategy", "--strategy", "strategy", "fedadam"),
    F.PER_UPDATE_STRATEGY: ("strategy", "--strategy", "strategy", "normclip"),
    F.COORDINATE_STRATEGY: ("strategy", "--strategy", "strategy", "median"),
    F.ASYNC: ("max_staleness", "--late", "late", 2),
    F.WORK: ("work_s", "--work", "work_s", 0.01),
    F.RESERVE: ("reserve", "--reserve", "reserve", [RESERVE]),
    F.SCHEDULE: ("cron", "--at", "at", "* * * * *"),
    F.TEST_SET: ("test_on", "--test-on", "test_on", TESTER),
    F.LOCAL_BASELINES: ("local_baselines", "--local-baselines", "local_baselines", True),
}
PAIRS = [
    frozenset(pair)
    for pair in combinations(Feature, 2)
    if not any(set(pair) <= group for group in ALTERNATIVES)
]
REJECTED = [pair for pair in PAIRS if find_conflict_between(*pair)]
NEEDS_PYTORCH = {frozenset({F.SCRIPT, F.DP}), frozenset({F.SCRIPT, F.BUDGET})}


def cover_pairs() -> list[frozenset[Feature]]:
    """Return a few sets of features that contain every pair that combines."""
    allowed = [pair for pair in PAIRS if pair not in {*REJECTED, *NEEDS_PYTORCH}]
    open_pairs, groups = list(allowed), []
    while open_pairs:
        group = set(open_pairs[0])
        while candidates := [
            feature
            for feature in Feature
            if all(frozenset({feature, other}) in allowed for other in group)
            if any(frozenset({feature, other}) in open_pairs for other in group)
        ]:
            group.add(max(candidates, key=lambda f: sum({f, g} in open_pairs for g in group)))
        groups.append(frozenset(group))
        open_pairs = [pair for pair in open_pairs if not pair <= group]
    return groups


def label(features: frozenset[Feature]) -> str:
    return "+".join(feature.name.lower() for feature in Feature if feature in features)


@dataclass
class Request:
    """One request with some features, in the spelling of each interface."""

    features: frozenset[Feature]
    model: str = "shared"

    def __post_init__(self) -> None:
        features = self.features
        self.mount = "data" + "".join(m for policy, m in POLICIES.items() if policy in features)
        self.devices = [
            *TRAINERS,
            *[PHONE] * (F.PHONE in features),
            *[CHILD] * (F.SITE in features),
        ]
        # A quorum above the number of participants makes every round call the reserve.
        self.quorum = len(self.devices) + (F.RESERVE in features)
        hyperparams = {"dataset": self.mount, "holdout": 0.2, "epochs": 1}
        hyperparams |= {"scaffold": 1} if F.SCAFFOLD in features else {}
        self.settings = [
            ("model_uri", "--model", "model", self.model),
            ("rounds", "--rounds", "rounds", 1),
            ("participants", "--on", "participants", self.devices),
            ("k_of_n", "-k", "k", self.quorum),
            ("hyperparams", "--hyperparams", "hyperparams", hyperparams),
            ("timeout_s", "--round-time", "timeout_s", 90.0),
            *(setting for feature, setting in SETTINGS.items() if feature in features),
        ]
        if F.SCRIPT in features:  # Each mount has a program of the same name.
            self.settings.append(("program", "--program", "program", self.mount))

    @property
    def fields(self) -> dict[str, Any]:
        """The JSON body for the HTTP API."""
        return {field: value for field, _, _, value in self.settings}

    @property
    def arguments(self) -> dict[str, Any]:
        """The keyword arguments for the Python client."""
        return {argument: value for _, _, argument, value in self.settings}

    @property
    def command(self) -> list[object]:
        """The command line."""
        tunes = F.TUNING in self.features
        words: list[object] = ["tune", "--vary", "lr=0.1,0.5"] if tunes else ["experiment", "start"]
        for _, option, _, value in self.settings:
            text = ",".join(value) if isinstance(value, list) else value
            text = json.dumps(value) if isinstance(value, dict) else text
            words += [option] if value is True else [option, text]
        return words


@dataclass
class Site:
    """The running site."""

    client: Roost
    api: httpx.Client
    at: tuple[object, ...]
    numbers: Iterator[int]

    def new_model(self) -> str:
        """Create a model and return its name."""
        name = f"m{next(self.numbers)}"
        run("model", "init", "--arch", "mlp", "--layers", "2,2", "--model", name, *self.at)
        return name

    def activity(self) -> object:
        """Return all that a rejected request must leave unchanged."""
        budgets = [proplet.budgets for proplet in self.client.proplets()]
        return len(self.client.tasks()), len(self.client.experiments()), budgets

    def await_presences(self, names: list[str], is_ready: Any) -> None:
        """Wait until the presence of each device satisfies a condition."""
        with self.client.wire() as wire:
            for name in names:
                topic = PRESENCE.format(proplet_id=name)
                wire.subscribe(topic)
                wire.await_message(
                    lambda got, topic=topic: (
                        got.topic == topic and is_ready(decode_received(PRESENCE, got, Presence))
                    ),
                    DEADLINE_S,
                    f"{name} is not ready",
                )


def run(*args: object) -> None:
    assert app.main([str(arg) for arg in args]) == 0, args


def start_with_fast_clock(*args: object) -> Process[str]:
    argv = [sys.executable, "-m", "tests.system.cli.fast_clock", *map(str, args)]
    return Process(argv, cwd=ROOT, stdout=subprocess.PIPE, text=True)


def write_data(state: StateDir, devices: list[str]) -> None:
    for seed, (device, mount) in enumerate(product(devices, MOUNTS)):
        x = np.random.default_rng(seed).normal(size=(400, 2)).astype(np.float32)
        write_xy(state.mount(device, mount), Split(x, (x[:, 0] > 0).astype(np.int64)))


def set_policies(state: StateDir) -> None:
    for mount in MOUNTS[1:]:
        images = [f"--image={image}" for image in (default_image(), f"program:{mount}")]
        marks = mount.removeprefix("data")
        policy = [*["--epsilon=100"] * ("b" in marks), *["--sum-of=3"] * ("s" in marks)]
        allow = ("data", "allow", "--on", GUARDED, "--dataset", mount, "--state", state.root)
        run(*allow, *images, "--topic=fl/rounds/#", *policy)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("pairs")
    original, state, child = (StateDir.at(folder / name) for name in ("old", "state", "child"))
    proplets, at = [*TRAINERS, TESTER, RESERVE], ("--state", state.root)
    write_data(original, [*proplets, PHONE])
    write_data(child, ["proplet-1"])
    set_policies(original)
    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        patch.setenv("ROOST_TELEMETRY_S", "1")
        patch.setenv("ROOST_PHONE_HOST", "127.0.0.1")
        for name in ("ROOST_PHONE_PORT", "ROOST_PHONE_TRUST_PORT"):
            patch.setenv(name, str(free_port()))
        run("backup", folder / "site.backup", "--with-data", "--state", original.root)
        run("restore", folder / "site.backup", *at)
        user = ("--user", getpass.getuser())
        for name, script in SCRIPTS.items():
            (folder / f"{name}.py").write_text(script)
            command = ("--", sys.executable, folder / f"{name}.py")
            run("program", "allow", name, "--dataset", name, *user, *at, *command)
        with patch.context() as inner:
            inner.setattr(cli, "start", start_with_fast_clock)
            options = ("--phones", "--proplets", 5, "--port", free_port(), "--dashboard-port", 0)
            ready = stack.enter_context(up(state, *options))
        client = connect(state=state.root)
        run("model", "init", "--arch", "mlp", "--layers", "2,2", "--model", "shared", *at)
        phones = stack.enter_context(start("phone", "simulate", 1, "--json", *at))
        stack.callback(phones.terminate)
        upstream = ("--upstream", client.broker, "--site", CHILD)
        stack.enter_context(up(child, *upstream, "--proplets", 1, "--port", free_port()))
        api = stack.enter_context(
            httpx.Client(base_url=f"{ready['dashboard']}/api/v1", timeout=DEADLINE_S)
        )
        running = Site(client, api, at, count())
        running.await_presences(proplets, lambda presence: len(presence.programs) == len(SCRIPTS))
        running.await_presences([PHONE], lambda presence: presence.supports_secure_sums)
        running.await_presences([CHILD], lambda presence: presence.programs)
        yield running


def rejections(roost: cli.Roost, site: Site, request: Request) -> list[str]:
    """Submit a request through every interface, and return the messages that reject it."""
    before = site.activity()
    answer = roost(*request.command, *site.at)
    assert answer.code in (1, 2), answer
    messages = [answer.err]
    if F.TUNING not in request.features:  # Only the command can tune.
        with pytest.raises(RoostError) as raised:
            site.client.experiments.start(**request.arguments)
        response = site.api.post("/experiments", json=request.fields)
        assert response.status_code == {1: 409, 2: 422}[answer.code]
        messages += [str(raised.value), response.text]
    assert site.activity() == before
    return messages


@pytest.fixture(scope="module")
def restored_rejection(site: Site) -> str:
    """Return why a private request was rejected after the restore, then resume the budgets."""
    before = site.activity()
    with pytest.raises(RoostError) as raised:
        site.client.experiments.start(**Request(frozenset({F.BUDGET, F.DP})).arguments)
    assert site.activity() == before
    for mount in (name for name in MOUNTS if name.startswith("datab")):
        run("data", "budget", "--resume", "--dataset", mount, "--yes", *site.at)
    site.await_presences(
        [GUARDED], lambda presence: not any(item.problem for item in presence.budgets.values())
    )
    return str(raised.value)


def test_restored_budget_is_rejected_with_the_resume_command(restored_rejection):
    assert "`roost data budget --resume --dataset datab`" in restored_rejection


def assert_trains(roost: cli.Roost, site: Site, request: Request, *more: object) -> None:
    known = {state.experiment_id for state in site.client.experiments()}
    answer = roost(*request.command, *more, *site.at)
    assert answer.code == 0, answer.out + answer.err
    started = [state for state in site.client.experiments() if state.experiment_id not in known]
    assert len(started) == (2 if F.TUNING in request.features else 1)
    features = with_required_features(request.features)
    for state in started:
        assert (state.state, state.message) == ("completed", None)
        (outcome,) = site.client.experiments(state.experiment_id).rounds()
        assert list(outcome.verdicts.values()) == ["accepted"] * request.quorum
        assert (outcome.order.get("update_type") == "sum") == (F.SECURE_AGGREGATION in features)
        assert (outcome.privacy is not None) == (F.DP in features)
        if F.TEST_SET in features:
            assert site.client.rounds.outcome(f"{outcome.round_id}.test").base_evaluation


@pytest.mark.usefixtures("restored_rejection")
@pytest.mark.parametrize("features", cover_pairs(), ids=label)
def test_features_that_combine_train_a_model(roost, site, features):
    """Every device's update counts, and the requested protection is in force (COMPAT-001)."""
    assert find_conflict(with_required_features(features)) is None
    features |= {F.DP} if F.BUDGET in features else set()
    update_types = {F.SECURE_AGGREGATION, F.SUM_POLICY, F.QUANTIZED_UPDATES, F.TOP_K}
    needs_type = F.QUANTIZED_MODEL in features and not features & update_types
    more = ("--update-type", "F16") if needs_type else ()
    assert_trains(roost, site, Request(features, site.new_model()), *more)


@pytest.mark.thorough
@pytest.mark.usefixtures("restored_rejection")
def test_a_private_script_trains_on_a_budget(roost, site):
    pytest.importorskip("opacus")
    request = Request(frozenset({F.SCRIPT, F.DP, F.BUDGET}), site.new_model())
    assert_trains(roost, site, request)


@pytest.mark.usefixtures("restored_rejection")
@pytest.mark.parametrize("features", REJECTED, ids=label)
def test_features_that_conflict_are_rejected_by_every_interface(roost, site, features):
    """No task starts and no budget is spent (COMPAT-001, COMPAT-002, WORK-007, DP-008)."""
    conflict = find_conflict_between(*features)
    request = Request(features | ({F.DP} if features == {F.BUDGET, F.SITE} else set()))
    if F.TEST_SET in features:  # The policy is the test device's own.
        request.devices[:] = [TESTER, RESERVE, PHONE]
        request.settings[-1] = (*SETTINGS[F.TEST_SET][:3], GUARDED)
    for message in rejections(roost, site, request):
        assert conflict.summary in message


@pytest.mark.usefixtures("restored_rejection")
def test_a_test_device_without_a_policy_evaluates_a_private_run(roost, site):
    features = frozenset({F.TEST_SET, F.SUM_POLICY, F.BUDGET, F.DP})
    assert_trains(roost, site, Request(features, site.new_model()))


@pytest.mark.usefixtures("restored_rejection")
def test_the_advice_for_a_budget_suits_the_command(roost, site):
    """An experiment can add --epsilon, and tuning cannot (COMPAT-003)."""
    for message in rejections(roost, site, Request(frozenset({F.BUDGET}))):
        assert "add --epsilon" in message
    (message,) = rejections(roost, site, Request(frozenset({F.BUDGET, F.TUNING})))
    assert "add --epsilon" not in message
    assert "`roost experiment start --epsilon`" in message


@pytest.mark.parametrize("features", [{F.SUM_POLICY, F.QUANTIZED_UPDATES}, {F.BUDGET}], ids=label)
def test_refusing_device_only_warns_if_quorum_is_reachable(roost, site, features):
    """COMPAT-002."""
    request = Request(frozenset(features), site.new_model())
    command = [*request.command]
    command[command.index("--on") + 1] = f"{GUARDED},{TESTER},{RESERVE}"
    answer = roost(*command, "-k", 2, *site.at)
    assert (answer.code, f"warning: {GUARDED} cannot take part" in answer.err) == (0, True)


def test_tuning_validates_all_trials_before_starting(roost, site):
    request = Request(frozenset({F.TUNING, F.SECURE_AGGREGATION}))
    before = site.activity()
    answer = roost(*request.command, "--vary", "strategy=fedavg,median", *site.at)
    assert "cannot combine secure aggregation" in answer.err
    assert site.activity() == before


@pytest.mark.usefixtures("restored_rejection")
@pytest.mark.parametrize(
    ("mount", "fields"),
    [
        ("datab", {"update_type": "topk:0.1"}),
        ("datab", {"update_type": "sum", "strategy": "median"}),
        ("databs", {"update_type": "I8"}),
    ],
)
def test_invalid_directly_published_round_charges_no_budget(site, mount, fields):
    """COMPAT-005."""
    dp_sgd = DpSgd(noise=2, rate=0.1, steps=5, clip=1, count_noise=40, input="private_model")
    round_id = f"raw-{next(site.numbers)}"
    start = {
        "round_id": round_id,
        "model_uri": "fl/models/shared_v0",
        "task_wasm_image": default_image(),
        "participants": TRAINERS if "strategy" in fields else [GUARDED],
        "k_of_n": 3 if "strategy" in fields else 1,
        "hyperparams": {"dataset": mount, "dp_sgd": dp_sgd.model_dump(exclude_none=True)},
    }
    budgets = [proplet.budgets for proplet in site.client.proplets()]
    with site.client.wire() as wire:
        task = STATE.format(task_id=f"{round_id}:{GUARDED}")
        wire.subscribe(task, f"fl/rounds/{round_id}/complete", retained=False)
        wire.publish("fl/rounds/start", json.dumps(start | fields).encode())

        def is_answer(received):
            if received.topic == task:
                return decode_received(STATE, received, TaskState).state.final
            return round_id.encode() in received.payload  # The coordinator refused the start.

        answer = wire.await_message(is_answer, DEADLINE_S, "the request got no answer")
    assert b"cannot combine" in answer.payload or b"data_refused" in answer.payload
    assert [proplet.budgets for proplet in site.client.proplets()] == budgets
