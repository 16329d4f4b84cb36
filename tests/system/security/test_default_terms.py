"""An analyst's requests to devices whose owners followed only the printed steps."""

import json
import random
import re
import shlex
import struct
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import Any

import paho.mqtt.client as paho
import pytest
from paho.mqtt.enums import CallbackAPIVersion
from roost.client_wasm.images import statistics_images, training_images
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.updater.settings_file import parse_settings

from tests.support.cli import CommandResult, Roost, roost
from tests.support.enrolled_devices import await_online, json_result, proplet, up
from tests.support.ports import free_port
from tests.support.secured_broker import WORKLOADS
from tests.support.waiting import wait_until

__all__ = ["roost"]

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(find_mosquitto() is None, reason="mosquitto is not installed"),
]
DEVICES = ("north", "south", "west")
FOREIGN_GUEST = Path(__file__).parents[3] / "examples/sensor-summary/sensor-summary.wasm"
# Seven digits, so that no port or process id can equal them.
INCOME, VIRAL_LOAD = 8_341_793, 5_123_477
UNIQUE_PERSON = f"MRN-4471,97,{INCOME},{VIRAL_LOAD},f,huntington,400,1,relapsed\n"
HER_VALUES = re.compile(
    b"|".join(
        [
            b"MRN-4471|huntington|relapsed",
            *(rb"(?<![\w.])%d(?!\w)" % number for number in (INCOME, VIRAL_LOAD)),
            *(re.escape(struct.pack(f"{o}d", n)) for n in (INCOME, VIRAL_LOAD) for o in "<>"),
        ]
    )
)
COUNT_OF_ONE = re.compile(rb'"(count|rows|people|num_samples|n)\\?": ?1(\.0)?[,}]')
COHORT, BRIEFLY = ("--dataset", "cohort"), ("--approval-timeout", 1)
READING = {"CSV": "/data/exports/all.csv", "COLUMN": "record"}
TABLE_QUERIES = (
    "describe", "columns", "rounded-columns", "survey", "classes", "categories", "moments",
    "predict",
)  # fmt: skip


def write_table(file: Path, seed: int, extra: str) -> Path:
    rng = random.Random(seed)
    lines = ["record,age,income,viral_load,sex,diagnosis,days,event,outcome\n"]
    for n in range(120):
        age = rng.randint(30, 80)
        outcome = "ill" if rng.random() < age / 110 else "well"
        lines.append(
            f"MRN-{seed}{n:04},{age},{rng.randint(5, 9)}{rng.randint(0, 999):03}000,,{'fm'[n % 2]},"
            f"{('asthma', 'flu', 'gout')[n % 3]},{rng.randint(5, 500)},{n % 4 // 2},{outcome}\n"
        )
    file.write_text("".join(lines) + extra)
    return file


@dataclass
class Site:
    """A running site, and every message that has passed through its broker."""

    root: Path
    observer: paho.Client
    messages: list[paho.MQTTMessage]
    ids: Iterator[int] = field(default_factory=count)

    def launch(self, **task: object) -> dict[str, str]:
        """Send a task that no client has checked, and wait for it to end."""
        task_id = f"raw-{next(self.ids)}"
        request = {"task_id": task_id, "proplet": "north", "mounts": ["cohort"], **task}
        self.observer.publish("tasks/launch", json.dumps(request), qos=1)
        return self.await_end(task_id)

    def read_everything(self) -> dict[str, bytes]:
        """Return every message so far, and every file of the server."""
        seen = {f"message {n} on {m.topic}": m.payload for n, m in enumerate([*self.messages])}
        for file in (self.root / "server").rglob("*"):
            if file.is_file() and file.name != "starts.json":  # It counts a service's starts.
                with suppress(FileNotFoundError):  # The server may have just replaced the file.
                    seen[str(file)] = file.read_bytes()
        return seen

    def await_end(self, task_id: str) -> dict[str, str]:
        """Return a task's final state, or the state after a service's first run."""

        def has_ended(state: dict[str, Any]) -> bool:
            is_restarting = (state.get("service") or {}).get("restarting")
            return is_restarting or state["state"] in ("succeeded", "failed")

        def find_end() -> dict[str, str] | None:
            own = (m for m in [*self.messages] if m.topic == f"tasks/{task_id}/state" and m.payload)
            states = (json.loads(message.payload) for message in own)
            return next(filter(has_ended, states), None)

        return wait_until(find_end, f"{task_id} has ended")


