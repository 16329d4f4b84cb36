"""The guide to `roost up --detach`, `roost down` and `roost.toml` works as printed."""

import shlex

import pytest
from roost.site.process_info import command_line, has_exited, sample_process_tree
from roost.site.site_file import read_options
from roost.site.state_dir import StateDir

from tests.support.ports import free_port, wait_open
from tests.support.tutorial import Page

pytestmark = [pytest.mark.system, pytest.mark.thorough]
GUIDE = Page("../guides/operations/running.md")
MONITORING = Page("../guides/operations/monitoring.md")


def test_a_detached_site_remembers_its_options(roost, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ROOST_MDNS", "off")
    monkeypatch.setenv("ROOST_DASHBOARD_PORT", "0")
    port, state = free_port(others=2), StateDir.at(".roost")
    block = GUIDE.commands["background"]
    block = block.replace("0.0.0.0", f"127.0.0.1:{port} --port {free_port()} --proplets 1")
    url, command = f"http://127.0.0.1:{free_port()}/SECRET", "true SECRET"
    block = block.replace(
        "--proplets 1", f"--proplets 1 --alert-url {url} --alert-command '{command}'"
    )
    outputs = []
    try:
        for line in block.splitlines():
            result = roost(*shlex.split(line, comments=True)[1:], merge=True)
            assert result.code == 0, result
            outputs.append(result.out)
            if pid := state.running_pid():
                assert "SECRET" not in " ".join(command_line(pid))
        GUIDE.check("background", "".join(outputs).replace("1 proplet on", "3 proplets on"))
        MONITORING.check("status", outputs[1])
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
