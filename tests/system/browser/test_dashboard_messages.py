"""The dashboard's page before messages that a test made up: any names, and a thousand devices."""

from collections.abc import Iterator
from contextlib import ExitStack
from urllib.parse import quote

import pytest
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.protocol.round import topics as learning
from roost.protocol.round.messages import (
    ExperimentState,
    ExperimentStatus,
    ModelIndex,
    ModelLine,
    ModelVersion,
    ReserveCall,
)
from roost.protocol.round.notices import Notice
from roost.protocol.task.topics import PROBLEMS
from roost.wire.problems import ProblemList

from tests.conftest import Mosquitto, mosquitto_path
from tests.dashboard.messages import (
    experiment,
    experiment_with_results,
    failure,
    open_round_state,
    presence,
    retained_message,
    round_outcome,
    round_task,
    task,
    telemetry,
)
from tests.ios_bridge.conftest import Operator
from tests.support.problems import make_problem

from .dashboards import FITS, SAID, fill, open_dashboard, visit
from .webdriver import Browser

pytestmark = pytest.mark.system
DEVICES = 1000
MOST_ELEMENTS = 1000
MOST_BYTES = 40_000
EVIL = "<img src=x onerror=document.title='evil'>"
LONG = "W" * 64
"""As long as an id may be, without a place to break it."""
BUILT_IN = "constructor"
"""An id that every object of a browser has by itself."""
_FOREIGN = "return document.querySelectorAll('img, iframe, main script').length"
_LARGEST = """
return Math.max(...performance.getEntriesByType("resource").map((each) => each.transferSize));
"""
_ASKED = """
return performance.getEntriesByType("resource").map((each) => each.name)
  .filter((name) => name.includes("/api/"));
"""
_ROWS = """
[...document.querySelectorAll("tbody a")].map((each) => each.innerText)
  .filter((id) => id !== args[1]).join() === args[0]
"""


@pytest.fixture(scope="module")
def both(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Browser, Operator]]:
    """Show what a broker has that nobody but this test writes to."""
    if mosquitto_path() is None:
        pytest.skip("SKIPPED LOUDLY: mosquitto is not installed (Debian: apt install mosquitto)")
    with ExitStack() as stack:
        broker = Mosquitto(tmp_path_factory.mktemp("broker"))
        broker.start()
        stack.callback(broker.kill)
        operator = Operator(broker.url)
        stack.callback(operator.session.stop)
        page = stack.enter_context(open_dashboard(broker.folder, broker.url))[0]
        publish_markup(operator)
        yield page, operator


def tell(operator: Operator, *messages: ReceivedMessage) -> None:
    """Publish retained messages, many at a time."""
    for each in messages:
        operator.session.publish(Publish(each.topic, each.payload, retain=True))
    operator.catch_up()


def index() -> ReceivedMessage:
    """A model whose words are all strangers'."""
    version = ModelVersion(
        version=1, topic=f"fl/models/{EVIL}_v1", digest="0" * 64, sha256="0" * 64, size=1,
        form=EVIL, publish_id=LONG, parent=0, metrics={EVIL: 1.0}, evaluation={EVIL: 1.0},
        architecture=EVIL,
    )  # fmt: skip
    return retained_message(
        learning.MODEL_INDEX, ModelIndex(models={EVIL: ModelLine(latest=1, versions=(version,))})
    )


def trial(name: str, rate: float, accuracy: float) -> list[ReceivedMessage]:
    """An experiment of one round, and the round that measured what it made."""
    made = f"fl/models/{name}_v1"
    state = ExperimentState(
        experiment_id=name, state=ExperimentStatus.COMPLETED, rounds=1, rounds_completed=1,
        model_topic=made, order={"hyperparams": {"lr": rate}},
    )  # fmt: skip
    measured = {"accuracy": accuracy, "num_samples": 100}
    return [
        round_outcome(f"{name}:0001", model_topic=made),
        round_outcome(f"{name}:0001.evaluation", base_model=made, base_evaluation=measured),
        retained_message(learning.EXPERIMENT_STATE, state, experiment_id=name),
    ]


def publish_markup(operator: Operator) -> None:
    """Publish a device, rounds, a task and a model whose texts contain HTML."""
    # The experiment's page moves on from the finished round to the running one, so both show it.
    reserve = {"spare": ReserveCall(why=EVIL, after_s=1.0, launch="x")}
    tell(
        operator,
        presence(LONG, labels={LONG: EVIL}, mounts=(LONG,), programs=(LONG,)),
        telemetry(LONG, trouble=EVIL, thermal=EVIL),
        experiment(BUILT_IN),
        open_round_state(
            f"{BUILT_IN}:0002", missing=(EVIL,), offline=(EVIL,), message=EVIL, reserve=reserve
        ),
        round_outcome(
            f"{BUILT_IN}:0001", metrics={EVIL: 1.0, "accuracy": 0.5}, model_topic=f"m/{EVIL}_v1"
        ),
        round_outcome(LONG, "failed", message=EVIL, reason=EVIL, verdicts={EVIL: EVIL, LONG: EVIL}),
        task(BUILT_IN, "failed", message=EVIL, stderr_tail=EVIL, reason=EVIL),
        index(),
        retained_message(
            PROBLEMS, ProblemList(problems=(make_problem(subject=LONG, cause=EVIL, fix=EVIL),))
        ),
    )