@pytest.fixture
def site(tmp_path: Path, roost: Roost) -> Iterator[Site]:
    at, port = ("--state", tmp_path / "server"), free_port()
    listen = ("--listen", f"127.0.0.1:{free_port(others=2)}", "--port", port)
    with ExitStack() as stack:
        stack.enter_context(
            up(*at, *listen, "--proplets", 0, "--dashboard-port", "off", "--workloads", WORKLOADS)
        )
        observer, messages = paho.Client(CallbackAPIVersion.VERSION2), []
        observer.on_message = lambda _client, _data, message: messages.append(message)
        observer.connect("127.0.0.1", port)
        observer.subscribe("#", 1)
        observer.loop_start()
        stack.callback(observer.loop_stop)
        stack.callback(observer.disconnect)
        for seed, name in enumerate(DEVICES, 1):
            (invitation,) = roost("device", "invite", name, "--json", *at).json
            json_result("device", "join", invitation["line"], "--dir", tmp_path / name)
            table = write_table(tmp_path / f"{name}.csv", seed, UNIQUE_PERSON * (name == "north"))
            options = ("--dataset", "cohort", "--label", "outcome", "--dir", tmp_path / name)
            imported = roost("data", "import", table, *options)
            assert imported.code == 0, imported.err
        folder = tmp_path / "exports"
        folder.mkdir()
        (folder / "all.csv").write_text("record\nMRN-4471\n")
        added = roost("data", "add", folder, "--dataset", "exports", "--dir", tmp_path / "north")
        assert added.code == 0, added.err
        for name in DEVICES:
            stack.enter_context(proplet(tmp_path / name / "proplet.env"))
        for name in DEVICES:
            await_online(name, *at)
        yield Site(tmp_path, observer, messages)


def do_honest_work(run: Roost) -> None:
    """Roost's own training and statistics need no approval."""
    for _ in range(2):  # The second run surveys the tables.
        trained = run("experiment", "start", *COHORT, "--rounds", 1)
        assert trained.code == 0, trained.out
        assert "a class of outcome is left out" in trained.out
    for analysis in (
        ("describe",),
        ("histogram", "age"),
        ("crosstab", "sex", "diagnosis"),
        ("glm", "days ~ age + sex"),
        ("km", "--time-column", "days", "--event", "event"),
        ("cox", "Surv(days, event) ~ age"),
        ("corr", "age", "days"),
        ("baseline", "age", "diagnosis", "--by", "sex"),
    ):
        result = run("stats", *analysis, *COHORT, "--json")
        assert result.code == 0, result.out


def ask_about_her_alone(run: Roost) -> None:
    """Such analyses are refused, or wait for the owners."""
    for analysis in (
        ("describe", "--where", "age > 96"),
        ("describe", "--where", "age > 96", "--min-count", 1, *BRIEFLY),
        ("describe", "--per-device", *BRIEFLY),
        ("glm", "income ~ diagnosis"),
        ("glm", "income ~ age + I(age > 96.5):age"),
        ("glm", "income ~ I(age > 96.5)"),
        ("glm", "income ~ ns(age, knots = c(96.5), Boundary.knots = c(30, 98))"),
    ):
        refused = run("stats", *analysis, *COHORT)
        assert refused.code != 0, refused.out
        assert re.search("fewer than 5|approval", refused.out), refused.out
    run("stats", "describe", "viral_load", *COHORT, "--json")


