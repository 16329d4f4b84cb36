"""Commands around rollouts of Roost: what they change on devices, and whom they leave out."""

import json
from contextlib import closing
from dataclasses import replace

import pytest
from roost.chassis.mqtt.mdns_records import ServiceRecord
from roost.chassis.storage.store import Store
from roost.client.mqtt.connection import BrokerConnection
from roost.doctor import broker as broker_checks
from roost.manager.core.handle import ManagerCore
from roost.protocol.task.presence import Presence, PresenceStatus, Resources
from roost.protocol.task.release import UPDATE, Release
from roost.protocol.task.state import TaskState
from roost.protocol.task.topics import PRESENCE, STATE
from roost.site.fleet import rollout

from tests.manager.core.test_rolling_updates import wait
from tests.manager.core.test_rollouts import (
    CAPABILITIES,
    DEVICES,
    pass_canary,
    roll_out,
    run,
    world,
)
from tests.manager.world import make_world, starts

__all__ = ["world"]


def open_store(folder):
    folder.mkdir(parents=True, exist_ok=True)
    core = ManagerCore
    return closing(Store(folder / "state.sqlite", core.kinds, core.effects, core.migrations))


@pytest.mark.parametrize(("folder", "is_finished"), [("manager", True), ("teams/t/manager", False)])
def test_a_restored_manager_sends_no_release_to_devices(
    roost, state, tmp_path, world, folder, is_finished
):
    """This applies to both finished and running rollouts (RELEASE-012)."""
    world.launch(f"{UPDATE}s", proplet="a")
    if not is_finished:
        pass_canary(world)
    with open_store(state.root / folder) as store, store:
        for kind in ManagerCore.kinds:
            for id_, entity in world.all(kind).items():
                store.put((kind, id_), entity)
        for key, at in world.timers.items():
            store.set_timer(key, at)
    assert roost("backup", "b", "--state", state.root).code == 0
    restored = roost("restore", "b", "--state", "new")
    assert (restored.code, "devices keep the release" in restored.err) == (0, True)
    later = make_world()
    later.at = world.at
    with open_store(tmp_path / "new" / folder) as store:
        for (kind, id_), entity in store.load_states():
            later.states.setdefault(kind, {})[id_] = entity
        later.timers.update(store.timers())
    later.restart()
    later.wait(0)
    later.connect()
    for name in DEVICES:
        later.presence(name, **CAPABILITIES)
    later.wait(20)
    assert {name for name, _ in starts(later)} == {"a"}
    assert later.state(UPDATE)["state"] == "cancelled"
    assert list(later.all("task")) == [f"{UPDATE}s"]
    roll_out(later, "Z")
    assert {name for name, _ in starts(later)} == set(DEVICES)


def test_restoring_a_site_without_a_rollout_mentions_none(roost, state):
    with open_store(state.root / "manager"):
        pass
    assert roost("backup", "b", "--state", state.root).code == 0
    assert roost("restore", "b", "--state", "new").err == ""


@pytest.fixture
def update(broker, roost, monkeypatch):
    """Run `roost device update` against a broker, without building or sending a release."""
    monkeypatch.setattr(rollout, "_publish_release", lambda *_: Release(release="1", builds={}))
    monkeypatch.setattr(rollout, "_pin_current_releases", lambda _call, _wire, order: order)
    monkeypatch.setattr(rollout, "cancel_task", lambda *_: None)
    monkeypatch.setattr("roost.cli.tasks.follow.follow_rolling_update", lambda *_, **__: 0)
    roost("image", "keygen", "mine")
    able = {
        "programs": (UPDATE,),
        "runtimes": ("python-3.11",),
        "resources": Resources(cpus=1, memory_mb=1, arch="x86_64"),
    }
    cards = {
        **dict.fromkeys(DEVICES, able),
        "ancient": {},
        "opted-out": {"release": "0.2.0"},
        "phone": {"labels": {"kind": "phone"}},
    }
    with BrokerConnection.connect(broker.url) as wire:
        for name, fields in cards.items():
            card = Presence(proplet_id=name, status=PresenceStatus.ONLINE, boot_id="b", **fields)
            wire.publish(PRESENCE.format(proplet_id=name), card, retain=True)
    return lambda *names: roost(
        "device", "update", *names, "--key", "mine.key", "--broker", broker.url
    )


@pytest.mark.system
@pytest.mark.parametrize("broker", ["embedded"], indirect=True)
def test_devices_that_cannot_be_updated_are_listed(update):
    """One device is too old to report its release, and another has opted out (RELEASE-011)."""
    answer = update()
    assert answer.code == 0
    assert "not updated: ancient, opted-out." in answer.err
    assert update("a").err == ""


@pytest.mark.system
@pytest.mark.parametrize("broker", ["embedded"], indirect=True)
@pytest.mark.parametrize("stage", ["finished", "running", "waits for an offline device"])
def test_devices_dropped_from_an_unfinished_rollout_are_named(update, broker, world, stage):
    """RELEASE-013."""
    if stage != "finished":
        pass_canary(world)
    if stage == "waits for an offline device":
        run(world, "b", 2)
        wait(world, 60, "a", "b")
    with BrokerConnection.connect(broker.url) as wire:
        for task in (UPDATE, *(f"{UPDATE}:{name}" for name in DEVICES)):
            state = TaskState.decode(json.dumps(world.state(task)).encode())
            wire.publish(STATE.format(task_id=task), state, retain=True)
    answer = update("a")
    assert answer.code == 0
    assert ("ends the unfinished rollout to b, c" in answer.err) == (stage != "finished")
    assert "unfinished" not in update().err


FIRST = ServiceRecord(site="home", addresses=("192.0.2.1",), port=8883, authorities=("aa",))


@pytest.mark.parametrize(
    ("other", "is_split"),
    [
        ({"addresses": ("192.0.2.2",)}, True),
        ({"port": 9883}, True),
        ({"addresses": ("192.0.2.2",), "authorities": ("bb", "aa")}, True),
        ({"addresses": ("192.0.2.2",), "authorities": ("bb",)}, False),
        ({"addresses": ("192.0.2.2", "192.0.2.1")}, False),
        ({"kind": "phones", "port": 8443}, False),
    ],
)
def test_doctor_finds_two_servers_of_one_site(monkeypatch, other, is_split):
    """Two sites that merely share a name have different certificate authorities."""
    monkeypatch.setattr(broker_checks, "discover_brokers", lambda: [FIRST, replace(FIRST, **other)])
    problems = [
        found.found for found in broker_checks.check_local_network() if found.level == "problem"
    ]
    assert len(problems) == is_split
    assert all("another server uses this site's name" in text for text in problems)
