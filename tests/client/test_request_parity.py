"""The command, the SDK and the REST API publish, reject and warn about a request alike.

All three use one in-memory broker, on which stand-ins for the services accept every request.
The tests under "Released differences" list where they differ on purpose.
"""

import json
import shlex
import warnings
from dataclasses import dataclass, field, replace
from hashlib import sha256

import numpy as np
import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.cli.options import CommandContext
from roost.client.errors import RoostError
from roost.client.schedules import set_schedule
from roost.protocol.round.formats.model import Model, ModelFormat, digest, encode_model, parse_model
from roost.protocol.round.messages import ModelIndex, ModelLine
from roost.protocol.round.topics import MODEL_INDEX
from roost.protocol.task.request import MAX_DEADLINE_S
from roost.protocol.task.schedule import SetSchedule
from roost.protocol.task.topics import WORKLOADS_STATE
from roost.protocol.task.workloads import DeviceTopics, WorkloadsState

from tests.dashboard import messages
from tests.dashboard.conftest import DashboardHarness
from tests.dashboard.test_actions import stub_responder
from tests.support.model_versions import version

EXIT_CODES = {200: 0, 201: 0, 409: 1, 422: 2}
FIELD_NAMES = {
    "model": "model_uri",
    "image": "task_wasm_image",
    "k": "k_of_n",
    "per_round": "participants_per_round",
    "late": "max_staleness",
    "at": "cron",
}
"""The message field for each training option that has another name in Python."""
DEVICE = {
    "programs": ("p", "trusted"),
    "mounts": ("train", "fruit", "patients"),
    "sums_of": {"patients": 3},
    "readers": {"patients": {"program:p": 3, "program:trusted": 0}},
}
OWN_TOPICS = DeviceTopics(read=("outputs/{proplet}/#",), write=("outputs/{proplet}/#",))
MODELS = {"m": ModelLine(latest=1, versions=(version(0), version(1)))}
RETAINED = (
    messages.presence("a", labels={"room": "lab"}, **DEVICE),
    messages.presence("b", **DEVICE),
    messages.presence("c", **DEVICE),
    messages.presence("away", "offline"),
    messages.retained_message(MODEL_INDEX, ModelIndex(models=MODELS)),
    messages.retained_message(WORKLOADS_STATE, WorkloadsState(device_topics=OWN_TOPICS)),
    *(
        ReceivedMessage(state("x").topic, b"")
        for state in (
            messages.open_round_state, messages.round_outcome, messages.experiment,
            messages.task, messages.schedule
        )
    ),
)  # fmt: skip


@dataclass
class Outcome:
    """The outcome of a request. `code` is the exit code, or its equivalent."""

    code: int = 0
    error: str | None = None
    notes: list = field(default_factory=list)
    published: list = field(default_factory=list)


def accept_schedule(request):
    state = messages.schedule("x")
    checksum = sha256(request.payload).hexdigest().encode()
    return replace(state, payload=state.payload.replace(b"a" * 64, checksum))


def accept_model(request):
    first = version(0).model_copy(update={"digest": digest(parse_model(request.payload).tensors)})
    return messages.retained_message(
        MODEL_INDEX, ModelIndex(models={"x": ModelLine(latest=0, versions=(first,))})
    )


@pytest.fixture(scope="module")
def site():
    """A dashboard, and the lists of requests that the services have received."""
    harness = DashboardHarness()
    services = {
        "fl/rounds/start": lambda _: messages.open_round_state("x"),
        "fl/experiments/start": lambda _: messages.experiment("x"),
        "fl/models/publish": accept_model,
        "tasks/launch": lambda _: messages.task("x"),
        "tasks/schedules/x/set": accept_schedule,
    }
    return harness, [stub_responder(harness, *service) for service in services.items()]


