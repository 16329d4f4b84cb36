"""Installation and upgrade from a Git URL, with pip and the package index, as the manual prints."""

import json
import os
import re
import shlex
import subprocess
from collections.abc import Container
from contextlib import AbstractContextManager, ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.installed_purposes import load_purposes
from roost.chassis.version import VERSION
from roost.client_wasm import TRAINING
from roost.wire.releases import find_skew

from tests.support.ports import free_port
from tests.support.releases import LAST_RELEASE, RELEASES, TRAINING_GUESTS
from tests.support.uv import ROOT, uv
from tests.support.waiting import DEADLINE_S

from .test_install import READY, page
from .test_pip_upgrade import run
from .user import User

pytestmark = [pytest.mark.slow, pytest.mark.system, pytest.mark.thorough]

INSTALLATION = "docs/getting-started/installation.md"
UPGRADING = "docs/guides/operations/upgrading.md"
INDEX_SETTINGS = re.compile(r"SSL_CERT_\w+|UV_\w*INDEX\w*|\w+_PROXY", re.IGNORECASE)
EDITED_BINDING = ".roost/workloads/federated-learning.toml"
ECHO = 'while read line; do echo "$(grep -owE "hello|hi|welcome" $ROOST_TASK) $line"; done'
SERVICE_BINDING = """
[[service]]
name = "declared"
[service.task]
image = "program:echo"
proplets = ["attic"]
env = { GREETING = "hello" }
stream = { topics = ["echo/ask"], to = "echo/declared" }
update = { monitor_s = 1 }
"""
FORWARD = """
[[forward]]
from = "echo/declared"
to = "echo/forwarded"
"""


class Repository:
    """A Git repository that offers a release, and later this working tree."""

    def __init__(self, folder: Path, release: str = LAST_RELEASE) -> None:
        run("git", "clone", "--quiet", "--bare", "--shared", ROOT, folder)
        self._git = ("git", "--git-dir", folder, "-c", "user.name=t", "-c", "user.email=t@t.test")
        self.release_version = RELEASES[release]
        self.url = f"file://localhost{folder}"
        run(*self._git, "read-tree", "HEAD")
        run(*self._git, "symbolic-ref", "HEAD", "refs/heads/published")
        run(*self._git, "update-ref", "HEAD", release)

    def publish_working_tree(self) -> str:
        """Commit the working tree, with any planted bug, and return its version."""
        run(*self._git, "--work-tree", ROOT, "add", "--update")
        run(*self._git, "--work-tree", ROOT, "commit", "--quiet", "--message", "Release")
        return f"{VERSION}+g{run(*self._git, 'rev-parse', 'HEAD')[:8]}"

    def pip(self, user: User, guide: str, package: str) -> None:
        """Run a guide's first pip command for a package in the user's environment."""
        command = re.search(rf"pip install .*{package} @ git\+URL\S*['\"]", page(guide))[0]
        words = shlex.split(command.replace("URL", self.url))
        subprocess.run([user.venv / "bin/python", "-m", *words, "-q"], cwd=user.home, check=True)


def new_user(folder: Path, *packages: str) -> User:
    """Return a user with pip, whose proplets run one task at a time."""
    user = User.create(folder)
    uv(["pip", "install", "--python", user.venv / "bin/python", "pip", *packages])
    index = {name: value for name, value in os.environ.items() if INDEX_SETTINGS.fullmatch(name)}
    return replace(user, settings={**index, "ROOST_SLOTS": "1"}, timeout_s=4 * DEADLINE_S)


def rows(user: User, command: str) -> list[dict[str, Any]]:
    """Return the JSON results of a `roost` command."""
    lines = map(json.loads, user.run(f"roost {command} --json").splitlines())
    return [line for line in lines if set(line) != {"note"}]


