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
    ("words", "fix"),
    [
        ("task run disk-use", "write program:disk-use"),
        ("service start date", "`roost program allow date -- date`, then write program:date"),
        ("schedule add night --cron @daily", "no image given"),
        ("task run disk/use.wasm", "run `roost image push disk/use.wasm` first"),
        ("schedule add night 0 3 * * * program:x", "roost schedule add night '0 3 * * *'"),
        ("train", "Use `roost try` on simulated devices, or `roost experiment start`"),
        ("kill t-1", "Use `roost task stop` or `roost service stop`"),
        ("task rm t-1", "Use `roost task stop`"),
        ("program add disk", "Use `roost program allow`"),
        ("schedule start night", "Use `roost schedule add`"),
        ("device lisst", "Did you mean 'list'?"),
        ("site bakup", "Did you mean 'backup'?"),
        ("task logs --follow", "specify the task to follow"),
        ("task logs t-1 -f --on attic", "to follow one device, specify t-1:DEVICE"),
        ("service logs web -f --since 1h", "cannot be used with --follow"),
        ("service stop", "Missing argument 'SERVICE'"),
    ],
)
def test_common_mistake_is_rejected_with_the_correct_command(
    words: str, fix: str, roost: Roost
) -> None:
    answer = roost(*words.split(), "--broker", "mqtt://127.0.0.1:1")
    assert (answer.code, fix in answer.err) == (2, True), answer


def test_accuracy_target_above_1_is_rejected_with_a_suggestion(roost: Roost) -> None:
    """Regression: all rounds ran toward an unreachable accuracy of 93."""
    start = ("experiment", "start", "--broker", "mqtt://127.0.0.1:1", "--until")
    answer = roost(*start, "accuracy=93")
    assert (answer.code, "use accuracy=0.93" in answer.err) == (2, True), answer
    assert roost(*start, "accuracy=93%").code == 3, "no broker"
    assert roost(*start, "accuracy=93", "--program", "own").code == 3, "which may measure so"


def test_invite_without_a_listener_suggests_roost_up_listen(roost: Roost, tmp_path: Path) -> None:
    answer = roost("device", "invite", "attic", "--state", tmp_path)
    assert (answer.code, "run `roost up --listen 0.0.0.0`" in answer.err) == (2, True), answer


def test_predict_with_a_missing_table_reports_a_read_error(roost: Roost) -> None:
    answer = roost("model", "predict", "new rows.csv", "--broker", "mqtt://127.0.0.1:1")
    assert (answer.code, "cannot read new rows.csv: " in answer.err) == (2, True), answer


def test_printed_mosquitto_commands_include_credentials_and_quote_the_prefix(
    state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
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
