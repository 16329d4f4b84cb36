"""One order for devices that differ: each runs the first image that it can."""

from collections.abc import Callable
from pathlib import Path

import pytest
from roost.proplet.runtimes.program.run_as_user import login_name
from roost.site.state_dir import StateDir

from tests.support.cli import CommandResult, up
from tests.support.ports import free_port

GUEST = Path(__file__).parents[3] / "examples" / "word-count" / "word-count.wasm"
SCRIPT = """#!/bin/sh
wc -w < "$ROOST_IN/text" > "$ROOST_OUT/counts"
"""


@pytest.mark.system
def test_each_device_runs_its_first_supported_image(
    roost: Callable[..., CommandResult], state: StateDir
) -> None:
    """TASK-111, TASK-112."""
    folder = state.root.parent
    script, text = folder / "words.sh", folder / "text"
    script.write_text(SCRIPT)
    script.chmod(0o755)
    text.write_text("to be or not to be")
    at = ("--state", state.root)
    allow = ("program", "allow", "words", "--on", "proplet-2", "--user", login_name(), *at)
    assert roost(*allow, "--", script).code == 0
    with up(state, "--proplets", 2, "--port", free_port()):
        guest = roost("image", "push", GUEST, *at).out.strip()
        for proplet, ran in (("proplet-1", guest), ("proplet-2", "program:words")):
            options = ("--in", f"text={text}", "--out", f"counts=counts/{proplet}", "--json")
            launch = ("task", "run", "--on", proplet, *options, *at)
            done = roost(*launch, f"program:words {guest}")
            assert done.code == 0, done.out + done.err
            assert done.json[-1]["image"] == ran
        rows = roost("device", "list", "--json", *at).json
        assert [row["programs"] for row in rows] == [[], ["words"]]
        refused = roost("task", "run", "program:words", "--on", "proplet-1", *at)
        assert refused.code == 1
        assert "proplet-1' cannot run program:words; only proplet-2 can" in refused.out
