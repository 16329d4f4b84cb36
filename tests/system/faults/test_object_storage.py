"""Real services whose files are in SeaweedFS, and whose folders are lost in mid-round."""

import json
import os
import shutil
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from dataclasses import replace
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.chassis.objects.index import FILE
from roost.protocol.round import topics
from roost.protocol.round.messages import ModelRequest, RoundStatus
from roost.site.backup.file_selection import DATABASE
from roost.site.backup.snapshot import copy_database
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.ports import free_port
from tests.support.seaweedfs import SECRET_KEY, s3_bucket, shared_server
from tests.support.tcp_gate import TcpGate
from tests.support.waiting import DEADLINE_S

from .cases import UPDATES
from .failpoint import KillRequest
from .fleet import Fleet
from .leftovers import entities
from .processes import service
from .rounds import await_outcome, check_round, publish_base, start
from .secure_sums import LARGE, SERVER, SUMMING, SummingFleet

__all__ = ["s3_bucket"]
pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.extra,
    pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: mosquitto is missing"),
]
THOROUGH = pytest.mark.thorough
SECOND_UPDATE = KillRequest("after commit", "took", UPDATES, nth=2)
SECOND_DOWNLOAD = KillRequest("after commit", "event", "UpdateArrived", nth=2)
AFTER_AVERAGE = KillRequest("after effect", "effect", "Average")
AGGREGATED = KillRequest("after commit", "event", "AggregationSucceeded")
BEFORE_RELEASE = KillRequest("before effect", "effect", "Release")


def delete_cache(fleet, name):
    """Delete everything in a service's folder except its database and lock."""
    for path in fleet.state(name).iterdir():
        if path.is_dir():
            shutil.rmtree(path, ignore_errors=True)


def is_bucket_exact(fleet, bucket, name):
    """Return whether the bucket holds exactly the files that a service's state refers to."""
    index = entities(fleet.state(name), FILE).values()
    return bucket.sizes(f"{name}/") == {entry["key"]: entry["size"] for entry in index}


class Site:
    """A fleet with a bucket behind a gate, and the outcomes of two undisturbed rounds per size."""

    def __init__(self, folder):
        self.bucket = shared_server().new_bucket()
        self.gate, self.health_port = TcpGate(self.bucket.server.port), free_port()
        env = self.bucket.environment(endpoint=f"http://127.0.0.1:{self.gate.port}", grace_s=2)
        self.fleet = fleet = Fleet(folder, **env)
        fleet.services["coordinator"] = service(
            "coordinator", fleet.broker.url, folder, **env, ROOST_HTTP_PORT=self.health_port
        )
        self._expected = {}

    def start_round(self, name, size, version):
        """Start a round from a version of a model, and return its id."""
        round_id = f"{name}-{version}"
        start(self.fleet, round_id, topics.MODEL.format(name=name, version=version), size)
        return round_id

    def prepare(self, name, size):
        """Publish a model and run its first round, which leaves a strategy state."""
        publish_base(self.fleet, name, size)
        await_outcome(self.fleet, self.start_round(name, size, 0))

    def expected(self, size):
        """Return the outcome of an undisturbed second round."""
        if size not in self._expected:
            self.prepare(size, size)
            self._expected[size] = await_outcome(self.fleet, self.start_round(size, size, 1))
        return self._expected[size]

    def health(self):
        """Return the body of the coordinator's /healthz."""
        url = f"http://127.0.0.1:{self.health_port}/healthz"
        try:
            with urllib.request.urlopen(url, timeout=DEADLINE_S) as response:
                return response.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.read().decode()


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("site"))
    try:
        site.fleet.start()
        yield site
    finally:
        site.fleet.abandon()
        site.gate.stop()


def case(name, who, order, size="small", marks=()):
    return pytest.param(name, who, order, size, id=name, marks=marks)


