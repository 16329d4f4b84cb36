"""The faults of the server's phone bridge."""

from unittest.mock import Mock

from roost.chassis.received_message import ReceivedMessage
from roost.manager.adapters import host_faults
from roost.protocol.phone.messages import BridgeCard, BridgeStatus, PhonesState
from roost.protocol.phone.topics import CARD, PHONES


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
