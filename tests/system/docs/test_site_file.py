"""The guide to `roost up --detach`, `roost down` and `roost.toml` works as printed."""

import re
import shlex
from pathlib import Path

import pytest
from roost.site.process_info import command_line, has_exited, sample_process_tree
from roost.site.site_file import read_options
from roost.site.state_dir import StateDir

from tests.support.ports import free_port, wait_open

pytestmark = [pytest.mark.system, pytest.mark.thorough]
GUIDE = Path(__file__).parents[3] / "docs" / "guides" / "operations" / "running.md"


def test_a_detached_site_remembers_its_options(roost, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ROOST_MDNS", "off")
    monkeypatch.setenv("ROOST_DASHBOARD_PORT", "0")
    port, state = free_port(others=2), StateDir.at(".roost")
    block = re.search(r"run: background -->\n```sh\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1]
    block = block.replace("0.0.0.0", f"127.0.0.1:{port} --port {free_port()} --proplets 1")
    url, command = f"http://127.0.0.1:{free_port()}/SECRET", "true SECRET"
    block = block.replace(
        "--proplets 1", f"--proplets 1 --alert-url {url} --alert-command '{command}'"
    )
    try:
        for line in block.splitlines():
            result = roost(*shlex.split(line, comments=True)[1:])
            assert result.code == 0, result
            if pid := state.running_pid():
                assert "SECRET" not in " ".join(command_line(pid))
        options = read_options(state.site_file)
        assert (url in options["alert_url"], options["alert_command"]) == (True, command)
        assert "roost.toml: listen, backups" in result.out
        assert wait_open("127.0.0.1", port, 1)
        processes = [process.pid for process in sample_process_tree(state.running_pid())]
        assert roost("down").code == 0
        assert all(map(has_exited, processes))
        assert roost("status").code == 3

        # The broker still holds the manager's state, which does not prove that it runs.
        stored = state.site_file.read_bytes()
        monkeypatch.setenv("ROOST_ALERT_AFTER_MIN", "soon")
        failed = roost("up", "--detach", "--backups", "off")
        assert (failed.code, "ROOST_ALERT_AFTER_MIN" in failed.err) == (1, True), failed
        assert (state.running_pid(), state.site_file.read_bytes()) == (None, stored)
    finally:
        roost("down")
