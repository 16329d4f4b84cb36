"""The manual works from the installed `roost` and `roost-board` packages, without a clone.

The commands are read from the pages. Only addresses, ports and the number of proplets are replaced.
"""

import json
import re
import shutil
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from zipfile import ZipFile

import click
import pytest
from roost.chassis.version import roost_version
from roost.cli.app import cli
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.proplet.guests import prints
from tests.support.ports import free_port
from tests.support.tutorial import Page, Tutorial, matches
from tests.support.uv import ROOT, uv
from tests.system.docs.test_readme import HIGHEST_PORT, blocks

from .user import User

pytestmark = [pytest.mark.slow, pytest.mark.system]

GENERATED = (
    "client_wasm/fl-client.wasm",
    "client_wasm/stats.wasm",
    "client_wasm/purposes.toml",
    "client_wasm/released/fl-client-f70c2c60f085.wasm",
    "client_wasm/released/stats-dc81da842b91.wasm",
    "site/workloads/statistics.toml",
    "site/workloads/trees.toml",
    "ios_bridge/page/index.html",
    "dashboard/page/index.html",
    "client/digits.csv.gz",
    "site/workloads/federated-learning.toml",
    "cli/examples/word-count/word-count.wasm",
)
QUICKSTART = Page("quickstart.md")
READY = "round start"  # the last hint that `roost up` prints
#: Messages and pages that address a device's owner.
FOR_OWNERS = (
    "proplet/src/**/*.py", "train/src/**/*.py", "libs/site/src/roost/site/device_enrollment.py",
    "libs/doctor/src/roost/doctor/enrolled_device.py",
    "libs/doctor/src/roost/doctor/connectivity.py",
    "libs/doctor/src/roost/doctor/programs_and_mounts.py",
    "cli/src/roost/cli/commands/datasets/data*.py",
    "cli/src/roost/cli/commands/*/pro*.py", "cli/src/roost/cli/commands/devices/device*.py",
    "cli/src/roost/cli/commands/devices/work.py",
    "specs/programs.md", "specs/budgets.md", "specs/private-sums.md",
    "specs/updating.md", "specs/guest.md",
    "docs/guides/devices/macos-windows.md", "docs/guides/operations/upgrading.md",
    "docs/guides/devices/enrollment.md", "docs/guides/tasks/commands.md",
    "docs/guides/tasks/services.md",
    "docs/guides/tasks/wasm-guests.md", "docs/guides/privacy/differential-privacy.md",
    "docs/guides/privacy/secure-aggregation.md", "docs/guides/privacy/data-owners.md",
)  # fmt: skip
#: These texts also name commands that are run on the server.
ON_THE_SERVER = {
    "up", "try", "demo", "round", "experiment", "model", "task", "service", "schedule", "tune",
}  # fmt: skip
HELP_OF_EACH = """
import sys
from roost.cli.app import main
failed = [line for line in sys.stdin.read().splitlines() if main([*line.split(), "--help"])]
print("failed:", failed)
"""


@pytest.fixture(scope="module")
def server(public_dir: Path, wheel: Path) -> User:
    """Somebody who installed `roost`."""
    return User.install(wheel, public_dir / "server")


@pytest.fixture(scope="module")
def owner(public_dir: Path) -> User:
    """The owner of a device, who installed `roost-board`."""
    uv(["build", "--wheel", "--out-dir", public_dir, ROOT / "deploy/board"])
    [built] = public_dir.glob("roost_board-*.whl")
    return User.install(built, public_dir / "board")


@dataclass(frozen=True)
class Site:
    """A running `roost up --listen`, with its loopback port."""

    user: User
    port: int

    def block(self, name: str) -> str:
        """Run a block of the manual, and return its output."""
        code = blocks()[name].replace(". .venv/bin/activate\n", "")
        return self.user.run(code.replace("1883", str(self.port)))


@pytest.fixture(scope="module")
def demo(server: User) -> tuple[str, list[str]]:
    """Follow the pip installation guide; return the output and the files that it leaves."""
    assert QUICKSTART.commands["first demo"] == "roost demo\n"
    with Tutorial(Page("installation.md"), server) as tutorial:
        tutorial.run("check installation")
    output = server.run(f"roost demo --port {free_port()}")
    return output, sorted(path.name for path in server.home.iterdir())


@pytest.fixture(scope="module")
def site(server: User, demo: object) -> Iterator[Site]:
    """Start Roost with what the demo left, open to devices."""
    del demo
    if find_mosquitto() is None or shutil.which("mosquitto_pub") is None:
        pytest.skip("SKIPPED LOUDLY: needs mosquitto and mosquitto-clients")
    port, tls = free_port(), next(port for port in iter(free_port, None) if port < HIGHEST_PORT)
    options = f"0.0.0.0:{tls} --host 127.0.0.1 --port {port} --proplets 3"
    with server.running(blocks()["listen"].replace("0.0.0.0", options), READY) as log:
        assert f"workload bindings: {server.home}/workloads, added to" in log.read_text()
        yield Site(server, port)


