"""A real device rolls back a release that breaks what it ran, and a restore leaves it alone."""

import os
import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest
from roost.proplet.runtimes.program import runtime
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.enrolled_devices import (
    await_online,
    command,
    json_result,
    supervised_proplet,
    up,
)
from tests.support.ports import free_port
from tests.support.uv import find_uv
from tests.support.waiting import DEADLINE_S

from .test_device_update import releases

pytestmark = [
    pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: no mosquitto here"),
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.thorough,
]


class Site:
    """A server and the enrolled device `attic`, which allows the program `nap`."""

    def __init__(self, folder, stack):
        self.folder, self.at = folder, ["--state", folder / "state"]
        listen = ["--listen", f"0.0.0.0:{free_port(others=2)}", "--host", "127.0.0.1"]
        self.options = ["--proplets", 1, "--port", free_port(), *listen]
        self.server = stack.enter_context(ExitStack())
        self.server.enter_context(up(*self.at, *self.options))
        line = json_result("device", "invite", "attic", *self.at)["line"]
        json_result("device", "join", line, "--dir", folder / "board")
        (folder / "board/data").mkdir(exist_ok=True)
        (folder / "board/data/programs.toml").write_text(
            '[program.nap]\ncommand = ["/bin/sleep", "999"]\nfolder = "/usr"\n'
        )
        stack.enter_context(supervised_proplet(folder / "board" / "proplet.env"))
        await_online("attic", *self.at)

    def start_service(self):
        """Keep `nap` running on the device."""
        json_result("task", "run", "program:nap", "--on", "attic", "--restart", "always", *self.at)

    def update(self, old="", new=""):
        """Roll out this Roost, with one replacement in its runtime of programs."""
        file = self.folder / "changed/roost/proplet/runtimes/program/runtime.py"
        source = Path(runtime.__file__).read_text()
        assert old in source
        # The whole package, because the command itself imports from it.
        shutil.copytree(Path(runtime.__file__).parents[2], file.parents[2], dirs_exist_ok=True)
        file.write_text(source.replace(old, new, 1))
        env = {**os.environ, "PYTHONPATH": str(self.folder / "changed")}
        with command("device", "update", *self.at, env=env) as updating:
            output, _ = updating.communicate(timeout=2 * DEADLINE_S)
        return updating.returncode, output


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setenv("ROOST_MDNS", "off")
    monkeypatch.setenv("PATH", f"{Path(find_uv()).parent}:{os.environ['PATH']}")
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


def test_a_release_that_breaks_a_service_is_rolled_back(site):
    """RELEASE-010: programs still start, but not with the pipes that a service has."""
    before = releases(*site.at)["attic"]
    site.start_service()
    code, output = site.update("run.piped.stdin", "run.piped.gone")
    assert (code, "broke the service" in output) == (1, True), output
    assert releases(*site.at)["attic"] == before


def test_a_release_that_cannot_start_programs_is_rolled_back(site):
    """RELEASE-010: no program runs at the time, as with schedules."""
    code, output = site.update("self.programs.threads", "self.programs.gone")
    assert (code, "cannot start the program nap" in output) == (1, True), output


def test_a_restore_does_not_change_the_release(site):
    """RELEASE-012. Both releases pass the check of the running service."""
    site.start_service()
    assert site.update()[0] == 0
    json_result("backup", site.folder / "backup", *site.at)
    assert site.update('"""The runtime', '"""The  runtime')[0] == 0
    newer = releases(*site.at)["attic"]
    site.server.close()
    at = ["--state", site.folder / "restored"]
    assert "keep the release" in command_output("restore", site.folder / "backup", *at)
    with up(*at, *site.options):
        await_online("attic", *at)
        assert "cancelled" in command_output("task", "show", "roost-update", *at)
        assert releases(*at)["attic"] == newer


def command_output(*args):
    with command(*args) as process:
        return process.communicate(timeout=DEADLINE_S)[0]
