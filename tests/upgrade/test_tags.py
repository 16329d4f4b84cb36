"""Code for earlier releases has one of two tags, and code for a peer expires with its release."""

import re
import subprocess

import pytest
from roost.wire.releases import find_skew

from tests.support.releases import RELEASES
from tests.support.uv import ROOT

TAG = r"(#|//) (Stored|Peer|Compatibility): "


def find_tag_error(line):
    """Return what is wrong with the tag in a line, or None."""
    tag, release = re.search(rf"{TAG}([\d.]*\d)?", line).group(2, 3)
    if tag == "Compatibility" or release not in RELEASES.values():
        return "write `Stored:` or `Peer:`, and the newest release that needs the code"
    return "expired: delete this code" if tag == "Peer" and find_skew(release) else None


def test_every_tag_is_valid_and_no_peer_tag_has_expired():
    command = ["git", "grep", "-nIE", TAG, "--", ":!*.md", ":!tests"]
    lines = subprocess.check_output(command, cwd=ROOT, encoding="utf-8").splitlines()
    assert {line: error for line in lines if (error := find_tag_error(line))} == {}


@pytest.mark.parametrize(
    ("line", "is_valid"),
    [
        ("# Stored: 0.1.0, for `dtypes`.", True),
        ("# Peer: 0.5.0", False),
        ("// Peer: older devices", False),
        ("# Compatibility: 0.6.0", False),
    ],
)
def test_only_a_peer_tag_expires(line, is_valid):
    assert (find_tag_error(line) is None) == is_valid
