"""The owner's trust in the site: what it approves, what still binds, and how it ends."""

import json

import pytest
from pydantic import ValidationError
from roost.proplet.runtimes.consent.site_trust import is_site_trusted
from roost.proplet.runtimes.program.allowlist import ProgramFiles
from roost.proplet.runtimes.program.runtime import ProgramRuntime
from roost.site.enrollment import JoinResponse


def test_trust_approves_projects_until_it_ends(roost, device):
    """OWNER-060, OWNER-061."""
    digest = device.send({"pyproject.toml": "tool.roost.network = true"})
    assert roost("device", "trust", "--note", "our own fleet").code == 0
    assert device.state(digest) == "ready"
    assert "You trust the site" in roost("status", "--on", "clinic").out
    assert (
        device.store.decisions().approval_of(digest, device.store.records()[digest]).no_sandbox
        is False
    )
    assert roost("device", "trust", "--off").code == 0
    assert (device.state(digest), device.store.entries()) == ("pending", {})
    history = roost("data", "history", "--json").json
    assert [(e["action"], e["note"]) for e in history if e["kind"] == "trust"] == [
        ("granted", "our own fleet"),
        ("withdrawn", None),
    ]


def test_trust_overrides_neither_a_withdrawal_nor_own_terms(roost, device, tmp_path):
    """OWNER-060, OWNER-013."""
    roost("device", "trust")
    roost("stats", "allow", "--on", "clinic", "--dataset", "scans")
    digest = device.send({"pyproject.toml": "tool.roost.datasets = ['scans']"})
    assert "blocked by the terms of scans" in roost("program", "list").out
    roost("program", "remove", digest)
    assert device.state(digest) == "rejected"
    assert [status.withdrawn for status in device.store.statuses()] == [True]
    programs = ProgramRuntime(ProgramFiles((), device.store), tmp_path, (), tmp_path, None)
    with pytest.raises(Exception, match="owner withdrew the approval") as refusal:
        programs.find(f"program:{digest}", 1.0)
    assert refusal.value.message_code == "consent_withdrawn"


def test_trust_does_not_drop_a_wrapper(roost, device):
    """OWNER-060."""
    roost("program", "approve", device.send({}), "--wrapper", "/bin/sh")
    assert "Projects still wait" in roost("device", "trust").err
    assert device.state(device.send({"main.py": ""})) == "pending"


def test_only_the_owners_own_file_holds_the_trust(roost, device):
    """OWNER-061."""
    digest, state = device.send({}), device.store.trust_file.parent
    device.store.decisions_file.write_text(json.dumps({"site_trust": {}}))
    assert device.state(digest) == "pending"
    assert is_site_trusted(state, by_setting=True)
    device.store.trust_file.write_text("{")
    assert not is_site_trusted(state, by_setting=True)
    assert roost("device", "trust", "--off").code == 0
    assert not is_site_trusted(state, by_setting=True)
    device.store.trust_file.write_text('{"trusted":true,"no_sandbox":true,"at":1.0}')
    assert device.store.decisions().site_trust.no_sandbox


def test_the_servers_answer_to_an_invitation_cannot_add_a_setting():
    """OWNER-061."""
    with pytest.raises(ValidationError):
        JoinResponse(name="north", broker="mqtts://server", labels={"a": "b\nROOST_TRUST_SITE=1"})