def page(name: str) -> str:
    """Return the text of a page of the manual."""
    return (ROOT / name).read_text()


def add_binding(user: User) -> None:
    """Save the binding of the workload tutorial where the page says."""
    text = page("docs/guides/tasks/workloads.md")
    file, binding = re.search(r"into `(\S+)`:\n\n```toml\n(.*?)```", text, re.DOTALL).groups()
    user.run(f"mkdir -p {Path(file).parent} && cat > {file}", stdin=binding)


def test_the_wheel_has_all_built_files(wheel):
    with ZipFile(wheel) as archive:
        names = set(archive.namelist())
    assert {f"roost/{name}" for name in GENERATED} <= names


def test_quickstart_demo_reaches_its_target(demo):
    output, files = demo
    assert matches(QUICKSTART.outputs["first demo"], output), output
    assert files == [".roost", "examples"]


def test_quickstart_starts_rounds_with_roost_and_over_mqtt(site):
    with Tutorial(QUICKSTART, site.user, {"1883": str(site.port)}) as tutorial:
        tutorial.run("first round", "verify", "guest", "round", "outcome", "download")


def test_csv_tutorial_imports_trains_and_predicts(site):
    with Tutorial(Page("csv.md"), site.user) as tutorial:
        tutorial.run(*tutorial.page.commands)


def test_a_workload_is_added_while_roost_runs(site):
    """`check` and `reload` print the folder that `up` did, and rounds still run (BIND-004)."""
    add_binding(site.user)
    output = site.block("shelf")
    assert output.count(f"workload bindings: {site.user.home}/workloads, added to") == 2
    assert '"distinct":4' in output
    assert "completed" in site.user.run("roost round start --on proplet-1")
    assert "shelves/" in site.user.run("cat .roost/broker/acl")


def test_bindings_in_the_state_folder_are_still_read(site):
    """Earlier releases had users add their bindings there."""
    site.user.run("echo 'x = 1' > .roost/workloads/broken.toml")
    output = site.user.run("roost workload check", code=1)
    site.user.run("rm .roost/workloads/broken.toml")
    assert ".roost/workloads/broken.toml:1: unknown key 'x'" in output


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("guarded data", "fl/rounds/+/updates/proplet-1"),
        ("own model", "'layers.0.weight': (32, 64)"),
        ("own test data", '"num_samples":359'),
        ("test on a device", '"accuracy":'),
        ("word count", '"words":6'),
        ("images", "is signed by team.pub"),
        ("sum", "sum of 3 devices"),
    ],
)
def test_manual_block_prints_the_expected_output(site, name, expected):
    assert expected in site.block(name)


def test_manual_blocks_do_not_depend_on_the_source_checkout():
    """`examples/` is exempt, because `roost examples` provides it."""
    folders = [path.parent.name for path in ROOT.glob("*/pyproject.toml")] + [r"libs/[\w-]+"]
    of_clone = re.compile(rf"(?<![\w/.-])({'|'.join([*folders, 'tests'])})/(src|\w+\.py)")
    pages = [ROOT / "README.md", *ROOT.glob("specs/*.md"), *ROOT.glob("docs/**/*.md")]
    steps = [step for path in pages for step in Page(path).commands.items()]
    assert [name for name, code in steps if of_clone.search(code)] == []


def test_backup_includes_user_bindings(site):
    add_binding(site.user)
    assert "separately" not in site.user.run("roost site backup b.tar")
    assert "saved-workloads/" in site.user.run("tar -tf b.tar")


def test_an_image_is_compiled_when_it_is_pushed(site):
    """Only the reference goes to standard output (GUEST-036)."""
    push = "roost image push examples/sensor-summary/sensor-summary.wasm --compile"
    output = site.user.run(f"IMAGE=$({push}); roost image show $IMAGE")
    assert "compiled on 3 of 3 proplets" in output


def test_device_owner_commands_load_with_only_the_device_package(owner):
    named = set()
    for file in (file for pattern in FOR_OWNERS for file in ROOT.glob(pattern)):
        for first, second in re.findall(r"\broost ([a-z]+)(?: ([a-z-]+))?", file.read_text()):
            command = cli.get_command(None, first)
            if command is not None and first not in ON_THE_SERVER:
                is_subcommand = isinstance(command, click.Group) and second in (
                    command.list_commands(None)
                )
                named.add(f"{first} {second}" if is_subcommand else first)
    assert {"doctor", "data import", "data allow", "device leave", "work"} <= named
    output = owner.run(f"python -c '{HELP_OF_EACH}'", stdin="\n".join(sorted(named)))
    assert output.splitlines()[-1] == "failed: []", output[-2000:]


