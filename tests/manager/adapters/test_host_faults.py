"""The faults of the server's disk and phone bridge."""

import shutil
from types import SimpleNamespace
from unittest.mock import Mock

from roost.chassis.received_message import ReceivedMessage
from roost.manager.adapters import host_faults
from roost.protocol.phone.messages import BridgeCard, BridgeStatus, PhonesState
from roost.protocol.phone.topics import CARD, PHONES


def test_a_disk_is_a_fault_when_it_is_nearly_full_or_unwritable(tmp_path, monkeypatch):
    def texts(free_mb, error=None):
        disk = SimpleNamespace(free=free_mb * 2**20, total=2**35)
        monkeypatch.setattr(shutil, "disk_usage", lambda _folder: disk)
        return [fault.text for fault in host_faults.find_disk_faults(tmp_path, error)]

    assert (texts(600), texts(400)) == ([], ["is nearly full"])
    assert texts(600, "no inodes are left") == ["cannot be written"]


def test_a_stopped_bridge_is_a_fault_only_with_paired_phones():
    session = Mock()
    watcher = host_faults.BridgeWatcher(session)

    def receive(topic, message):
        session.subscribe.call_args.args[1](ReceivedMessage(topic.template, message.encode()), None)
        return [fault.cause for fault in watcher.find_faults(1.0)]

    phone = {"device": "ann", "presence": "asleep", "readiness": "paused", "why": "battery"}
    assert receive(CARD, BridgeCard(status=BridgeStatus.OFFLINE, boot_id="b")) == []
    assert receive(PHONES, PhonesState()) == []
    paired = PhonesState.model_validate({"phones": [phone]}, strict=False)
    assert receive(PHONES, paired) == ["these paired phones cannot connect: ann"]
    assert receive(CARD, BridgeCard(status=BridgeStatus.ONLINE, boot_id="b")) == []