def test_html_in_user_supplied_text_is_escaped(both: tuple[Browser, Operator]) -> None:
    page, _ = both
    model = quote(EVIL, safe="")
    for address, place in (
        ("", "#devices"),
        ("", "#hands"),
        (f"devices/{LONG}", "#state"),
        (f"experiments/{BUILT_IN}", "#round"),
        (f"rounds/{LONG}", "#round"),
        ("rounds", "#rounds"),
        ("models", "#models"),
        (f"models/{model}/1", "h1"),
        (f"tasks/{BUILT_IN}", "#task"),
        ("search?q=img", "#found"),
        (f"devices/{model}", "h1"),
    ):
        visit(page, address)
        page.when(SAID, place, EVIL)
        assert (page.run(_FOREIGN), page.run(FITS)) == (0, True), address
    page.when(SAID, "main", "Not found")
    page.click("start")
    page.when(SAID, "[name=model]", EVIL)
    assert (page.run(_FOREIGN), page.run(FITS)) == (0, True)
    page.run("document.querySelector('dialog').close()")


@pytest.mark.thorough
def test_page_load_requests_each_resource_once(both: tuple[Browser, Operator]) -> None:
    page, _ = both
    visit(page, "")
    page.call("POST", "/refresh")
    page.when("document.querySelector('.chart svg') && document.querySelector('.device')")
    asked = page.run(_ASKED)
    assert len(asked) == len(set(asked)) > 0, asked


@pytest.mark.thorough
def test_wait_reason_is_shown_on_round_and_device_panels(both: tuple[Browser, Operator]) -> None:
    page, operator = both
    tell(
        operator,
        presence("bert", "asleep"),
        open_round_state("alone", 1, missing=("bert",)),
        task("alone:bert", "dispatched", proplet="bert"),
    )
    for address, place in (("", "#now"), ("", "#devices"), ("rounds/alone", "#round")):
        visit(page, address)
        page.when(SAID, place, "sleep")
    tell(operator, presence("bert"))
    page.when(f"!{SAID}", "#round", "sleep")


@pytest.mark.thorough
def test_experiments_are_sorted_and_compared(both: tuple[Browser, Operator]) -> None:
    page, operator = both
    tell(operator, *trial("brisk", 0.1, 0.9), *trial("timid", 0.01, 0.3))
    visit(page, "experiments")
    page.when(SAID, "#experiments", "Learning rate: 0.01")
    page.click("sort-Best")
    page.when(_ROWS, "brisk,timid", BUILT_IN)
    page.click("sort-Best")
    page.when(_ROWS, "timid,brisk", BUILT_IN)
    for test_id in ("tick-brisk", "tick-timid", "compare"):
        page.click(test_id)
    page.call("POST", "/refresh")  # the address says it all
    page.when(SAID, "#results", "90.0%\t30.0%")
    page.when(SAID, ".differs", "0.1\t0.01")
    page.when("document.querySelectorAll('.chart circle').length === 2")
    assert page.run(FITS)


@pytest.mark.thorough
def test_record_is_shown_with_its_failures(both: tuple[Browser, Operator]) -> None:
    page, operator = both
    failures, notices = (failure("lab", text=EVIL),), (Notice.of("script", "constant seed"),)
    tell(
        operator,
        *experiment_with_results("e", device_failures=failures, notices=notices),
        *experiment_with_results("f"),
    )
    tell(operator, round_task("e:0001", "lab", "failed", stderr_tail="Traceback"))
    visit(page, "experiments/e")
    page.when(SAID, ".notices", "Warning: constant seed")
    page.when(SAID, "#baselines", "0.625\t0.875\tworse")
    fill(page, **{"device-metric": "auc"})
    page.when(SAID, "#by-device table", "0.25")
    assert (page.run(_FOREIGN), page.run(FITS)) == (0, True)
    page.click("traceback")
    page.when(SAID, "#task pre", "Traceback")
    visit(page, "compare/e/f")
    page.when(SAID, ".lead", "cannot be compared")
    fill(page, device="clinic")
    page.when("document.querySelectorAll('.chart circle').length === 2")
    visit(page, "experiments?sort=Best")
    page.when(SAID, "#experiments", "Ranked separately")


@pytest.mark.thorough
def test_list_of_a_thousand_devices_is_paginated_and_searchable(
    both: tuple[Browser, Operator],
) -> None:
    page, operator = both
    visit(page, "devices?q=board")
    rooms = {f"board-{n}": {"room": "attic" if n % 100 == 7 else "hall"} for n in range(DEVICES)}
    tell(
        operator,
        *(presence(name, labels=labels) for name, labels in rooms.items()),
        *(telemetry(name, trouble=EVIL) for name in rooms),
    )
    page.when(SAID, "#devices", f"1 to 24 of {DEVICES:,}")
    page.run("performance.clearResourceTimings()")
    tell(operator, presence("board-0", "offline"))
    page.when(SAID, "#devices ul", "Offline")
    assert page.run(_LARGEST) <= MOST_BYTES
    assert page.run("return document.querySelectorAll('*').length") <= MOST_ELEMENTS
    page.type("search", "attic")
    page.when(SAID, "main", "10 found")
    page.run("document.querySelector('.title .small').click()")
    page.when("document.querySelectorAll('.device').length === 10")
    page.click("start")
    page.click("these")
    page.click("label-room=attic")
    page.when(SAID, "dialog", "Start with 10 devices")
    page.run("document.querySelector('dialog').close()")


@pytest.mark.thorough
def test_completed_round_shows_its_warning_beside_the_model_version(
    both: tuple[Browser, Operator],
) -> None:
    page, operator = both
    said = "this round taught the model nothing"
    tell(operator, round_outcome("idle", message=said, model_topic="fl/models/m_v1"))
    visit(page, "rounds")
    fill(page, round="idl")
    page.when("document.querySelectorAll('tbody tr').length === 1")
    page.run("document.querySelector('tbody a').click()")
    page.when(SAID, "#round", "trained m v1")
    page.when(SAID, "#round", said.capitalize())