def test_a_device_runs_guests_without_the_servers_packages(owner):
    """A command that needs a server package names the missing package."""
    assert "numpy" not in owner.run("ls $(dirname $(which roost))/../lib/*/site-packages")
    assert int(owner.run(f"du -sm {owner.venv} | cut -f1")) < 200  # See the enrollment guide.
    shutil.copy(ROOT / "examples/word-count/word-count.wasm", owner.home)
    owner.run("echo to be or not to be > text")
    owner.run("roost guest run word-count.wasm --in text=text --env TOP=2 --out out")
    assert '"to"' in (owner.home / "out/counts").read_text()
    line = f"roost-join://127.0.0.1:{free_port()}/{'a' * 22}.{'A' * 43}"
    assert "does the firewall allow" in owner.run(f"roost device join {line} --dir other", code=3)
    assert "the Python package numpy" in owner.run("roost model export", code=1)
    assert 'pip install "roost-board[owner] @ ' in owner.run("roost device page", code=1)


def test_a_device_owner_follows_the_manual(site, owner):
    """Enroll, import, allow, diagnose, train, restrict and leave, which uninstalls the package."""
    if owner.run("id -u") == "0\n":
        pytest.skip("SKIPPED LOUDLY: root would enroll this machine, in /var/lib/roost")
    operator = Tutorial(Page("add-a-device.md"), site.user)
    device = replace(operator, user=owner)  # Both record their output in one dictionary.
    [invitation] = set(re.findall(r"roost-join://\S+(?=')", operator.run("invite")))
    owner.run(f"ln -s {owner.venv} .venv")
    join = blocks()["join with pip"].splitlines()[-1]
    join = re.sub(r"roost-join://[^']+", invitation, join)
    with operator, owner.running(join, "broker.connected") as log:
        operator.printed["join with pip"] = log.read_text()
        [hint] = re.findall(r"^1\. Import a table: (.*)$", log.read_text(), re.MULTILINE)
        owner.run("cat > FILE.csv", stdin=page("examples/fruit/attic.csv"))
        owner.run(hint.replace("COLUMN", "kind") + " --dataset fruit --replace")
        [short] = re.findall(
            r"`(roost data import .*?)`", page("docs/guides/devices/macos-windows.md")
        )
        owner.run(short.replace("COLUMN", "kind") + " --dataset apples")
        owner.run("roost program allow NAME -- true")
        device.run("allow on the board")
        owner.run("roost program remove NAME")
        assert "disk" in owner.run("roost program list")
        site.user.run_until("roost device list | grep disk", "attic")
        operator.run("run on the board")
        findings = [json.loads(line) for line in owner.run("roost doctor --json").splitlines()]
        assert any(found["what"] == "proplet attic" for found in findings), findings
        assert "numpy" not in str(findings)

    with owner.running("roost work --on-battery", "is waiting for tasks"):
        site.user.run_until("roost device list | grep 'online.*apples'", "attic")
        start = "roost experiment start --dataset apples --on attic --rounds 1"
        assert "completed, 1 of 1 rounds" in site.user.run(start)
        assert "/updates/attic" in owner.run("roost data sent")
        owner.run("roost data allow --dataset apples --epsilon 3")
        assert "apples" in owner.run("roost data budget")
        assert "apples" in owner.run("roost data policy")
        assert "completed, 1 of 1" not in site.user.run(start, code=None)
    assert "attic has left" in owner.run("roost device leave --yes")


def test_propeller_demo_runs_with_a_user_binding_and_json_logs(server):
    if shutil.which("mosquitto_pub") is None:
        pytest.skip("SKIPPED LOUDLY: needs mosquitto-clients")
    server.run("mkdir second")
    user = replace(server, home=server.home / "second", settings={"ROOST_LOG_FORMAT": "json"})
    add_binding(user)
    update = {
        "round_id": "r-0001", "base_model_uri": "fl/models/global_model_v0", "num_samples": 512,
        "metrics": {"loss": 0.73}, "update": {"w": [0.12, -0.05, 1.01], "b": 0.33},
    }  # fmt: skip
    (user.home / "fl-client.wasm").write_bytes(prints(json.dumps(update)))
    port = free_port()
    with user.running(f"roost up --port {port}", READY):
        with Tutorial(Page("coming-from-propeller.md"), user, {"1883": str(port)}) as tutorial:
            tutorial.run("propeller")
        assert "shelf.toml" in user.run("roost workload list")
    for name in ("manager", "proplet-1", "readiness"):
        lines = (user.home / f".roost/logs/{name}.log").read_text().splitlines()
        assert all("event" in json.loads(line) for line in lines)
        assert lines


def test_wheels_report_the_commit_that_they_were_built_from(server: User, owner: User) -> None:
    for user in (server, owner):
        assert user.run("roost --version").strip() == f"roost, version {roost_version()}"


def test_wheel_built_from_the_sdist_has_the_same_files(wheel: Path, tmp_path: Path) -> None:
    uv(["build", "--out-dir", tmp_path, ROOT])
    with ZipFile(wheel) as direct, ZipFile(tmp_path / wheel.name) as rebuilt:
        expected, actual = (
            {name for name in archive.namelist() if "/examples/" not in name}  # May be untracked.
            for archive in (direct, rebuilt)
        )
    assert actual == expected