class FrontEnds:
    """Senders of one request through the command, the SDK and the REST API, in that order."""

    def __init__(self, site, command, caplog):
        self.harness, self._inboxes = site
        self._run_command, self._caplog = command, caplog
        self.sdk = self.harness.watch.sharing.roost()
        self.retained = [*RETAINED]

    def training(self, kind, flags, options):
        """Start a round or an experiment."""
        options = {"model": "m", f"{kind}_id": "x", **options}
        body = {FIELD_NAMES.get(name, name): value for name, value in options.items()}
        return self._send(
            f"{kind} start --detach --id x --model m {flags}",
            lambda: getattr(self.sdk, f"{kind}s").start(**options),
            {"method": "POST", "path": f"/api/v1/{kind}s", "json": body},
        )

    def task(self, flags, fields):
        """Launch a task."""
        return self._send(
            f"task run --detach --id x {flags}",
            lambda: self.sdk.tasks.launch(task_id="x", **fields),
            {"method": "POST", "path": "/api/v1/tasks", "json": {"task_id": "x", **fields}},
        )

    def schedule(self, flags, fields, cron="0 3 * * *", zone="UTC"):
        """Create a schedule for a task."""
        body = {"cron": cron, "task": fields, **({"zone": zone} if zone else {})}

        def call():
            with self.sdk.wire() as connection:
                set_schedule(connection, "x", SetSchedule(**body), 30)

        return self._send(
            f"schedule add x '{cron}' {flags}" + (f" --zone {zone}" if zone else ""),
            call,
            {"method": "PUT", "path": "/api/v1/schedules/x", "json": body},
        )

    def model(self, name, file):
        """Upload a model from the working directory."""
        path = f"/api/v1/models/{name}?file={file.name}"
        return self._send(
            f"model push {file.name} --model {name}",
            lambda: self.sdk.models.push(file.name, name),
            {"method": "PUT", "path": path, "content": file.read_bytes()},
            lambda payload: digest(parse_model(payload).tensors),
        )

    def command(self, line):
        """Run a command that has no equivalent in the SDK or the REST API."""
        return self._send(line, None, None)[0]

    def _send(self, line, call, http, decode=json.loads):
        outcomes = []
        for send, request in ((self._command, line), (self._sdk, call), (self._rest, http)):
            if request is None:
                continue
            self.harness.publish(*self.retained)
            for inbox in self._inboxes:
                inbox.clear()
            outcome = send(request)
            outcome.published = [decode(sent.payload) for inbox in self._inboxes for sent in inbox]
            # An HTTP error has no notes.
            outcomes.append(replace(outcome, notes=[]) if outcome.error else outcome)
        return outcomes

    def _command(self, line):
        self._caplog.clear()
        words = shlex.split(line)
        result = self._run_command(*words[:2], "--json", *words[2:])
        notes = [json.loads(note)["note"] for note in result.err.splitlines()]
        return Outcome(result.code, result.json[-1].get("error"), [*notes, *self._logged()])

    def _logged(self):
        return [text for name, _, text in self._caplog.record_tuples if name == "roost.client"]

    def _sdk(self, call):
        self._caplog.clear()
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("ignore")
            warnings.simplefilter("always", UserWarning)
            try:
                call()
            except RoostError as error:
                return Outcome(error.exit_code, str(error))
        return Outcome(notes=[*(str(warning.message) for warning in caught), *self._logged()])

    def _rest(self, request):
        response = self.harness.call(**request, headers={"Prefer": "handling=strict"})
        body = response.json()
        return Outcome(EXIT_CODES[response.status_code], body.get("detail"), body.get("notes", []))


@pytest.fixture
def front_ends(site, roost, caplog, monkeypatch):
    monkeypatch.setattr(CommandContext, "connect", lambda _: site[0].watch.sharing.wire())
    for module in ("requests.defaults", "tabular.model_builder"):  # The models have no files.
        monkeypatch.setattr(f"roost.client.{module}.check_guest_can_train", lambda *_: {})
    monkeypatch.setattr("roost.client.requests.privacy_notices.model_schema", lambda *_: None)
    monkeypatch.setattr("roost.client.requests.defaults.check_guest_request", lambda *_: None)
    return FrontEnds(site, roost, caplog)


