"""Somebody without a terminal before the page of a `roost up` that has nothing yet."""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from roost.site.state_dir import StateDir

from tests.support.built_pages import ROOT
from tests.support.cli import up
from tests.support.ports import free_port

from .dashboards import AXE, FITS, SAID, chromium, fill, find_axe_violations, visit
from .webdriver import Browser

pytestmark = pytest.mark.system
COUNTER = ROOT / "examples" / "word-count" / "word-count.wasm"
ROWS = 200
GOOD = 90.0
CARD = "[data-testid=experiment]"
ANSWER = "[data-testid=answer]"
_RESULT = "parseFloat(document.querySelector('[data-testid=trend][data-tone=done]')?.innerText)"
_SPENT = "/ε ([.0-9]+)/.exec(document.querySelector('.figures').innerText)[1]"
_BEGAN = "/ v([0-9]+)/.exec(document.querySelector('#settings').innerText)[1] === args[0]"
_IS_READ = (
    "!/Loading…|Please wait/.test(document.body.innerText) && document.querySelector(args[0])"
)


@contextmanager
def open_new_site(folder: Path) -> Iterator[Browser]:
    """Open the dashboard of a new site with three local devices."""
    options = ["--proplets", 3, "--port", free_port(), "--dashboard-port", 0]
    with chromium(folder) as browser, up(StateDir.at(folder / "state"), *options) as ready:
        browser.open(ready["dashboard"])
        yield browser


