"""The guide's commands for exported functions, a writable root and HTTP, as printed."""

import pytest
from wasmtime import wat2wasm

from tests.proplet import guests
from tests.proplet.adapters.test_guest_options import server
from tests.proplet.http_component import http_get
from tests.support.ports import free_port
from tests.support.tutorial import Page, Tutorial

__all__ = ["server"]
pytestmark = [pytest.mark.extra, pytest.mark.system, pytest.mark.slow]
ADD = '(module (func (export "add") (param i32 i32) (result i32) local.get 0 local.get 1 i32.add))'


def test_guide_runs_as_printed(learner, server):
    (learner.home / "add.wasm").write_bytes(wat2wasm(ADD))
    (learner.home / "app.wasm").write_bytes(guests.copies(3, "etc/motd"))
    (learner.home / "client.wasm").write_bytes(http_get(server.server_port))
    learner.run("mkdir -p files/etc; echo welcome > files/etc/motd")
    request = "roost task run $(roost image push client.wasm)"
    with (
        Tutorial(Page("../guides/tasks/wasm-guests.md"), learner) as guide,
        learner.running(f"roost up --proplets 1 --port {free_port()}", "round start"),
    ):
        assert "welcome" in guide.run("invoke", "root")
        assert "including loopback" in guide.run("allow http")
        learner.run(f"{request}; roost guest forbid-http client.wasm")
        assert "roost guest allow-http sha256:" in learner.run(request, code=1)
    assert server.requests == 1