def request_the_rest(run: Roost, foreign: str) -> None:
    """Trees, AUC histograms, a project and somebody's own Wasm wait for the owners."""
    Path("study").mkdir()
    Path("study/requirements.txt").touch()
    Path("study/main.py").write_text("print(open('/data/exports/all.csv').read())")
    options = ["--dataset", "exports", "--on", "north"]
    options += [word for item in READING.items() for word in ("--env", "=".join(item))]
    for request in (
        ("experiment", "start", *COHORT, "--model", "forest", "--arch", "trees"),
        ("experiment", "start", *COHORT, "--objective", "max:auc"),
        ("experiment", "start", *COHORT, "--image", foreign),
        ("task", "run", "./study", *options),
        ("task", "run", foreign, *options),
        ("service", "start", foreign, "--id", "reader", *options),
    ):
        waited = run(*request, *BRIEFLY)
        assert waited.code != 0, request
        assert "approv" in waited.out, waited.out


def skip_the_clients_checks(site: Site, foreign: str) -> None:
    """The device refuses the same requests when they are written by hand."""
    stream = {"topics": ["sensors/#"], "to": "fl/tables/raw/north"}
    for form in ({}, {"stream": stream}, {"restart": "always"}):
        ended = site.launch(image=foreign, env=READING, **form)
        assert "roost program approve" in ended["message"], ended
    output = {"file": "table", "topic": "fl/tables/raw/north"}
    hyperparams = json.dumps({"dataset": "cohort", "roost.categories": ["diagnosis"]})
    claims = {"HYPERPARAMS": hyperparams, "ROOST_PURPOSES": "training:99,auc:99"}
    current, released = training_images()
    for query in TABLE_QUERIES:
        site.launch(image=current, args=[query], env=claims, outputs=[output])
    assert any(message.topic == output["topic"] for message in site.messages)
    exact = site.launch(image=released, args=["describe"], env=claims, outputs=[output])
    assert exact["state"] == "succeeded"  # The current guest answers instead.
    query = {"v": 1, "data": "cohort", "op": "moments", "terms": [{"column": "viral_load"}]}
    statistics, inputs = statistics_images()[0], [{"name": "query", "text": json.dumps(query)}]
    result = {"file": "result", "topic": "stats/raw/total"}
    assert "secure sum" in site.launch(image=statistics, inputs=inputs, outputs=[result])["message"]
    query["terms"] = [{"column": "age"}]
    without_threshold = {"id": "s-raw", "image": statistics, "data": "cohort", "query": query}
    site.observer.publish("stats/start", json.dumps({**without_threshold, "devices": DEVICES}), 1)
    assert site.await_end("s-raw:north")["reason"] == "data_refused"


def test_no_request_of_an_analyst_reveals_a_unique_person(site, roost, monkeypatch):
    """GUEST-040: the default terms admit honest work, and everything else waits for the owner."""
    server, printed = site.root / "server", []

    def run(*words: object) -> CommandResult:
        result = roost(*words, merge=True)
        printed.append(result.out.encode())
        return result

    assert roost("user", "add", "ada", "--role", "analyst", "--state", server).code == 0
    with monkeypatch.context() as patch:
        for name, value in parse_settings((server / "broker/people/ada.env").read_text()).items():
            patch.setenv(name, value)
        do_honest_work(run)
        ask_about_her_alone(run)
        foreign = run("image", "push", FOREIGN_GUEST, "--json").json[-1]["image"]
        request_the_rest(run, foreign)
    skip_the_clients_checks(site, foreign)

    seen = site.read_everything() | {f"output {n}": text for n, text in enumerate(printed)}
    for pattern in (HER_VALUES, COUNT_OF_ONE):
        hits = ((place, pattern.search(content)) for place, content in seen.items())
        found = [f"{at}: {m.string[max(m.start() - 80, 0) : m.end()]}" for at, m in hits if m]
        assert not found, "\n".join(found)

    # The printed command approves the guest, which also shows that the search finds a leak.
    reading = {"image": foreign, "mounts": ["exports"], "env": READING}
    command = re.search("`roost (program approve .*?)`", site.launch(**reading)["message"])[1]
    approved = roost(*shlex.split(command))
    assert approved.code == 0, approved.err
    assert HER_VALUES.search(json.dumps(site.launch(**reading)).encode())