@pytest.fixture(scope="module")
def page(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    with open_new_site(tmp_path_factory.mktemp("newcomer")) as browser:
        yield browser


def fruit(folder: Path) -> Path:
    """Write a table as a German spreadsheet saves it, with dates that can be read in two ways."""
    draw = random.Random(1)
    lines = ["weight;colour;kind;picked"]
    for _ in range(ROWS):
        kind, weight, colour = draw.choice([("apple", 120, "red"), ("melon", 900, "green")])
        grams = f"{draw.gauss(weight, 20):.1f}".replace(".", ",")
        lines.append(f"{grams};{colour};{kind};{draw.randint(1, 12):02}/09/2026")
    file = folder / "My fruit.csv"
    file.write_text("\r\n".join(lines), encoding="utf-8-sig")
    return file


def choose_file(page: Browser, test_id: str, file: Path) -> None:
    """Choose a file of the disk, as in the browser's own window for that."""
    page.when("document.querySelector(`[data-testid=${args[0]}]`)", test_id)
    page.type(test_id, str(file))


def test_uploaded_table_trains_a_model_that_predicts(page: Browser, tmp_path: Path) -> None:
    choose_file(page, "table-file", fruit(tmp_path))
    page.when(SAID, "[data-testid=question]", "could begin with the day or the month")
    page.click("answer-0")
    page.when(SAID, "main", f"{ROWS} rows, 4 columns")
    fill(page, label="kind", name="fruit")
    fill(page, **{"person-id": "colour"})
    page.when(SAID, "main", "Excluded: it is the id")
    fill(page, **{"person-id": ""})
    page.when(SAID, "[data-testid=learn]", "Train on 2 devices")
    page.when(SAID, "[data-testid=will-leave]", "Every distinct value of “colour”: ")
    assert page.run(FITS)
    page.click("learn")

    assert page.when(_RESULT) >= GOOD
    assert page.run("return location.hash") == "#/experiments/fruit-1"
    assert not page.run("return document.querySelector('.egress').open")
    page.click("egress")
    for place, said in (
        (".stay", "Every row of the dataset “fruit”"),
        (".leave", "new parameters"),
        (".leave", "its column names"),
        (".leave", "“colour”, stored in the model: green, red"),
        (".leaves", "Any program launched here can read “fruit”"),
        (".leaves", "Anyone who operates this Roost"),
    ):
        page.when(SAID, f"{CARD} {place}", said)
    page.when(SAID, "#round", "2 of 2 devices trained fruit")
    page.when("document.querySelector('[data-testid=onnx]')")
    assert page.run(FITS)

    page.click("try")
    page.when(SAID, "#origin", "proplet-2")
    for weight, colour, kind in (("880", "green", "melon"), ("130", "red", "apple")):
        fill(page, **{"column-weight": weight, "column-colour": colour})
        page.when(SAID, f"{ANSWER} .said", kind)

    visit(page, "devices/proplet-2")
    page.when(SAID, "#leaves .stay", "“fruit”")
    page.when(SAID, "#rounds", "of fruit-1")
    visit(page, "devices/proplet-3")
    page.when(SAID, "#state", "Data\nnone")


def test_digits_demo_trains_predicts_and_resumes_from_the_best_version(page: Browser) -> None:
    page.click("to-models")
    page.click("new-model")
    page.click("digits")
    assert page.when(_RESULT) >= GOOD
    page.when(f"!{SAID}", CARD, "being evaluated")
    best = page.run("return document.querySelector('[data-testid=try]').hash.split('/').pop()")
    page.click("try")
    page.when(SAID, "#layers", "64 numbers")
    page.draw("pad", [(0, -90), (-50, -50), (-55, 40), (0, 90), (55, 40), (50, -50), (0, -90)])
    page.when(SAID, f"{ANSWER} .said", "0")
    page.call("POST", "/back")
    page.click("go-on")
    fill(page, rounds="2", name="further")
    page.click("start-go")
    page.when(SAID, "h1", "further")
    page.when(_BEGAN, best)
    page.when(_RESULT)


def test_uploaded_program_runs_once_on_a_schedule_and_as_a_service(page: Browser) -> None:
    page.click("to-tasks")
    page.click("run")
    choose_file(page, "program-file", COUNTER)
    page.when("document.querySelector('[name=program]').value")
    fill(page, input="to be or not", where="proplet-3")
    page.click("run-go")
    page.when(SAID, "[data-testid=result]", '{"words":4}')
    page.click("when-clock")
    fill(page, days="1-5", time="06:30")
    page.click("run-go")
    page.when(SAID, "#schedule", "Monday to Friday at 06:30")
    page.when(SAID, "#schedule", "word-count on proplet-3")
    page.click("to-tasks")
    page.when(SAID, "[data-testid=tasks] a", "word-count")
    page.click("run")
    page.click("when-always")
    page.click("run-go")
    page.when(SAID, "#task", "restarted")
    page.run("document.querySelector('#task .danger').click()")
    page.when(SAID, "#task", "Cancelled")


@pytest.fixture(scope="module")
def used_page(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    """Repeat the tests above on another site, because the release check does not select them."""
    folder = tmp_path_factory.mktemp("used")
    with open_new_site(folder) as page:
        test_uploaded_table_trains_a_model_that_predicts(page, folder)
        test_digits_demo_trains_predicts_and_resumes_from_the_best_version(page)
        test_uploaded_program_runs_once_on_a_schedule_and_as_a_service(page)
        yield page


@pytest.mark.thorough
def test_dp_experiment_warns_about_few_rows_and_charts_epsilon(used_page: Browser) -> None:
    page = used_page
    visit(page, "experiments/further")
    page.click("start")
    page.when(SAID, "[data-testid=start-go]", "Start with")
    page.click("noisy")
    fill(page, rounds="3", epsilon="2")
    page.click("start-go")
    page.when(SAID, ".notices", "are too few for this epsilon")
    page.when(SAID, "[data-testid=far]", "Finished")
    page.when(_BEGAN, "0")
    page.when("document.querySelector('.chart path.spent').getAttribute('d').split('L').length > 2")
    assert 1 < float(page.when(_SPENT)) <= 2


@pytest.mark.thorough
@pytest.mark.parametrize(("width", "scheme"), [(1440, "light"), (390, "dark"), (320, "light")])
def test_every_view_is_accessible(used_page: Browser, width: int, scheme: str) -> None:
    """Run axe-core and overflow checks on a site with experiments, models and tasks."""
    page = used_page
    if not AXE.exists():
        pytest.skip("SKIPPED LOUDLY: axe-core is not installed: npm ci, in web")
    page.devtools(
        "Emulation.setDeviceMetricsOverride",
        width=width, height=900, deviceScaleFactor=1, mobile=False,
    )  # fmt: skip
    feature = {"name": "prefers-color-scheme", "value": scheme}
    page.devtools("Emulation.setEmulatedMedia", features=[feature])
    page.run(AXE.read_text())

    def look(what: str, shown: str) -> None:
        page.when(_IS_READ, shown)
        assert (find_axe_violations(page), page.run(FITS)) == ([], True), what

    for address, shown in {
        "": ".chart svg", "begin": ".drop", "experiments": "#experiments",
        "experiments/fruit-1": ".lane", "compare/digits-1/further": ".beside",
        "rounds": "#rounds a",
        "rounds/fruit-1:0001": ".lane", "models": ".model", "models/fruit": "#curve svg",
        "models/fruit/best": ".trial", "devices": ".device", "devices/proplet-1": "#state",
        "search?q=fruit": "#found", "schedules/word-count": "#schedule", "tasks": "#schedules",
        "data": "[data-testid=datasets]", "data/fruit": "[data-testid=describe]",
    }.items():  # fmt: skip
        visit(page, address)
        look(address, shown)
    visit(page, "tasks")
    for button in ("run", "start"):
        page.click(button)
        page.when("document.querySelector('dialog form')")
        page.run("document.querySelectorAll('dialog details').forEach((each) => each.open = true)")
        look(button, "dialog[open]")
        page.run("document.querySelector('dialog').close()")
