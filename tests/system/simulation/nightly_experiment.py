"""An experiment that trains a table model every night, while nobody watches.

The services run from two minutes before each round until that round has ended, and for some minutes
at noon. The clock skips the idle hours in between, which the services experience as a suspension.
"""

import json
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, time, timedelta
from functools import partial
from random import Random
from typing import Any, Final, NamedTuple
from zoneinfo import ZoneInfo

import numpy as np
from roost.chassis.effects import Publish
from roost.client.requests.readiness_rule import restore_device_selector, save_device_selector
from roost.client.requests.time_budget import with_default_timeout
from roost.client.tabular.model_builder import model_from_schema
from roost.protocol.round.formats.model import encode_model, parse_model
from roost.protocol.round.messages import ExperimentState, RoundComplete
from roost.protocol.round.topics import (
    COORDINATOR_PROBLEMS,
    EXPERIMENT_START,
    EXPERIMENT_STATE,
    MODEL_PUBLISH,
    ROUND_COMPLETE,
)
from roost.protocol.task.topics import PRESENCE, PROBLEMS
from roost.wire.problems import ProblemList

from tests.support.partial_requests import partial_request
from tests.tables.test_model_extension import schema, survey

from . import scenario, services
from .broker import SimBroker
from .disk import rows
from .long_experiment import ignore, restart_server
from .process import FIRST_MINUTE_S, Machine, Process
from .scheduler import EPOCH, Killed, Scheduler, SimQueue

EXPERIMENT: Final = "nightly"
ZONE: Final = ZoneInfo("Europe/Berlin")
"""A zone in which 02:00 is missing on one night of the year, and occurs twice on another."""
BROKEN, REPLACEMENT = "pump-3", "pump-4"
DEVICES: Final = ("pump-1", "pump-2", BROKEN)
SERVER: Final = ("model-server", "coordinator", "manager")
CLASSES, NEW_CLASS = ("ok", "worn"), "jam"
OPENED, CLOSED = "opened", "closed"
RESTARTS: Final = ("server", *SERVER, "broker", "device")
"""The kinds of restart: of the server's whole machine, one of its programs, or a device."""
_FIRST_DAY: Final = datetime.fromtimestamp(EPOCH, ZONE).date()
_AWAKE_S: Final = 130.0
"""Long enough for two of the manager's checks for silent devices."""
_ROUND_LIMIT_S: Final = 1800.0
_DOWN_S: Final = (5.0, 150.0)
"""The lengths of a server's restart. An outage beyond a round's timeout would fail that round."""
_POLL_S: Final = 10.0
_CRASH_POINTS: Final = 70
"""About the number of crash points that a service passes in one night."""


@dataclass(frozen=True)
class Calendar:
    """The length and the events of a run, in days. Each day begins with its night's round.

    Attributes:
        rounds: The experiment's number of rounds.
        breakdown_day: The day on which a device breaks at noon. It is replaced a day later.
        new_class_day: The first day on which a device has rows of a new class.
        rounds_kept: The coordinator's `keep_rounds`.
        versions_kept: The model server's `keep_versions`.
    """

    rounds: int
    breakdown_day: int
    new_class_day: int
    rounds_kept: int
    versions_kept: int


class ProblemChange(NamedTuple):
    """The opening or closing of a problem in a published list."""

    day: int
    change: str
    code: str
    subject: str


