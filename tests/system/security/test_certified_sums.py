"""A private sum with a board that joined, and with one whose keys nobody knows."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.enrolled_devices import await_online, command, json_result, proplet, up
from tests.support.ports import free_port
from tests.support.secured_broker import WORKLOADS
from tests.support.waiting import DEADLINE_S


@pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: mosquitto is not installed")
@pytest.mark.system
@pytest.mark.slow
def test_device_with_uncertified_keys_is_named_and_rejected(tmp_path: Path) -> None:
    """SUM-004."""
    at = ["--state", tmp_path / "state"]
    listen = ["--listen", f"0.0.0.0:{free_port(others=2)}", "--host", "127.0.0.1"]
    board = tmp_path / "attic"
    add = ["task", "run", "program:one", "--all", "--sum-of", 3, *at]
    with up(*at, "--proplets", 2, "--port", free_port(), *listen, "--workloads", WORKLOADS):
        line = json_result("device", "invite", "attic", *at)["line"]
        json_result("device", "join", line, "--dir", board)
        for where in (at, ["--file", board / "data/programs.toml"]):
            with command("program", "allow", "one", *where, "--", "echo", "1") as allowing:
                assert allowing.wait(DEADLINE_S) == 0
        with proplet(board / "proplet.env"):
            await_online("attic", *at)
            told = json_result(*add)
            assert (told["sum"], told["vouched"]) == ([3.0], True)
            with command(*add, "--out", "numbers=building/warm") as forbidden:
                assert "use a topic below outputs/sum-server/" in "".join(
                    filter(None, forbidden.communicate(timeout=DEADLINE_S))
                )
        for file in (board / "state/sums").glob("*.pem"):
            file.unlink()
        (board / "state/sums/public.json").unlink()
        with proplet(board / "proplet.env"):
            await_online("attic", *at)
            with command(*add, "--json") as refused:
                out, _ = refused.communicate(timeout=DEADLINE_S)
            assert refused.returncode == 1, out
            why = json.loads(out.splitlines()[-1])["message"]
            assert "the keys of attic are not certified: its key certificate is for another" in why