def failed_tasks(site: User, ignored: Container[str] = ()) -> list[dict[str, Any]]:
    """Return the tasks that failed or expired, and faulty services, except the `ignored` ones."""
    tasks = [task for task in rows(site, "task list") if task["task"] not in ignored]
    assert tasks
    return [task for task in tasks if task["state"] in {"failed", "expired"} or task["fault"]]


def enroll(site: User, device: User, name: str) -> AbstractContextManager[Path]:
    """Invite a device, and return the context in which the device enrolls and runs."""
    invitation = rows(site, f"proplet invite --name {name}")[-1]["line"]
    return device.running(f"roost proplet join --run '{invitation}'", "broker.connected")


def queue_gate(site: User, number: int) -> None:
    """Queue a task that blocks the site's own proplet, and so the next round, until released."""
    site.run(f"roost task run program:gate-{number} --id gate-{number} --on proplet-1 "
             "--deadline 3600 --detach")  # fmt: skip


def await_device_update(site: User, number: int) -> None:
    """Wait until the enrolled device has trained in a round of the running experiment."""
    site.run_until(f"roost task show live:{number:04}:attic --json", '"state":"succeeded"')


def finish_round(site: User, number: int) -> None:
    """Let exactly one round finish. The next stays open, with the enrolled device's update."""
    queue_gate(site, number + 1)
    site.run(f"touch gates/{number}")
    await_device_update(site, number + 1)


def start_services(site: User, device: User) -> None:
    """Edit a built-in binding, and start one service from a binding and one by command."""
    device.run(f"roost program allow echo -- sh -c {shlex.quote(ECHO)}")
    site.run_until("roost proplet list | grep echo", "attic")
    site.run("mkdir -p workloads; cat > workloads/echo.toml", stdin=SERVICE_BINDING)
    site.run(
        f"""
        sed -i '/^PROPLET_ID = /a PLANT = "north"' {EDITED_BINDING}
        cat >> {EDITED_BINDING}
        roost workload reload
        roost task run program:echo --id requested --on attic --restart always --detach \\
            --read echo/ask --publish outputs/attic/requested --env GREETING=hi
    """,
        stdin=FORWARD,
    )


def assert_services_answer(site: User, text: str, greeting: str = "hello") -> None:
    """Check both services, and the forward that was added to the built-in binding."""
    request = f"mosquitto_rr -p $PORT -W 3 -t echo/ask -m '{text}' -e"
    site.run_until(f"{request} echo/forwarded", f"{greeting} {text}")
    site.run_until(f"{request} outputs/attic/requested", f"hi {text}")


def assert_bindings_apply(site: User) -> None:
    """Check that an added variable reaches tasks, and that an upgraded service can be updated."""
    site.run("mosquitto_sub -p $PORT -c -i spy -q 1 -t 'proplets/proplet-1/#' -E")
    site.run("roost experiment start --dataset fruit --on proplet-1 --rounds 1 --promote")
    requests = site.run("mosquitto_sub -p $PORT -c -i spy -t none -W 1", code=None)
    assert '"PLANT":"north"' in requests
    site.run("sed -i s/hello/welcome/ workloads/echo.toml; roost workload reload")
    assert_services_answer(site, "new binding", "welcome")


def start_study(site: User, device: User) -> None:
    """Create data, approvals, a budget, users, a finished experiment and a running one."""
    for user, name, target in ((site, "cellar", "--proplet proplet-1"), (device, "attic", "")):
        user.run("cat > fruit.csv", stdin=page(f"examples/fruit/{name}.csv"))
        user.run(f"roost data import fruit.csv --label kind --mount fruit {target}")
    device.run("roost data allow --mount fruit --epsilon 10")
    device.run("roost program allow disk --read / -- df -h /")
    site.run("""
        mkdir gates
        for n in 1 2 3; do
            roost program allow gate-$n --read $PWD/gates -- \\
                sh -c "until [ -e $PWD/gates/$n ]; do sleep 0.2; done"
        done
        roost user add ada --role analyst
        roost user add bob --role analyst
        cp .roost/broker/people/*.env .
        roost user revoke bob
        roost model init --table fruit.csv --label kind --name fruit
    """)
    site.run_until("roost proplet list | grep fruit | grep disk", "attic")
    start = "roost experiment start --data fruit --participants attic,proplet-1 --fresh --epsilon 3"
    site.run(f"{start} --id pilot --rounds 2")
    queue_gate(site, 1)
    site.run_until("roost task show gate-1 --json", '"state":"running"')
    site.run(f"set -a; . ./ada.env; {start} --id live --rounds 5 --time 3600 --detach")
    await_device_update(site, 1)
    finish_round(site, 1)


