"""The `arch` label has one name per architecture on every system (TASK-156)."""

import pytest
from roost.proplet.adapters.device_info import detect_resources
from roost.protocol.task.presence import Presence, PresenceStatus, Resources


def device(arch: str, /, **labels: str) -> Presence:
    hardware = Resources(cpus=1, memory_mb=1, arch=arch)
    return Presence(
        proplet_id="p", status=PresenceStatus.ONLINE, boot_id="b", resources=hardware, labels=labels
    )


@pytest.mark.parametrize(
    "names", [("x86_64", "AMD64", "amd64"), ("aarch64", "arm64", "ARM64")], ids=lambda n: n[0]
)
def test_architecture_aliases_match_each_other(names, monkeypatch):
    """Released devices and the Swift package report their system's name."""
    for reported in names:
        assert all(device(reported).has_labels({"arch": selector}) for selector in names)
        assert not device(reported).has_labels({"arch": "riscv64"})
        monkeypatch.setattr("platform.machine", lambda name=reported: name)
        assert detect_resources().arch == names[0]


def test_other_labels_are_compared_exactly():
    labelled = device("x86_64", arch="Jetson", cpu="arm64")
    assert labelled.has_labels({"arch": "Jetson", "cpu": "arm64"})
    assert not labelled.has_labels({"cpu": "aarch64"})