def assert_same(outcomes, code, evidence):
    """Assert that the outcomes are equal, have this exit code, and contain a text."""
    command, sdk, rest = outcomes
    assert sdk == command
    assert rest == command
    assert (command.code, len(command.published)) == (code, 0 if code else 1), command
    assert evidence in f"{command.error} {command.notes} {command.published}"


@pytest.mark.parametrize("kind", ["round", "experiment"])
@pytest.mark.parametrize(
    ("flags", "options", "code", "evidence"),
    [
        ("", {}, 0, "not invited because offline: away"),
        ("--on a,b -k 1", {"participants": ["a", "b"], "k": 1}, 0, "'k_of_n': 1"),
        ("--on room=lab", {"labels": {"room": "lab"}}, 0, "'participants': ['a']"),
        ("--reserve away", {"reserve": ["away"]}, 0, "reserve devices offline: away"),
        ("--dataset fruit", {"data": "fruit"}, 0, "'dataset': 'fruit'"),
        ("--dataset patients --program p",
     {"data": "patients", "program": "p"}, 0, "owners require"),
        ("--sum-of 3", {"sum_of": 3}, 0, "each update is masked"),
        ("--model-type I8 --update-type I8", {"model_type": "I8", "update_type": "I8"}, 0, "/I8/"),
        ("--model other", {"model": "other"}, 2, "there is no model 'other'"),
        ("--on room=attic", {"labels": {"room": "attic"}}, 2, "no online proplet"),
        ("--image app.wasm", {"image": "app.wasm"}, 2, "not an image reference"),
        ("--sum-of 3 --strategy median", {"sum_of": 3, "strategy": "median"}, 1, "cannot"),
        ("""--dataset fruit --hyperparams '{"dataset": "train"}'""",
         {"data": "fruit", "hyperparams": {"dataset": "train"}}, 2, "name the dataset 'train'"),
    ],
)  # fmt: skip
def test_training_request_has_the_same_outcome_everywhere(
    front_ends, kind, flags, options, code, evidence
):
    assert_same(front_ends.training(kind, flags, options), code, evidence)


@pytest.mark.parametrize(
    ("flags", "options", "code", "evidence"),
    [
        ("", {}, 0, "'rounds': 10"),
        ("--fresh", {"fresh": True}, 0, "m_v0"),
        ("--per-round 50%", {"per_round": "50%"}, 0, "'participants_per_round': 2"),
        ("--idle --on room=lab", {"idle": True, "labels": {"room": "lab"}}, 0, "'among'"),
        ("--at '*/45 * * * *' --zone UTC", {"at": "*/45 * * * *", "zone": "UTC"}, 0, "warning: "),
        ("--until accuracy=97 --program p", {"until": {"accuracy": 97}, "program": "p"}, 0, "97"),
        ("--objective min:mse", {"objective": "min:mse"}, 0, "min:mse"),
        ("--objective dice", {"objective": "dice"}, 2, "max:METRIC or min:METRIC"),
        ("--per-round 150%", {"per_round": "150%"}, 2, "must be a count"),
        ("--at noon", {"at": "noon"}, 2, "invalid time"),
        ("--late 2", {"late": 2}, 2, "need a quorum"),
        ("--promote", {"promote": True}, 0, ""),
        ("--test-on nobody", {"test_on": "nobody"}, 2, "unknown proplet"),
    ],
)
def test_experiment_option_has_the_same_outcome_everywhere(
    front_ends, flags, options, code, evidence
):
    assert_same(front_ends.training("experiment", flags, options), code, evidence)


PATIENTS = {"mounts": ["patients"]}
STREAM = {"proplet": "a", "stream": {"topics": ["in"], "to": "out"}}


