"""Named partners on a running site, from the owners' commands to a training round."""

import pytest
from roost.client.mqtt.broker_discovery import resolve_broker_url
from roost.client.mqtt.connection import BrokerConnection, await_state
from roost.protocol.task.presence import Presence
from roost.protocol.task.topics import PRESENCE
from roost.site.state_dir import StateDir

from tests.support.cli import Roost, RunningRoost, partition_digits, up
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.system, pytest.mark.slow]
DEVICES = [f"proplet-{n}" for n in range(1, 5)]
PARTNERS = DEVICES[:2]


@pytest.fixture
def site(tmp_path, roost: Roost):
    """Four devices with data, of which the first two name each other."""
    state = StateDir.at(tmp_path / "site")
    partition_digits(state, DEVICES, 0)
    with up(state, "--proplets", 4, "--port", free_port(), "--dashboard-port", "off") as ready:
        local = ("--state", state.root)
        named = ",".join(roost("data", "fingerprint", *local).out.split()[:2])
        for name in PARTNERS:
            rule = ("--on", name, "--dataset", "train", "--partner", named)
            assert roost("data", "allow", *rule, *local).code == 0
        yield RunningRoost(state, ready)


def await_partners(site: RunningRoost) -> None:
    for name in PARTNERS:
        with BrokerConnection.connect(resolve_broker_url(None, site.state.root)) as connection:
            connection.subscribe(PRESENCE.format(proplet_id=name))
            await_state(
                connection, PRESENCE, Presence, lambda p: bool(p.policies), DEADLINE_S, "no policy"
            )


def test_a_round_needs_both_partners(roost: Roost, site: RunningRoost) -> None:
    """SUM-034, SUM-071 to SUM-075."""
    assert roost("model", "init", "--arch", "mlp", "--layers", "64,10", *site.at).code == 0
    await_partners(site)
    done = roost("round", "start", "--id", "both", "-k", 3, *site.at)
    assert done.code == 0, done.err
    assert roost("round", "verify", "both", *site.at).code == 0
    log = ("data", "sent", "--on", DEVICES[0], "--state", site.state.root)
    assert f"can be unmasked only together with {DEVICES[1]}" in roost(*log).out

    others = [DEVICES[0], *DEVICES[2:]]
    rejected = roost("round", "start", "--on", ",".join(others), *site.at)
    assert rejected.code == 1
    assert f"requires the partner {DEVICES[1]}" in rejected.err
