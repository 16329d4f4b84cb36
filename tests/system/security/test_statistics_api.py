"""Statistics through the REST API, with mosquitto's ACL, personal roles and named partners."""

import json
from functools import partial
from pathlib import Path

import httpx
import pytest
from roost.site.state_dir import StateDir

from tests.support.cli import roost
from tests.support.ports import free_port, wait_open
from tests.support.secured_broker import SecuredBroker
from tests.support.waiting import DEADLINE_S

from .test_audit import Connect, Roost, run_as, run_services

__all__ = ["roost"]

pytestmark = [pytest.mark.system, pytest.mark.slow]


def test_an_analyst_describes_guarded_data_under_their_own_name(
    tmp_path: Path, secured_broker: SecuredBroker, connect: Connect, roost: Roost
) -> None:
    """API-060."""
    run, state, proplets = (
        partial(run_as, roost, secured_broker),
        StateDir.at(tmp_path),
        ("a", "b", "c"),
    )
    (tmp_path / "t.csv").write_text("age\n" + "".join(f"{20 + n}\n" for n in range(30)))
    for name in proplets:
        folder = state.proplet(name) / "data"
        run(None, "data", "import", "t.csv", "--data-dir", folder, "--dataset", "heart")
    run(None, "user", "add", "ada", "--role", "analyst")
    port, observer = (
        free_port(),
        connect(secured_broker, None, port=secured_broker.site.loopback_port),
    )
    with run_services(
        state, secured_broker, ("manager", "sum-server", "dashboard"), proplets, port
    ):
        partners = ",".join(row["partner"] for row in run(None, "data", "fingerprint"))
        for name in proplets:
            run(None, "stats", "allow", "--dataset", "heart", "--on", name, "--partner", partners)
        observer.subscribe("proplets/+/presence")
        guarded = set()
        while len(guarded) < len(proplets):
            message = observer.inbox.get(timeout=DEADLINE_S)
            if json.loads(message.payload).get("policies"):
                guarded.add(message.topic)
        assert wait_open("127.0.0.1", port, DEADLINE_S)
        token = secured_broker.settings_of("people", "ada")["ROOST_PASSWORD"]
        # Without `roost up`, the dashboard publishes the guest itself.
        response = httpx.post(
            f"http://127.0.0.1:{port}/api/v1/statistics/describe",
            json={"data": "heart"},
            headers={"Authorization": f"Bearer {token}"},
            timeout=DEADLINE_S,
            trust_env=False,
        )
        run("ada", "stats", "histogram", "age", "--dataset", "heart")
    assert response.status_code == 200, response.text
    [age] = response.json()["tables"]["numeric"]
    assert (age["count"], age["mean"]) == (90, 34.5)
    lines = roost("audit", "--state", tmp_path).out.splitlines()
    for line, analysis in zip(lines[-2:], ("describe", "histogram"), strict=True):
        assert all(text in line for text in ("ada", "heart", analysis)), line