@pytest.mark.parametrize(
    ("name", "who", "order", "size"),
    [
        case("accepted", "coordinator", SECOND_UPDATE),
        case("averaged", "coordinator", AGGREGATED, marks=THOROUGH),
        case("submitted", "model-server", BEFORE_RELEASE),
        case("large-submitted", "model-server", BEFORE_RELEASE, "large", THOROUGH),
        case("renamed", "model-server", KillRequest("stored"), marks=THOROUGH),
        case("averaging", "coordinator", AFTER_AVERAGE, marks=THOROUGH),
        case("large-accepted", "coordinator", SECOND_DOWNLOAD, "large", THOROUGH),
        case("large-averaged", "coordinator", AGGREGATED, "large", THOROUGH),
    ],
)
def test_a_round_survives_the_loss_of_the_cache(site, name, who, order, size):
    """OBJ-003, OBJ-005."""
    fleet, expected = site.fleet, site.expected(size)
    site.prepare(name, size)
    fleet.arm(who, order)
    round_id = site.start_round(name, size, 1)
    fleet.await_kills({who: who})
    delete_cache(fleet, who)
    fleet.process_named(who).start()
    check_round(fleet, await_outcome(fleet, round_id), expected)
    assert fleet.operator.model(topics.MODEL.format(name=name, version=0)).tensors


def test_a_round_is_verified_without_a_cache(site, s3_bucket, monkeypatch, tmp_path):
    """OBJ-014."""
    fleet = site.fleet
    site.prepare("verified", "small")
    outcome = await_outcome(fleet, site.start_round("verified", "small", 1))
    assert outcome.strategy_resumed
    elsewhere = tmp_path / "state"
    copy_database(fleet.state("coordinator") / DATABASE, elsewhere / "coordinator" / DATABASE)
    command = ["round", "verify", outcome.round_id, "--broker", fleet.broker.url]
    monkeypatch.setenv("ROOST_BLOB_URL", site.bucket.url())
    result = subprocess.run(
        [sys.executable, "-m", "roost.cli", *command, "--state", elsewhere],
        capture_output=True, text=True, timeout=DEADLINE_S, check=False,
    )  # fmt: skip
    assert result.returncode == 0, result.stderr
    assert outcome.model_topic in result.stdout


@THOROUGH
def test_a_round_survives_the_deletion_of_a_running_services_cache(site):
    """OBJ-006."""
    fleet, expected = site.fleet, site.expected("small")
    site.prepare("live", "small")
    fleet.arm("coordinator", replace(SECOND_UPDATE, signal=signal.SIGSTOP))
    round_id = site.start_round("live", "small", 1)
    fleet.await_fired({"coordinator": "coordinator"})
    coordinator = fleet.process_named("coordinator")
    status = Path(f"/proc/{coordinator.process.pid}/status")
    fleet.until(lambda: "T (stopped)" in status.read_text(), "the coordinator is suspended")
    delete_cache(fleet, "coordinator")
    os.kill(coordinator.process.pid, signal.SIGCONT)
    assert coordinator.process.wait(DEADLINE_S) in (1, 75)  # The commit or the watcher.
    coordinator.start()
    check_round(fleet, await_outcome(fleet, round_id), expected)


def test_a_round_waits_for_the_store(site):
    """OBJ-007."""
    fleet, expected = site.fleet, site.expected("small")
    site.prepare("outage", "small")
    site.gate.close()
    try:
        round_id = site.start_round("outage", "small", 1)
        fleet.until(
            lambda: "state.unwritable" in fleet.process_named("coordinator").log_tail(), "it waits"
        )
        assert f"the object store s3://roost/{site.bucket.prefix} at" in site.health()
        assert fleet.operator.outcome(round_id) is None
    finally:
        site.gate.open()
    check_round(fleet, await_outcome(fleet, round_id), expected)
    fleet.until(lambda: site.health() == "ok\n", "the coordinator is healthy")


