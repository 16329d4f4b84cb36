"""The Swift package's command in a Roost that `roost up` started. `make swift` builds it."""

import json
import re
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from roost.simulation.digits_data import partition_digits
from roost.site.state_dir import StateDir
from roost.tables import import_table

from tests.ios_bridge.conftest import Operator
from tests.support.cli import GREETER, up, wasm
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S
from tests.system.browser.webdriver import missing_requirement, running

from .world import WITH_SWIFT, App, Command, Roost

pytestmark = WITH_SWIFT
LINUX = ("proplet-1", "proplet-2")
TABLE = "size,colour,kind,price\n" + "".join(
    f"{n % 7}.5,{('GRÜN', 'ÉCRU', 'rot')[n % 3]},{('pear', 'apple')[n % 2]},{n * 1.37:.2f}\n"
    for n in range(60)
)


@pytest.fixture(scope="module")
def roost(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Roost]:
    """Run a Roost with two proplets, which have digits; a third share is for a phone."""
    folder = tmp_path_factory.mktemp("swift")
    state, port, broker = StateDir.at(folder / "state"), free_port(), free_port()
    partition_digits(state, list(LINUX), 0)
    settings = {"HOST": "127.0.0.1", "PORT": str(port), "URL": f"http://127.0.0.1:{port}"}
    with pytest.MonkeyPatch.context() as patch:
        for name, value in settings.items():
            patch.setenv(f"ROOST_PHONE_{name}", value)
        with up(state, "--proplets", 2, "--port", broker, "--phones"):
            made = Roost(state, Operator(f"mqtt://127.0.0.1:{broker}"), port)
            made.run("model", "init", "--arch", "mlp", "--layers", "64,32,10")
            yield made
            made.operator.session.stop()


