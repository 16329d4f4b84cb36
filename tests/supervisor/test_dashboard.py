"""The dashboard that `roost up` starts."""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx
import pytest
from roost.client.errors import NoBroker, UsageError
from roost.site.state_dir import StateDir
from roost.supervisor.dashboard_port import open_dashboard_port
from safetensors.numpy import load

from tests.support.cli import GREETER, Roost, RunningRoost, kill_and_wait, up, wasm
from tests.support.malloc_arenas import count_thread_arenas
from tests.support.platforms import linux_only
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S, wait_until


def changes(lines: Iterator[str]) -> Iterator[dict[str, Any]]:
    """What a stream of events says."""
    for line in lines:
        if line.startswith("data: "):
            yield json.loads(line.removeprefix("data: "))


@pytest.mark.system
def test_round_runs_through_the_http_api_after_a_dashboard_restart(running: RunningRoost) -> None:
    url = running.ready["dashboard"]
    with httpx.Client(base_url=f"{url}/api/v1/", timeout=DEADLINE_S) as api:
        with api.stream("GET", "events") as events:
            last = next(events.iter_lines()).removeprefix("id: ")
        kill_and_wait(running.ready["pids"]["dashboard"])
        assert api.get("now").json()["counts"]["proplets_online"] == 2
        with api.stream("GET", "events", headers={"Last-Event-ID": last}) as events:
            told = changes(events.iter_lines())
            assert next(told) == {}  # a reset: its numbers are another process's
            started = api.post("rounds", json={"round_id": "by-http", "k_of_n": 2})
            assert started.status_code == 201, started.text
            states = []
            for each in told:
                if each["id"] == "by-http":
                    states.append(each["item"]["state"])
                    if states[-1] in ("completed", "failed"):
                        break
        assert states[-1] == "completed"
        made = api.get("rounds/by-http").json()
        assert made["verdicts"] == {"proplet-1": "accepted", "proplet-2": "accepted"}
        line = api.get("rounds/by-http/timeline").json()
        assert [lane["bars"][-1]["state"] for lane in line["devices"]] == ["sent", "sent"]
        assert line["kth"]["proplet"] in made["verdicts"]
        file = api.get(f"models/global_model/versions/{made['model_version']}/file")
        assert load(file.content)["layers.0.weight"].shape == (16, 64)


def succeeded(api: httpx.Client, task_id: str) -> dict[str, Any]:
    """A task as the dashboard tells it, which may hear of its end later than who launched it."""
    return wait_until(
        lambda: api.get(task_id).json(),
        f"{task_id} succeeds",
        accept=lambda task: task.get("state") == "succeeded",
    )


@pytest.mark.system
def test_cli_launched_task_can_be_rerun_over_http_and_cli(
    running: RunningRoost, roost: Roost, tmp_path: Path
) -> None:
    """Only the manager knows the original task specification."""
    pushed = roost("image", "push", wasm(tmp_path, GREETER.replace("CODE", "0")), *running.at)
    out = "greeting=greetings/first"
    launched = roost(
        "task", "run", pushed.out.strip(), "--id", "t-greeting", "--out", out, *running.at
    )
    assert launched.code == 0, launched.err
    with httpx.Client(
        base_url=f"{running.ready['dashboard']}/api/v1/tasks/", timeout=DEADLINE_S
    ) as api:
        assert succeeded(api, "t-greeting")["outputs"][0]["topic"] == "greetings/first"
        assert api.post("t-greeting/output", json={}).content == b"hi\n"
        again = api.post("t-greeting/rerun", json={}).json()["task_id"]
        succeeded(api, again)
        assert api.post(f"{again}/output", json={}).content == b"hi\n"
    assert roost("task", "output", again, *running.at).out == "hi\n"
    file = tmp_path / "greeting"
    assert roost("task", "output", again, "-o", file, *running.at).out.startswith("3 bytes in")
    assert file.read_bytes() == b"hi\n"
    assert roost("task", "rerun", again, "--id", "t-third", *running.at).out.startswith(
        "task t-third"
    )


@linux_only
@pytest.mark.system
@pytest.mark.new_interpreters
def test_dashboard_threads_share_one_malloc_arena(
    state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: each thread that resized the read model's tables kept the freed memory."""
    monkeypatch.delenv("MALLOC_ARENA_MAX", raising=False)
    with up(state, "--proplets", 0, "--port", free_port(), "--dashboard-port", free_port()) as site:
        httpx.get(f"{site['dashboard']}/api/v1/now", timeout=DEADLINE_S).raise_for_status()
        assert count_thread_arenas(site["pids"]["dashboard"]) == 0


def test_remote_access_hints_show_the_lan_address_and_token_file(
    state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: `http://0.0.0.0:8080` was printed without mention of the token."""

    class Unbound(socket.socket):
        def getsockname(self) -> tuple[str, int]:
            return os.environ["ROOST_DASHBOARD_HOST"], 8080

    monkeypatch.setattr(
        "roost.supervisor.dashboard_port.local_addresses", lambda _host: ("192.0.2.7", "den")
    )
    said = []
    for host in ("127.0.0.1", "0.0.0.0"):
        monkeypatch.setenv("ROOST_DASHBOARD_HOST", host)
        with Unbound() as unbound:
            monkeypatch.setattr(socket, "create_server", lambda *_, found=unbound, **__: found)
            door = open_dashboard_port("8080")
            assert door is not None
            said.append(door.access_hints(state))
    here, (local, others, token) = said
    assert here == [local] == ["Dashboard: http://127.0.0.1:8080"]
    assert others == "From other machines: http://192.0.2.7:8080"
    assert str(state.root / "dashboard/operator-token") in token


def test_default_port_falls_back_but_an_explicit_port_in_use_fails(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv("ROOST_DASHBOARD_PORT")
    first = open_dashboard_port()
    assert first is not None
    with closing(first.listening):
        other = open_dashboard_port()
        assert other is not None
        with closing(other.listening):
            assert first.url != other.url
        taken = first.listening.getsockname()[1]
        with pytest.raises(NoBroker, match=f"dashboard port {taken} is in use by pid"):
            open_dashboard_port(str(taken))
    with pytest.raises(UsageError, match="must be a port number or off, got 'x'"):
        open_dashboard_port("x")
    assert open_dashboard_port("off") is None