@THOROUGH
def test_a_damaged_update_fails_its_round_without_blaming_the_device(site):
    """OBJ-008."""
    fleet = site.fleet
    publish_base(fleet, "damaged", "small")
    fleet.arm("coordinator", SECOND_UPDATE)
    round_id = site.start_round("damaged", "small", 0)
    fleet.await_kills({"coordinator": "coordinator"})
    delete_cache(fleet, "coordinator")
    index = entities(fleet.state("coordinator"), FILE)
    entry = next(entry for name, entry in index.items() if name.startswith(f"spool/{round_id}/"))
    site.bucket.write(entry["key"], bytes(entry["size"]))
    fleet.process_named("coordinator").start()
    outcome = await_outcome(fleet, round_id)
    assert outcome.outcome is RoundStatus.FAILED
    assert set(outcome.verdicts.values()) == {"accepted"}
    assert f"{entry['key']} does not match its SHA-256 digest" in outcome.encode().decode()
    assert "average_failed" in outcome.encode().decode()


def test_deleting_a_model_frees_the_bucket_although_its_files_are_not_cached(site):
    """OBJ-009."""
    fleet = site.fleet
    site.prepare("doomed", "small")
    for name in ("coordinator", "model-server"):
        fleet.process_named(name).kill()
        delete_cache(fleet, name)
        fleet.process_named(name).start()
    request = ModelRequest(action="delete", name="doomed", request_id="delete-doomed")
    fleet.operator.send(Publish(topics.MODEL_PUBLISH.format(), request.encode()))

    def is_freed():
        names = entities(fleet.state("model-server"), FILE)
        is_exact = all(
            is_bucket_exact(fleet, site.bucket, s) for s in ("coordinator", "model-server")
        )
        return is_exact and not any("doomed" in name or "incoming" in name for name in names)

    fleet.until(is_freed, "the bucket holds only what the states refer to")

    def count_spooled_rounds():
        names = entities(fleet.state("coordinator"), FILE)
        return len({name.split("/")[1] for name in names if "spool/" in name})

    fleet.until(lambda: 0 < count_spooled_rounds() <= 6, "old rounds' updates are deleted")


@THOROUGH
def test_wrong_credentials_stop_a_service_and_are_not_logged(site, tmp_path):
    """OBJ-002."""
    env = site.bucket.environment() | {"AWS_SECRET_ACCESS_KEY": f"{SECRET_KEY}-wrong"}
    life = service("sum-server", site.fleet.broker.url, tmp_path, **env)
    life.start()
    assert life.process.wait(DEADLINE_S) == 2
    log = life.log.read_text()
    assert "check AWS_ACCESS_KEY_ID" in json.loads(log.splitlines()[-1])["why"]
    assert SECRET_KEY not in log


def test_secure_sums_survive_the_loss_of_the_cache(tmp_path):
    """OBJ-003, OBJ-005, OBJ-009."""
    bucket, fleet = shared_server().new_bucket(), SummingFleet(tmp_path)
    env = bucket.environment(grace_s=2)
    fleet.services[SERVER] = service(SERVER, fleet.broker.url, tmp_path, **env)
    try:
        fleet.start()
        for name, size in (("small", "small"), ("large", LARGE)):
            fleet.arm(SERVER, KillRequest("before effect", "effect", "Add"))
            fleet.start_sum(name, size)
            fleet.await_kills({SERVER: SERVER})
            delete_cache(fleet, SERVER)
            fleet.process_named(SERVER).start()
            fleet.await_sum(name)
            assert fleet.total(name) == sum(SUMMING.values())
        fleet.process_named(SERVER).kill()
        delete_cache(fleet, SERVER)
        fleet.process_named(SERVER).start()
        fleet.operator.forget("totals/small")
        assert fleet.total("small") == sum(SUMMING.values())  # It is sent again on request.
        fleet.until(lambda: is_bucket_exact(fleet, bucket, SERVER), "no orphan is left")
    finally:
        fleet.abandon()
