"""Slips of people who come from a shell and a crontab, answered before anything is sent."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest
from roost.site.broker import BrokerLaunchPlan
from roost.site.state_dir import StateDir
from roost.supervisor.startup_hints import format_next_steps

from tests.support.cli import Roost


@pytest.mark.parametrize(
    ("words", "cure"),
    [
        ("task run disk-use", "write program:disk-use"),
        ("task run disk/use.wasm", "run `roost image push disk/use.wasm` first"),
        ("schedule add night 0 3 * * * program:x", "roost schedule add night '0 3 * * *'"),
        ("run program:disk", "Use `roost task run`"),
        ("logs t-1", "Use `roost task logs`"),
        ("status", "Use `roost top`"),
        ("task stop t-1", "Use `roost task cancel`"),
        ("schedule rm night", "Use `roost schedule remove`"),
    ],
)
def test_a_slip_is_answered_with_the_right_words(words: str, cure: str, roost: Roost) -> None:
    """The command is shown as it should have been."""
    answer = roost(*words.split(), "--broker", "mqtt://127.0.0.1:1")
    assert (answer.code, cure in answer.err) == (2, True), answer


def test_a_goal_in_percent_is_no_share(roost: Roost) -> None:
    """Regression: all rounds were run for an accuracy of 93, which nothing reaches."""
    start = ("experiment", "start", "--broker", "mqtt://127.0.0.1:1", "--until")
    answer = roost(*start, "accuracy=93")
    assert (answer.code, "use accuracy=0.93" in answer.err) == (2, True), answer
    assert roost(*start, "accuracy=93%").code == 3, "no broker"
    assert roost(*start, "accuracy=93", "--program", "own").code == 3, "which may measure so"


def test_a_board_is_invited_before_any_can_come(roost: Roost, tmp_path: Path) -> None:
    """Regression: the answer named a command for mosquitto's configuration, not `roost up`."""
    answer = roost("proplet", "invite", "--name", "attic", "--state", tmp_path)
    assert (answer.code, "run `roost up --listen 0.0.0.0`" in answer.err) == (2, True), answer


def test_a_table_that_is_not_there(roost: Roost) -> None:
    """Regression: `roost model predict` said "cannot write -" of a mistyped table."""
    answer = roost("model", "predict", "new rows.csv", "--broker", "mqtt://127.0.0.1:1")
    assert (answer.code, "cannot read new rows.csv: " in answer.err) == (2, True), answer


def test_what_can_be_pasted_reaches_ones_own_broker(
    state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: who pasted the commands was refused, or wrote to half of a topic with a space."""
    monkeypatch.setenv("ROOST_USERNAME", "anna")
    monkeypatch.setenv("ROOST_PASSWORD", "secret")
    monkeypatch.setenv("ROOST_CA_FILE", "ca.pem")
    monkeypatch.setenv("ROOST_TOPIC_PREFIX", "north site")
    plan = BrokerLaunchPlan("external", "mqtts://hub:8883", "hub", 8883, (), "")
    found = {"image": "i", "proplets": ["proplet-1"], "model": None, "round_id": "r-1"}
    lines = [line for line in format_next_steps(plan, found, state) if "  mosquitto_" in line]
    assert len(lines) == 2
    for line in lines:
        words = shlex.split(line)
        said = {name: words[words.index(name) + 1] for name in ("-u", "-P", "--cafile")}
        assert said == {
            "-u": "$ROOST_USERNAME",
            "-P": "$ROOST_PASSWORD",
            "--cafile": "$ROOST_CA_FILE",
        }
        assert re.match("north site/fl/rounds/", words[words.index("-t") + 1])