def site_records(site: User) -> dict[str, Any]:
    """Return what the site reports about the time before the upgrade."""
    pull = "for n in 0 1 2 3; do roost model pull fl/models/fruit_v$n -o - | sha256sum; done"
    site.run("rm -f curve.csv; roost experiment export pilot --csv curve.csv")
    return {
        "models": site.run(pull),
        "curve": (site.home / "curve.csv").read_text(),
        "users": rows(site, "user list"),
        "audit": rows(site, "audit --search pilot"),
        "task": rows(site, "task show pilot:0001:attic"),
    }


def device_records(device: User) -> dict[str, Any]:
    """Return the device's identity, data, terms, approvals, spending and egress log."""
    digests = "cd .roost/board; find proplet.env data -type f | sort | xargs sha256sum"
    commands = ("data fingerprint", "data budget", "data sent", "program list")
    return {"files": device.run(digests), **{name: rows(device, name) for name in commands}}


def assert_preserved(before: Any, after: Any, path: str = "") -> None:
    """Check that two JSON values are equal, except that objects may have gained fields."""
    assert before or path.count("/") != 1, f"nothing was recorded for {path}"
    if isinstance(before, dict):
        for key, value in before.items():
            assert_preserved(value, after[key], f"{path}/{key}")
    elif isinstance(before, list):
        assert len(after) == len(before), path
        for old, new in zip(before, after, strict=True):
            assert_preserved(old, new, f"{path}/*")
    else:
        assert after == before, path


def assert_device_preserved(before: dict[str, Any], device: User) -> None:
    """Check a device's records. Its egress log may gain entries only from restarted services."""
    after, count = device_records(device), len(before["data sent"])
    assert {row["task"] for row in after["data sent"][count:]} <= {"declared:attic", "requested"}
    assert_preserved(before, {**after, "data sent": after["data sent"][:count]})


def update_device_in_round_3(site: User, device: User, release: str) -> dict[str, Any]:
    """Finish round 2, update the device, and return the records that the device must keep."""
    is_late = find_skew(RELEASES[release]) is not None
    queue_gate(site, 3)
    site.run("touch gates/2")
    expected = "`roost device update attic`" if is_late else '"state":"succeeded"'
    site.run_until("roost task show live:0003:attic --json", expected)
    assert_services_answer(site, "new server")
    before = device_records(device)
    assert "updated: 1 of 1" in site.run("roost proplet update")
    if not is_late:
        return before
    await_device_update(site, 3)  # The waiting task changes only the spending and the log.
    after, sent = device_records(device), before["data sent"]
    assert after["data budget"][0]["spent"] > before["data budget"][0]["spent"]
    unchanged = {"data budget": before["data budget"], "data sent": after["data sent"][: len(sent)]}
    assert_preserved(before, after | unchanged)
    return after


