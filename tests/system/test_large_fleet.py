"""A fleet whose retained topics overflow Mosquitto's default queue, on a broker with an ACL."""

import signal
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from roost.client.errors import RoostError
from roost.client.mqtt import fleet_reader
from roost.client.mqtt.connection import BrokerConnection, broker_settings
from roost.client.requests import large_fleet
from roost.client.state.proplet_pages import load_proplet_page
from roost.client.state.queries import list_proplets, online_proplets
from roost.client.state.read_model import EntityKind, ReadModel
from roost.client.training_requests import parse_request, prepare_experiment
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.protocol.round.messages import Among, ExperimentStart
from roost.site.accounts.users import Role

from tests.support import cli
from tests.support.cli import CommandResult
from tests.support.large_site import Site
from tests.support.secured_broker import make_site, running_broker
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]

roost = cli.roost
NAMES = [f"pi-{number}" for number in range(1300)]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Return a site with 1,300 proplets."""
    root = tmp_path_factory.mktemp("fleet")
    with running_broker(root, make_site(root), max_queued=1000) as broker:
        site = Site(root, broker, has_short_queue=True)
        try:
            site.start("manager")
            site.announce(NAMES[:600])
            site.await_directory(lambda directory: directory["total"] == 600)
            site.announce(NAMES[600:])
            site.await_directory(lambda directory: directory["total"] == len(NAMES))
            yield site
        finally:
            site.close()


@pytest.fixture(autouse=True)
def _tolerate_a_slow_manager(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fleet_reader, "FIRST_ANSWER_S", DEADLINE_S)


def test_the_command_lists_all_proplets_or_one_page(
    site: Site, roost: Callable[..., CommandResult]
) -> None:
    """TASK-270."""
    command = ("device", "list", "--broker", site.url)
    rows = roost(*command, "--json").json
    assert [row["proplet"] for row in rows] == NAMES
    assert all(row["since"] for row in rows)
    assert (
        "50 of 1,300 proplets; continue with --after pi-49" in roost(*command, "--limit", "50").err
    )
    assert roost(*command, "--limit", "50", "--after", "pi-49", "--json").json == rows[50:100]


def test_a_second_reading_fetches_only_the_changes(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    with site.connect() as connection:
        assert online_proplets(connection) == sorted(NAMES)
        monkeypatch.delattr(fleet_reader.FleetReader, "pages")
        site.announce(["pi-7"], labels={"room": "attic"})
        assert online_proplets(connection, labels={"room": "attic"}) == ["pi-7"]


def test_a_list_is_an_error_until_a_restarted_manager_has_recovered_it(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-273, TASK-274."""
    site.kill("manager")
    with site.connect() as connection, monkeypatch.context() as patch:
        patch.setattr(fleet_reader, "FIRST_ANSWER_S", 0)
        patch.setattr(fleet_reader, "_PROGRESS_TIMEOUT_S", 0)
        patch.setattr("roost.client.mqtt.connection._ACK_TIMEOUT_S", 3)
        with pytest.raises(
            RoostError, match=r"cannot list all proplets: .* and the manager does not"
        ):
            list_proplets(connection)
    site.start("manager")
    with site.connect() as connection:
        assert online_proplets(connection) == sorted(NAMES)


@pytest.mark.thorough
def test_presences_that_a_full_queue_dropped_are_recovered(site: Site) -> None:
    """TASK-273, BROKER-130."""
    labels = {"burst": "yes"}
    site.services["manager"].send_signal(signal.SIGSTOP)
    site.announce([*NAMES, "late"], labels=labels)
    site.services["manager"].send_signal(signal.SIGCONT)
    with site.connect() as connection:
        assert connection.fleet.query(labels=labels).total == len(NAMES)
        connection.publish("proplets/late/telemetry", b"{}")
        assert "late" in online_proplets(connection)
        connection.publish("proplets/late/presence", b"", retain=True)
        assert "late" not in online_proplets(connection)