@pytest.mark.parametrize("kind", ["task", "schedule"])
@pytest.mark.parametrize(
    ("flags", "fields", "code", "evidence"),
    [
        ("program:p 1 --env A=b", {"args": ["1"], "env": {"A": "b"}}, 0, "'env': {'A': 'b'}"),
        ("program:p --on typo", {"proplet": "typo"}, 0, "typo was never seen"),
        ("program:p --all", {"proplets": "all"}, 0, "skipped: away"),
        ("program:p --all --dataset patients", {"proplets": "all", **PATIENTS}, 0, "sum-server/x"),
        ("program:trusted --on a --dataset patients", {"proplet": "a", **PATIENTS}, 0, "None []"),
        ("program:p --on a --read in --publish out --deadline 60",
         {**STREAM, "deadline_s": 60}, 0, "will receive nothing on in"),
        ("program:p --in n=topic:t", {"inputs": [{"name": "n", "topic": "t"}]}, 0, "not read t"),
        ("program:p --on a --dataset patients", {"proplet": "a", **PATIENTS}, 2, "at least 3"),
        ("app.wasm", {}, 2, "not an image reference"),
    ],
)  # fmt: skip
def test_task_request_has_the_same_outcome_everywhere(
    front_ends, kind, flags, fields, code, evidence
):
    outcomes = getattr(front_ends, kind)(flags, {"image": flags.split()[0], **fields})
    assert_same(outcomes, code, evidence)


@pytest.mark.parametrize(
    ("guess", "documented"),
    [
        ("task run --detach --id x -- p", "task run --detach --id x program:p"),
        ("service start --id x --on a p", "service start --id x --on a program:p"),
        ("schedule add x --cron '0 3 * * *' -- p", "schedule add x '0 3 * * *' program:p"),
        ("schedule add --cron=@daily x program:p 1", "schedule add x @daily program:p 1"),
        ("schedule add x p 1 2 3 --cron @daily", "schedule add x @daily program:p 1 2 3"),
    ],
)
def test_guessed_spelling_sends_the_documented_request(front_ends, guess, documented):
    sent, expected = (front_ends.command(line) for line in (guess, documented))
    assert (sent.code, len(sent.published)) == (0, 1), sent
    assert sent.published == expected.published


def test_bare_command_name_is_explained_unless_a_device_allows_it(front_ends):
    unknown = front_ends.command("task run date")
    assert (unknown.code, unknown.published) == (2, [])
    assert "`roost program allow date -- date`, then write program:date" in unknown.error
    assert "not appended" in str(front_ends.command("task run --detach --id x p 1").notes)


@pytest.mark.parametrize("noun", ["task", "service"])
def test_show_of_an_unknown_id_names_the_same_command_group(front_ends, noun):
    assert f"`roost {noun} list`" in front_ends.command(f"{noun} show nothing").error


def test_misleading_cron_step_gets_the_same_warning_everywhere(front_ends):
    outcomes = front_ends.schedule("program:p", {"image": "program:p"}, "*/45 * * * *")
    assert_same(outcomes, 0, "warning: ")


def test_repeated_task_id_is_rejected_everywhere(front_ends):
    front_ends.retained.append(messages.task("x", "succeeded"))
    assert_same(front_ends.task("program:p", {"image": "program:p"}), 1, "was launched before")


TENSORS = {"w": np.ones(4, np.float32)}


@pytest.mark.parametrize(
    ("name", "length", "code", "evidence"),
    [
        ("x", None, 0, digest(TENSORS)),
        ("m", None, 1, "already exists"),
        ("a.b", None, 2, "invalid model name"),
        ("x", -4, 2, "own.safetensors"),
        ("x", 0, 2, "own.safetensors"),
    ],
)
def test_model_upload_has_the_same_outcome_everywhere(
    front_ends, tmp_path, name, length, code, evidence
):
    file = tmp_path / "own.safetensors"
    file.write_bytes(encode_model(Model(ModelFormat.SAFETENSORS, TENSORS))[:length])
    assert_same(front_ends.model(name, file), code, evidence)


# Released differences, on which programs may rely.