class NightlyExperiment:
    """The real services, with their problem trackers, and three proplets in virtual time.

    Attributes:
        state: The experiment's latest state, or None before the first.
        outcomes: The outcome of each round, by id.
        round_days: The day on which each round ended, by id.
        problems: The changes to the published lists of problems, in order.
        restarts: How often each kind of restart happened.
        sizes: The measurements of the stored state at noon, by day.
    """

    def __init__(self, calendar: Calendar, restart_seed: int | None) -> None:
        """Prepare a run with a restart every night, or with none if `restart_seed` is None."""
        self._calendar, self._has_restarts = calendar, restart_seed is not None
        self._seed = restart_seed or 0
        rng = self._rng = Random(self._seed)
        self._hub = Scheduler()
        self._broker = SimBroker(self._hub, Random(rng.getrandbits(64)), ignore)
        self._broker.watchers.append(self._observe)
        self._machine = Machine(
            self._hub,
            self._broker,
            Random(rng.getrandbits(64)),
            self._reach_crash_point,
            ignore,
            ignore,
            lambda: 64,
            tracks_problems=True,
        )
        self._processes: dict[str, Process] = {}
        self._day = 0
        self._planned_restart: tuple[str, str, int] | None = None
        self._open_problems: dict[str, set[tuple[str, str]]] = {}
        self.state: ExperimentState | None = None
        self.outcomes: dict[str, RoundComplete] = {}
        self.round_days: dict[str, int] = {}
        self.problems: list[ProblemChange] = []
        self.restarts: Counter[str] = Counter()
        self.sizes: dict[int, Counter[str]] = {}

    def run(self) -> None:
        """Run until noon after the last round."""
        SimQueue.hub = self._hub
        with services.in_memory():
            self._start_site()
            for day in range(1, self._calendar.rounds + 2):
                self._day = day
                self._run_night()
                self._run_noon()
        for name, process in self._processes.items():
            assert not list(rows(process.disk, "set_aside")), f"{name} dead-lettered an event"

    def final_model_file(self) -> bytes:
        """Return the model server's file of the last round's version."""
        *_, topic = filter(None, (outcome.model_topic for outcome in self.outcomes.values()))
        return self._processes["model-server"].disk.path(topic.removeprefix("fl/")).read_bytes()

    def _start_site(self) -> None:
        calendar = self._calendar
        self._start("model-server", services.model_server_factory(calendar.versions_kept))
        self._start(
            "coordinator", partial(services.build_coordinator, keep_rounds=calendar.rounds_kept)
        )
        self._start("manager", services.build_manager)
        for name in DEVICES:
            self._start_device(name)
        self._run_for(5.0)
        model = encode_model(model_from_schema(schema(*CLASSES), [2], 0))
        self._broker.route("operator", Publish(MODEL_PUBLISH.template, model))
        self._run_for(5.0)
        self._broker.route("operator", Publish(EXPERIMENT_START.template, self._request()))
        self._run_for(_AWAKE_S)

    def _start(self, name: str, build: Callable[[Process], Any]) -> None:
        self._processes[name] = Process(self._machine, name, build)
        self._processes[name].start()

    def _start_device(self, name: str) -> None:
        guest, work_s = partial(self._run_guest, name), partial(self._rng.uniform, 1.0, 5.0)
        self._start(name, services.proplet_factory(name, guest, work_s, ignore, None))

    def _request(self) -> bytes:
        """Return the request of `roost experiment start --at 02:00 --at-least 3`."""
        given = save_device_selector(
            partial_request(
                {
                    "experiment_id": EXPERIMENT,
                    "rounds": self._calendar.rounds,
                    "cron": "02:00",
                    "zone": ZONE.key,
                    "at_least": len(DEVICES),
                    "hyperparams": {"dataset": "train"},
                }
            )
        )
        filled = given.replace(model_uri=scenario.VERSION_0, task_wasm_image=scenario.IMAGE)
        filled = filled.replace(labels=None)  # The client replaces them with the matching devices.
        request = restore_device_selector(filled, given, scenario.IMAGE)
        return json.dumps(with_default_timeout(request).fields).encode()

    # -- days ----------------------------------------------------------------------------------

    def _run_for(self, seconds: float) -> None:
        self._hub.run(self._hub.now + seconds)

    def _time_today(self, hour: int) -> float:
        """Return the scheduler's time at which the services' wall clocks show an hour of today."""
        today = _FIRST_DAY + timedelta(self._day)
        return datetime.combine(today, time(hour), ZONE).timestamp() - FIRST_MINUTE_S

    def _run_night(self) -> None:
        due = self._time_today(2)
        self._hub.skip_to(due - _AWAKE_S)
        self._hub.run(due - 1.0)
        if self._has_restarts:
            self._plan_restart()
        while self._hub.now < due + _ROUND_LIMIT_S and not self._is_night_over():
            self._run_for(_POLL_S)
        self._planned_restart = None
        self._run_for(_POLL_S)

    def _is_night_over(self) -> bool:
        is_running = self._broker.up and all(
            process.alive for name, process in self._processes.items() if name != BROKEN
        )
        has_round_ended = self._day in self.round_days.values()
        if self.state is None or not (is_running and has_round_ended):
            return False
        return not self.state.measuring

    def _run_noon(self) -> None:
        self._hub.skip_to(self._time_today(12))
        if self._day == self._calendar.breakdown_day:
            self._processes[BROKEN].die(float("inf"))
        self._run_for(_AWAKE_S)
        if self._day == self._calendar.breakdown_day + 1:
            self._replace_device()
        self.sizes[self._day] = self._measure_state()

    def _replace_device(self) -> None:
        """Clear the broken device's presence as `roost device remove` does, and enroll another."""
        removal = Publish(PRESENCE.format(proplet_id=BROKEN), b"", retain=True)
        self._broker.route("operator", removal)
        del self._processes[BROKEN]
        self._start_device(REPLACEMENT)
        self._run_for(_AWAKE_S)

    # -- restarts ------------------------------------------------------------------------------

    def _plan_restart(self) -> None:
        """Choose tonight's restart, and the crash point of a process at which it happens."""
        kind = RESTARTS[(self._seed + self._day) % len(RESTARTS)]
        devices = [name for name, p in self._processes.items() if p.alive and name not in SERVER]
        names = devices if kind == "device" else [kind] if kind in SERVER else SERVER
        self._planned_restart = (kind, self._rng.choice(names), self._rng.randrange(_CRASH_POINTS))

    def _reach_crash_point(self, process: Process, _kind: str, _what: str) -> None:
        if self._planned_restart is None or self._planned_restart[1] != process.name:
            return
        kind, name, points_left = self._planned_restart
        if points_left:
            self._planned_restart = (kind, name, points_left - 1)
            return
        self._planned_restart = None
        self.restarts[kind] += 1
        if kind not in ("server", "broker"):
            raise Killed
        victims = [self._processes[name] for name in SERVER if kind == "server"]
        hub, rng = self._hub, self._rng
        down_s = rng.choice(_DOWN_S)
        hub.after(0.0, partial(restart_server, hub, self._broker, victims, down_s, rng))

    # -- devices and observations --------------------------------------------------------------

    def _run_guest(self, name: str, round_id: str, base: str, model: bytes) -> bytes:
        """Return a device's survey, evaluation or update. An update depends on the base model."""
        if not round_id:
            has_new_class = name == DEVICES[0] and self._day >= self._calendar.new_class_day
            return json.dumps(survey(*CLASSES, *[NEW_CLASS] * has_new_class)).encode()
        evaluation = {"loss": 0.5, "num_samples": 100}
        if "." in round_id:
            return json.dumps(evaluation).encode()
        rng = np.random.default_rng([*round_id.encode(), *name.encode()])
        trained = {
            key: 0.99 * value + rng.uniform(-0.1, 0.1, value.shape)
            for key, value in sorted(parse_model(model).tensors.items())
        }
        extra = {"metrics": {"loss": 0.5, "base": evaluation}}
        return scenario.update(round_id, base, 400, trained, extra)

    def _observe(self, _client: str, message: Publish) -> None:
        topic, payload = message.topic, message.payload
        if topic in (PROBLEMS.template, COORDINATOR_PROBLEMS.template):
            now_open = {(p.code, p.subject) for p in ProblemList.decode(payload).problems}
            was_open, self._open_problems[topic] = self._open_problems.get(topic, set()), now_open
            for change, keys in ((CLOSED, was_open - now_open), (OPENED, now_open - was_open)):
                self.problems += (ProblemChange(self._day, change, *key) for key in sorted(keys))
        elif payload and (ids := ROUND_COMPLETE.match(topic)):
            self.outcomes[ids["round_id"]] = RoundComplete.decode(payload)
            self.round_days.setdefault(ids["round_id"], self._day)
        elif payload and EXPERIMENT_STATE.match(topic):
            self.state = ExperimentState.decode(payload)

    def _measure_state(self) -> Counter[str]:
        """Return the count and bytes of the stored rows, files and retained topics, by kind."""
        sizes = Counter[str]()

        def add(kind: str, size: int) -> None:
            sizes[f"{kind}: count"] += 1
            sizes[f"{kind}: bytes"] += size

        for name, process in self._processes.items():
            owner, database = name if name in SERVER else "device", process.disk.database
            for (table,) in database.execute("SELECT name FROM sqlite_master WHERE type='table'"):
                for row in rows(process.disk, table):
                    kind = row[0] if table == "entities" else table
                    if table == "retained":
                        kind = f"retained {_topic_family(row[0])}"
                    add(f"{owner} {kind}", sum(len(v) for v in row if isinstance(v, bytes | str)))
            for path, file in process.disk.files.items():
                add(f"{owner} files {path.partition('/')[0]}", len(file.content))
        for topic, stored in self._broker.unexpired():
            add(f"broker {_topic_family(topic)}", len(stored.message.payload))
        return sizes


def _topic_family(topic: str) -> str:
    """Return a topic with `+` for each level that contains a number."""
    return "/".join("+" if any(map(str.isdigit, level)) else level for level in topic.split("/"))