@pytest.fixture
def app(roost: Roost, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[App]:
    """Return a phone that was just paired, with digits of its own."""
    own = StateDir.at(tmp_path / "data")
    partition_digits(own, ["a", "b", "c"], 1)
    with roost.app(request.node.name[5:35], tmp_path, train=own.mount("a", "train")) as made:
        yield made


def report(roost: Roost, app: App, round_id: str, wanted: str) -> Any:
    """Return the next report of the phone's task that has this text."""
    topic = f"proplets/{app.device}/tasks/{round_id}:{app.device}/report"
    return roost.operator.wait(topic, lambda said: wanted in json.dumps(said))


def test_app_completes_three_mixed_rounds_despite_sleep_and_kill(
    roost: Roost, app: App, tmp_path: Path
) -> None:
    """PHONE-019."""
    if (lacking := missing_requirement("chromium")) is not None:
        pytest.skip(f"SKIPPED LOUDLY: no chromium: {lacking}")
    with running("chromium", tmp_path) as page:
        page.open(roost.run("phone", "invite", "page")["link"])
        page.await_phase("invited")
        page.click("start")
        page.await_phase("standby", "waiting")
        page.click("data-demo")
        page.run("const p = document.querySelector('[data-testid=power]'); p.checked || p.click()")
        everyone = (*LINUX, "page", app.device)
        roost.start_round("first", *everyone)
        roost.finish("first")

        app.command.send_line("sleep")
        roost.await_presence(app.device, "asleep")
        roost.start_round("second", *everyone)
        roost.operator.wait_bytes("fl/rounds/second/updates/page")
        app.command.send_line("start")
        roost.finish("second")

        app.command.expect("sent second")
        app.command.kill()
        roost.start_round("third", *everyone)
        app.launch()
        roost.finish("third")
    app.command.expect("sent third")
    history = json.loads((app.folder / "phone" / "history.json").read_text())
    assert [each["taskID"].split(":")[0] for each in history] == ["third", "second", "first"]
    assert all(each["byteCount"] > 4 * 64 * 32 for each in history)


def test_update_is_byte_identical_to_the_wasm_guest(roost: Roost, tmp_path: Path) -> None:
    mounts = {"train": roost.state.mount(LINUX[0], "train")}
    # The model's words are in lower case: the guest must know that of Ü and É.
    for name, text in (("lower", TABLE.lower()), ("upper", TABLE)):
        (tmp_path / f"{name}.csv").write_text(text)
    for label in ("kind", "price"):
        import_table(tmp_path / "lower.csv", roost.state.mount(LINUX[1], label), label)
        mounts[label] = roost.state.mount(LINUX[0], label)
        import_table(tmp_path / "upper.csv", mounts[label], label)
        roost.run("model", "init", "--dataset", label, "--model", label, "--on", LINUX[1])
    roost.run("model", "init", "--arch", "mlp", "--layers", "64,2048,256,10", "--model", "large")
    cases: list[tuple[str, str, dict[str, Any]]] = [
        ("global_model", "F32", {"epochs": 20, "momentum": 0.9, "weight_decay": 1e-3, "lr": 0.02}),
        ("global_model", "F16", {"proximal_mu": 0.1, "batch_size": 7}),
        ("global_model", "I8", {}),
        ("large", "F32", {}),
        ("kind", "F32", {"dataset": "kind", "epochs": 30}),
        ("price", "F32", {"dataset": "price", "epochs": 30, "lr": 0.01}),
    ]
    with roost.app("twin", tmp_path, **mounts):
        for number, (model, kind, settings) in enumerate(cases):
            name, given = f"same-{number}", json.dumps({**settings, "seed": number})
            options = ("--model", model, "--update-type", kind, "--hyperparams", given)
            roost.start_round(name, LINUX[0], "twin", options=options)
            heard = roost.finish(name)
            ours, theirs = (
                heard[f"fl/rounds/{name}/updates/{who}"][0] for who in ("twin", LINUX[0])
            )
            if model == "large":  # it travels as a blob
                ours, theirs = (re.findall(rb"[0-9a-f]{64}", each)[0] for each in (ours, theirs))
            assert ours == theirs, cases[number]


def test_table_that_lacks_a_column_of_the_invitation_is_reported(
    roost: Roost, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    """PHONE-098."""
    tables = {roost.state.mount(LINUX[1], "fruit"): "colour", tmp_path / "fruit": "shade"}
    for folder, column in tables.items():
        (tmp_path / "fruit.csv").write_text(TABLE.replace("colour", column))
        import_table(tmp_path / "fruit.csv", folder, "kind")
    roost.run("model", "init", "--dataset", "fruit", "--model", "fruit", "--on", LINUX[1])
    link = roost.run("phone", "invite", "misfit", "--model", "fruit", "--dataset", "fruit")["link"]
    command = Command("--state", tmp_path / "phone", "--mount", f"fruit={tmp_path / 'fruit'}", link)
    request.addfinalizer(command.kill)
    assert "cannot take part: its table has no column colour" in command.expect("warning")
    command.expect("waiting")


def test_dp_noise_differs_between_rounds_with_the_same_seed(roost: Roost, app: App) -> None:
    """The noise comes from the system's random generator."""
    base = "fl/models/global_model_v0"
    numbers = []
    for name in ("noise-1", "noise-2"):
        options = ("--model", base, "--epsilon", 8, "--hyperparams", '{"seed": 1}')
        roost.start_round(name, app.device, options=options)
        numbers.append(roost.finish(name)[f"fl/rounds/{name}/updates/{app.device}"][0][-1000:])
    assert numbers[0] != numbers[1]


def test_app_masks_its_update_and_reveals_shares_in_secure_aggregation(
    roost: Roost, app: App
) -> None:
    """SUM-040, SUM-043, SUM-044, SUM-046."""
    roost.start_round("masked", *LINUX, app.device, options=("--update-type", "sum"))
    heard = roost.finish("masked")
    assert f"fl/rounds/masked/updates/{app.device}" not in heard
    assert any(b'"shares"' in each for each in heard[f"ios/{app.device}/up/answer"])
    assert not any(
        re.search(b"progress|usage", each) for each in heard[f"ios/{app.device}/up/report"]
    )


def test_upload_interrupted_by_a_kill_is_completed_on_the_next_launch(
    roost: Roost, app: App
) -> None:
    """The relaunched app has no data, so it cannot train again (PHONE-019)."""
    app.network.loses = b"PUT "
    roost.start_round("killed", app.device)
    app.command.expect("sending killed")
    app.command.kill()
    app.network.loses, app.mounts = None, {}
    app.launch()
    roost.finish("killed")


def test_app_detects_a_silent_network_and_resumes_after_reconnecting(
    roost: Roost, app: App
) -> None:
    """PHONE-010, PHONE-015."""
    app.network.loses = b""
    app.command.expect("unreachable")
    app.network.loses = b"GET /images"
    roost.start_round("cut", app.device)
    app.command.expect("fetching cut")
    app.network.loses = None
    app.network.cut()
    roost.finish("cut")


def test_idle_app_keeps_the_same_connection(roost: Roost, app: App) -> None:
    """The app answers the bridge's pings and reports its state every ten seconds (PHONE-011)."""
    states = [roost.operator.wait(f"ios/{app.device}/up/state") for _ in range(7)]
    assert len({each["connection_id"] for each in states}) == 1


def test_low_battery_and_sleep_pause_a_running_task(roost: Roost, app: App) -> None:
    """PHONE-016, PHONE-019."""
    roost.start_round(
        "long", app.device, options=("--hyperparams", '{"epochs": 100000, "lr": 0.001}')
    )
    report(roost, app, "long", '"epoch"')
    app.command.send_line('{"battery": 15}')
    report(roost, app, "long", '"paused": "low_battery"')
    app.command.expect("resting low_battery")
    app.command.send_line('{"battery": 80}')
    report(roost, app, "long", '"epoch"')
    app.command.process.send_signal(signal.SIGTERM)
    report(roost, app, "long", '"paused": "asleep"')
    assert app.command.process.wait(DEADLINE_S) == 0


def test_background_wakeup_runs_the_queued_task_and_sleeps_again(roost: Roost, app: App) -> None:
    app.command.send_line("sleep")
    app.command.expect("asleep")
    roost.start_round("night", app.device)
    app.command.send_line("work 10")
    roost.finish("night")
    app.command.expect("asleep")


def test_image_that_is_not_built_in_is_refused(roost: Roost, app: App, tmp_path: Path) -> None:
    image = roost.run("image", "push", wasm(tmp_path, GREETER.replace("CODE", "0")))["image"]
    roost.run("task", "run", image, "--on", app.device, "--detach")
    said = roost.operator.wait(f"ios/{app.device}/up/report")
    assert (said["status"], said["reason"]) == ("failed", "image_refused")
    assert re.search(r"no code for .*\([0-9a-f]{64}\).*the training guest", said["message"])
    assert said["message"] in app.command.expect("failed")  # PHONE-098


def test_newer_connection_replaces_the_older_and_revocation_deletes_data(
    roost: Roost, app: App, tmp_path: Path
) -> None:
    """PHONE-053, PHONE-055."""
    first = app.command
    assert "Another phone uses" in app.launch().expect("error")
    app.folder = Path(shutil.copytree(app.folder, tmp_path / "copy"))
    app.launch().expect("waiting")
    first.expect("replaced")
    roost.run("device", "remove", "--kind", "phone", app.device)
    app.command.expect("removed")
    assert list((app.folder / "phone").iterdir()) == []


def test_leaving_deletes_state_and_the_invitation_cannot_be_reused(roost: Roost, app: App) -> None:
    """PHONE-051, PHONE-054."""
    link = app.command.process.args[-1]
    app.command.send_line("leave")
    assert app.command.expect("left") == "left\n"
    roost.operator.wait("phones/state", lambda said: app.device not in json.dumps(said))
    assert app.command.process.wait(DEADLINE_S) == 0
    assert list((app.folder / "phone").iterdir()) == []
    assert "is not paired" in app.launch().expect("error")
    assert "has already been used" in app.launch(link).expect("error")
    assert "Cannot reach Roost" in app.launch(re.sub(r":\d+", f":{free_port()}", link)).expect(
        "error"
    )