def test_accuracy_above_one_is_an_error_in_the_command_and_a_warning_elsewhere(front_ends):
    options = {"until": {"accuracy": 97}}
    command, sdk, rest = front_ends.training("experiment", "--until accuracy=97", options)
    assert (command.code, command.published) == (2, [])
    assert sdk == rest
    assert f"warning: {command.error}" in sdk.notes
    assert sdk.published[0]["until"] == {"accuracy": 97}


@pytest.mark.parametrize("kind", ["round", "experiment"])
def test_repeated_id_shows_the_outcome_in_the_command_and_is_an_error_elsewhere(front_ends, kind):
    front_ends.retained += [
        messages.round_outcome("x", base_model=messages.model(1)),
        messages.experiment("x", "completed"),
    ]
    command, sdk, rest = front_ends.training(kind, "", {})
    assert command == Outcome(notes=[f"{kind} x was started before; showing its outcome"])
    assert sdk == rest == Outcome(1, f"{kind} x already exists: choose another id")


def test_time_zone_defaults_to_local_for_options_and_to_utc_for_message_fields(
    front_ends, monkeypatch
):
    for module in ("cli.request_fields", "cli.commands.tasks.schedule", "client.experiments"):
        monkeypatch.setattr(f"roost.{module}.local_time_zone", lambda: "Asia/Tokyo")

    def zones(outcomes):
        return [outcome.published[0].get("zone", "UTC") for outcome in outcomes]

    experiments = front_ends.training("experiment", "--at 02:00", {"at": "02:00"})
    assert zones(experiments) == ["Asia/Tokyo", "Asia/Tokyo", "UTC"]
    schedules = front_ends.schedule("program:p", {"image": "program:p"}, zone=None)
    assert zones(schedules) == ["Asia/Tokyo", "UTC", "UTC"]


def test_stream_gets_the_longest_deadline_only_from_the_read_flag(front_ends):
    flags = "program:p --on a --read in --publish out"
    command, sdk, rest = front_ends.task(flags, {"image": "program:p", **STREAM})
    assert sdk == rest != command
    assert command.published == [{**sdk.published[0], "deadline_s": MAX_DEADLINE_S}]


@pytest.mark.parametrize("kind", ["task", "schedule"])
@pytest.mark.parametrize(("flags", "fields"), [("", {}), ("--online", {"proplets": "online"})])
def test_task_becomes_a_sum_only_in_the_command_if_a_device_accepts_it_unchanged(
    front_ends, kind, flags, fields
):
    front_ends.retained.append(messages.presence("c", programs=("p",), mounts=("patients",)))
    command, sdk, rest = getattr(front_ends, kind)(
        f"program:p --dataset patients {flags}", {"image": "program:p", **PATIENTS, **fields}
    )
    assert "at least 3 devices" in (command.error or command.notes[0])
    assert sdk == rest
    assert sdk.code == 0
    assert "sum-server" not in str(sdk.published)
    assert "a, b would reject the task" in sdk.notes[0]


@pytest.mark.parametrize("options", [{"labels": ()}, {"fresh": 2}, {"model_type": "i8"}])
def test_option_of_another_type_is_rejected_by_the_sdk_and_by_rest(front_ends, options):
    _, sdk, rest = front_ends.training("experiment", "", options)
    assert (sdk.code, rest.code, sdk.published) == (2, 2, [])
    assert f"field '{next(iter(options))}'" in sdk.error


@pytest.mark.parametrize("kind", ["round", "experiment"])
def test_only_the_command_waits_for_the_columns_of_offline_devices(front_ends, kind, monkeypatch):
    def time_out(*_args, **_options):
        raise RoostError("no response")

    monkeypatch.setattr("roost.client.tabular.model_builder.publish_tabular_model", time_out)
    options = {"data": "fruit", "model": "new", "participants": ["away"]}
    command, sdk, rest = front_ends.training(kind, "--dataset fruit --model new --on away", options)
    assert command == Outcome(1, "no response")
    assert sdk == rest == Outcome(2, "cannot get the columns of fruit: none of away is online")
