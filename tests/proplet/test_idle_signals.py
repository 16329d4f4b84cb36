"""A stop signal that arrives while the idle process wakes up is not lost."""

import json
import subprocess
import sys

import pytest

from tests.support.platforms import linux_only

WAKE_UP = """
import os, signal, sys
from unittest.mock import Mock
from roost.proplet.idle import __main__ as idle

client = Mock(has_message=True)
client.loop.return_value = 0
getattr(client, sys.argv[2]).side_effect = lambda *_: signal.raise_signal(signal.SIGTERM) or 0
idle.connect = lambda config: client
os.execv = lambda *_: print("pending" if signal.SIGTERM in signal.sigpending() else "lost")
idle.main()
"""


@linux_only
@pytest.mark.parametrize(("during", "outcome"), [("loop", ""), ("disconnect", "pending\n")])
def test_it_exits_or_leaves_the_signal_to_the_proplet(tmp_path, during, outcome):
    config = {"lock": "lock", "telemetry_s": 60, "files": [], "until": 0, "presence": ["t", "", ""]}
    (tmp_path / "idle.json").write_text(json.dumps(config))
    command = [sys.executable, "-c", WAKE_UP, "idle.json", during]
    assert subprocess.check_output(command, cwd=tmp_path, text=True) == outcome