@pytest.mark.timeout(1800)  # Four pip installations and a rollout download their packages.
@pytest.mark.parametrize("release", ["74215343", "800f087e", "30ccddfa", "f58996fd", "cc641a43c"])
def test_site_and_device_are_upgraded_during_an_experiment_and_lose_nothing(public_dir, release):
    """Round 2 spans the site's upgrade, and round 3 the device's.

    A device that is more than one release behind gets round 3 only after its update.
    """
    public_dir /= release
    repository = Repository(public_dir / "upgrade.git", release)
    # Release 74215343 does not run on later versions of paho.
    pins = ["paho-mqtt==2.2.0"] if release == "74215343" else []
    site = new_user(public_dir / "site", "uv", *pins)
    device = new_user(public_dir / "device", *pins)
    repository.pip(site, INSTALLATION, "roost")
    repository.pip(device, "docs/getting-started/add-a-device.md", "roost-board")
    assert site.run("roost --version") == device.run("roost --version")
    assert site.run("roost --version").startswith(f"roost, version {RELEASES[release]}")
    device.settings["ROOST_SLOTS"] = "3"  # for two services and a round
    site.settings["PORT"] = str(free_port())
    up = f"roost up --listen 127.0.0.1:{free_port(others=2)} --port $PORT --proplets 1"
    with ExitStack() as device_process:
        with site.running(up, READY):
            device_process.enter_context(enroll(site, device, "attic"))
            start_services(site, device)
            start_study(site, device)
            assert_services_answer(site, "before")
            site_before = site_records(site)
            # The first gate blocks the study's row count, which some releases let expire.
            expired = {row["task"] for row in rows(site, "task list") if row["state"] == "expired"}
            assert all(name.startswith("rows-") for name in expired), expired
            site.run("roost doctor; roost backup before.tar.gz")

        version = repository.publish_working_tree()
        repository.pip(site, UPGRADING, "roost")
        assert version in site.run("roost --version")
        with site.running(up, READY):
            device_before = update_device_in_round_3(site, device, release)
            assert version in site.run("roost proplet list | grep '^attic'")
            advice = re.search("data of attic: .*--renew", site.run("roost doctor"), re.DOTALL)
            training = load_purposes()[TRAINING]
            assert bool(advice) == (training.released[TRAINING_GUESTS[release]] < training.level)
            site.run("roost round verify pilot:0002")
            assert_device_preserved(device_before, device)
            repository.pip(device, UPGRADING, "roost-board")
            assert_device_preserved(device_before, device)

            assert_services_answer(site, "new device")
            site.run("touch gates/3")
            assert "completed, 5 of 5 rounds" in site.run("roost experiment watch live")
            site.run("for n in 1 2 3 4 5; do roost round verify live:000$n; done")
            assert_preserved(site_before, site_records(site))
            assert failed_tasks(site, expired) == []

            device_process.close()
            device_process.enter_context(device.running("roost work --on-battery", "is waiting"))
            site.run_until("roost proplet list | grep '^attic *online'", version)
            assert_policies_apply(site, device, device_before["data budget"][0]["spent"])
            assert_bindings_apply(site)
            # One request exceeded the privacy budget, and `roost work` refuses the rollout.
            for task in failed_tasks(site, expired):
                assert "budget" in str(task["message"]) or "roost-update" in task["task"], task


def assert_policies_apply(site: User, device: User, spent_before: float) -> None:
    """Check that credentials, approvals and the budget from before the upgrade are enforced."""
    disk = "roost task run program:disk --on attic"
    assert "Filesystem" in site.run(f"set -a; . ./ada.env; {disk}")
    site.run(f"set -a; . ./bob.env; {disk}", code=3)
    assert rows(device, "data budget")[0]["spent"] > spent_before
    start = "roost experiment start --dataset fruit --on attic --rounds 1 --fresh --epsilon"
    assert "budget" in site.run(f"{start} 9.9", code=1)
    assert "completed, 1 of 1 rounds" in site.run(f"{start} 1")
    device.run("roost data allow --dataset fruit --renew")
    assert "completed, 1 of 1 rounds" in site.run(f"{start} 1")


def test_demo_runs_after_installation_from_a_local_git_url(public_dir):
    repository, user = Repository(public_dir / "demo.git"), new_user(public_dir / "demo")
    version = repository.publish_working_tree()
    repository.pip(user, INSTALLATION, "roost")
    output = user.run(f"roost --version; roost examples; roost demo --port {free_port()}")
    assert version in output
    assert "the target was 0.95: done" in output