@pytest.mark.parametrize("role", [Role.VIEWER, Role.ANALYST, Role.ADMINISTRATOR])
def test_every_person_may_query(site: Site, role: Role) -> None:
    broker = site.broker
    name = broker.add(f"a-{role}", role)
    settings = broker_settings(
        broker=broker.site.url if role is Role.VIEWER else broker.site.operator_url,
        username=name,
        password=broker.passwords[name],
        ca_file=str(broker.authority),
    )
    with BrokerConnection.connect_as(settings) as connection:
        assert connection.fleet.query(limit=1).total == len(NAMES)
        assert load_proplet_page(connection, {}, "pi-8", 2).names == ["pi-9", "pi-10"]


@pytest.mark.thorough
def test_the_dashboard_knows_every_proplet(site: Site) -> None:
    """TASK-275."""
    model, complete = ReadModel(), threading.Event()

    def check() -> None:
        if f"proplets/{NAMES[-1]}/state" in model.retained and len(
            model.summaries(EntityKind.PROPLET)
        ) >= len(NAMES):
            complete.set()

    with site.connect() as connection:
        live = LiveReadModel(connection.session, time.time, model)
        live.add_change_listener(check)
        assert complete.wait(DEADLINE_S)
        with live.lock_for_reading():
            assert all(model.proplet(name)["status"] == "online" for name in NAMES)


@pytest.fixture
def _model(site: Site, roost: Callable[..., CommandResult]) -> None:
    if "model-server" not in site.services:
        site.start("model-server")
        result = roost("model", "init", "--arch", "mlp", "--layers", "4,2", "--broker", site.url)
        assert result.code == 0, result.err


@pytest.mark.usefixtures("_model")
def test_a_sampled_experiment_carries_the_selector(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    """RULE-016."""

    def prepare(**fields: Any) -> ExperimentStart:
        with site.connect() as connection:
            return prepare_experiment(connection, parse_request("experiment", fields), 1, print)

    named = prepare(participants_per_round=100)
    assert (named.participants, named.among, named.at_least) == (tuple(sorted(NAMES)), None, None)
    monkeypatch.setattr(large_fleet, "MAX_PARTICIPANTS", 1000)
    sampled = prepare(participants_per_round="10%", test_on="pi-500")
    assert (sampled.participants, sampled.k_of_n, sampled.at_least) == ((), 130, 130)
    assert sampled.among == Among(mount="train")
    with pytest.raises(RoostError, match="got 1,300; sample fewer with --per-round"):
        prepare()
    with pytest.raises(RoostError, match=r"--epsilon .* 1,300 match"):
        prepare(participants_per_round=100, epsilon=1.0)
    site.announce(["pi-999"], sums_of={"train": 5})
    summed = prepare(participants_per_round=100, at_least=50)
    site.announce(["pi-999"])
    assert (summed.sum_of, summed.at_least) == (5, 50)


@pytest.mark.usefixtures("_model")
def test_a_quorum_too_low_for_secure_aggregation_is_rejected(site: Site) -> None:
    """SUM-083."""
    site.announce(NAMES[:100], runtimes=["wasi-preview1", "wasm", "sums"])
    with site.connect() as connection:

        def prepare(**fields: Any) -> ExperimentStart:
            request = parse_request("experiment", {"update_type": "sum", **fields})
            return prepare_experiment(connection, request, 1, notes.append)

        notes: list[str] = []
        assert prepare(participants_per_round=100, at_least=22).at_least == 22  # as in 0.3.0
        assert "raise --at-least (`at_least`) to 23 or more" in "".join(notes)
        with pytest.raises(RoostError, match=r"raise -k .* to 23 or more"):
            prepare(participants_per_round=100, at_least=50, k_of_n=22)
        assert prepare(participants_per_round=100, at_least=23).at_least == 23
        assert prepare(participants_per_round=100, on_power=True).at_least == 3


@pytest.mark.usefixtures("_model")
def test_a_new_coordinator_process_knows_every_proplet(
    site: Site, roost: Callable[..., CommandResult]
) -> None:
    """TASK-275."""
    site.start("coordinator")
    with site.connect() as connection:
        connection.subscribe("fl/experiments/+/state")
        result = roost(
            "experiment", "start", "--at-least", "2000", "--detach", "--broker", site.url
        )
        assert result.code == 0, result.err
        state = connection.await_message(
            lambda received: b"devices ready" in received.payload, DEADLINE_S, "no count"
        )
    assert b"1300 of 2000 devices ready" in state.payload
