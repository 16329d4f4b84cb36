"""Exit codes, JSON errors, help and start-up of the `roost` command."""

from __future__ import annotations

import errno
import io
import json
import re
import subprocess
import sys
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path

import pytest
from roost.cli import app
from roost.cli.output import CommandOutput
from roost.client.errors import NoBroker, RoostError, UsageError, WaitTimeoutError
from roost.client.ids import require_id
from roost.client_wasm import guest_path

from tests.support.cli import CommandResult
from tests.support.ports import free_port


@pytest.mark.parametrize("command", [(), *((name,) for name in app._COMMANDS)])
def test_every_command_prints_help_and_exits_with_0(
    roost: Callable[..., CommandResult], command: tuple[str]
) -> None:
    answer = roost(*command, "--help")
    assert answer.code == 0
    assert "Usage: roost" in answer.out


def test_top_level_help_lists_commands_and_exit_codes(roost: Callable[..., CommandResult]) -> None:
    out = roost("--help").out
    assert all(name in out for name in app._COMMANDS)
    assert "130 interrupted" in " ".join(out.split())


def test_help_imports_neither_numpy_nor_pydantic() -> None:
    """Heavy imports would slow down startup."""
    code = (
        "import sys; from roost.cli.app import main; main(['--help']);"
        "print([m for m in ('numpy','pydantic','paho','wasmtime') if m in sys.modules])"
    )
    said = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert said.stdout.splitlines()[-1] == "[]"


@pytest.mark.parametrize(
    "words",
    [
        ("nope",),
        ("round",),
        ("round", "nope"),
        ("round", "show"),
        ("data", "digits", "--proplets", "none"),
        ("round", "show", "no/slash"),
        ("round", "start", "--hyperparams", "{", "--broker", "mqtt://127.0.0.1:1"),
        ("round", "start", "--hyperparams", '{"lr":1,"lr":2}', "--broker", "mqtt://127.0.0.1:1"),
        ("round", "list", "--broker", "http://x"),
        ("model", "init", "--arch", "mlp", "--layers", "64"),
        ("model", "init", "--arch", "linear", "--layers", "64,3,2"),
        ("model", "init", "--arch", "mlp", "--layers", "a,b"),
        ("task", "run"),
        ("image", "push", "no-such.wasm"),
        ("workload", "check", "no-such-folder"),
        ("guest", "run", "no-such.wasm"),
        ("guest", "run", guest_path(), "--out", __file__),
        ("task", "run", "blob:operator/x", "--on", ""),
        ("task", "run", "blob:operator/x", "--id", ""),
        ("task", "run", "blob:operator/x", "--deadline", "0"),
    ],
)
def test_usage_errors_exit_with_2_and_print_only_to_stderr(
    roost: Callable[..., CommandResult], words: tuple[str, ...]
) -> None:
    answer = roost(*words)
    assert answer.code == 2
    assert answer.err
    assert answer.out == ""


@pytest.mark.parametrize(
    ("words", "order"),
    [
        (("round", "start"), '{"round_id": 5}'),
        (("experiment", "start"), '{"experiment_id": null}'),
        (("task", "run", "blob:operator/x"), '{"task_id": 5}'),
        (("task", "run", "blob:operator/x", "--memory-mb", "9"), '{"limits": 5}'),
    ],
)
def test_invalid_request_file_is_a_usage_error(
    roost: Callable[..., CommandResult], tmp_path: Path, words: tuple[str, ...], order: str
) -> None:
    (tmp_path / "order.json").write_text(order)
    answer = roost(*words, "--file", "order.json")
    assert (answer.code, answer.out) == (2, "")
    assert answer.err.startswith("error: ")


def test_missing_workload_folder_error_names_the_right_argument(
    roost: Callable[..., CommandResult],
) -> None:
    """Unlike `roost up`, `roost workload check` has no --workloads option."""
    assert roost("workload", "check", "nowhere").err.endswith("nowhere: specify one as FOLDER\n")
    answer = roost("up", "--workloads", "nowhere")
    assert answer.err.endswith("nowhere: specify one with --workloads\n")


def test_unreachable_broker_exits_with_3_and_suggests_roost_up(
    roost: Callable[..., CommandResult],
) -> None:
    broker = f"mqtt://127.0.0.1:{free_port()}"
    answer = roost("device", "list", "--broker", broker, "--json")
    assert answer.code == 3
    assert answer.json[0]["exit_code"] == 3
    assert "roost up" in answer.json[0]["error"]


def test_interrupt_prints_follow_up_commands_without_duplicate_options(
    roost: Callable[..., CommandResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("roost.cli.options.CommandContext.connect", lambda _: nullcontext())
    monkeypatch.setattr("roost.site.fleet.draining.request_drain", lambda *_, **__: None)
    monkeypatch.setattr("roost.site.fleet.draining.wait_until_drained", interrupted)
    answer = roost("device", "drain", "p", "--state", "s")
    assert answer.code == 130
    assert "watch: roost device list --state s ;" in answer.err
    assert answer.err.strip().endswith("stop: roost device drain p --undo --state s")


def test_click_usage_errors_are_printed_as_json(roost: Callable[..., CommandResult]) -> None:
    answer = roost("round", "show", "--json")
    assert answer.code == 2
    assert answer.json == [{"error": "Missing argument 'ROUND_ID'.", "exit_code": 2}]


def test_file_error_is_reported_with_its_path_and_no_traceback(
    roost: Callable[..., CommandResult], tmp_path: Path
) -> None:
    (tmp_path / "state").write_text("no folder")
    answer = roost("doctor", "--state", "state")
    assert answer.code == 1
    assert "python: " in answer.out
    assert answer.err == f"error: {tmp_path}/state/lock: Not a directory\n"


@pytest.mark.parametrize(
    ("setting", "value", "level"),
    [
        ("ROOST_BROKER", "auto", "warning"),  # with nobody to be found
        ("ROOST_BROKER", "hub.local", "problem"),
        ("ROOST_MDNS", "eth0", "problem"),
    ],
)
def test_doctor_reports_invalid_broker_settings_and_continues(
    roost: Callable[..., CommandResult],
    monkeypatch: pytest.MonkeyPatch,
    setting: str,
    value: str,
    level: str,
) -> None:
    monkeypatch.setenv("ROOST_MDNS", "off")
    monkeypatch.setenv(setting, value)
    found = {finding["what"]: finding for finding in roost("doctor", "--json").json}
    assert found["python"]["level"] == "ok"
    assert found["broker"]["level"] == level


@pytest.mark.parametrize(
    ("raised", "code"),
    [
        (RoostError("x"), 1),
        (UsageError("x"), 2),
        (NoBroker("x"), 3),
        (WaitTimeoutError("x"), 4),
        (KeyboardInterrupt(), 130),
        (BrokenPipeError(errno.EPIPE, "head has enough"), 0),
    ],
)
def test_exception_type_determines_the_exit_code(
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
    raised: BaseException,
    code: int,
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise raised

    monkeypatch.setattr("roost.doctor.host_checks.check_installation", fail)
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(io.FileIO(1, "w", closefd=False)))
    assert app.main(["doctor"]) == code
    assert ("error: x" in capfd.readouterr().err) == isinstance(raised, RoostError)


@pytest.mark.parametrize("text", ["r-1", "a", "A.b_c-d", "e:0001", "x" * 64])
def test_valid_ids_are_accepted(text: str) -> None:
    assert require_id("round", text) == text


@pytest.mark.parametrize("text", ["", "-a", "a/b", "a b", "x" * 65, "a:", "+", "ä"])
def test_invalid_ids_are_rejected(text: str) -> None:
    with pytest.raises(UsageError, match="invalid round id"):
        require_id("round", text)


class Terminal(io.StringIO):
    """A stream that says it is a terminal."""

    def isatty(self) -> bool:
        """It is."""
        return True


def test_terminal_control_sequences_are_escaped_except_colors() -> None:
    """Guest output must not be able to clear the screen or write to the clipboard."""
    people, programs = io.StringIO(), io.StringIO()
    words = "\x1b[31mred\x1b[0m\ttab\n\x1b]52;c;b3duZWQ=\x07 \x1b[2J\r\x9b2J é"
    out = CommandOutput(out=people, err=programs)
    out.line(words)
    out.result({}, words)
    out.table(("name",), [{"name": words}], empty="")
    out.note(words)
    out.error(words)
    shown = people.getvalue() + programs.getvalue()
    assert shown.count("\x1b[31mred\x1b[0m\ttab\n\\x1b]52;c;b3duZWQ=\\x07") == 5
    assert set(re.findall(r"\x1b..", shown)) == {"\x1b[3", "\x1b[0"}
    assert not set("\x07\r\x9b") & set(shown)


def test_json_mode_writes_notes_to_stderr_and_results_to_stdout() -> None:
    results, notes = io.StringIO(), io.StringIO()
    out = CommandOutput(as_json=True, out=results, err=notes)
    out.note("round r-1 was started before")
    out.result({"round": "r-1"})
    assert json.loads(notes.getvalue()) == {"note": "round r-1 was started before"}
    assert json.loads(results.getvalue()) == {"round": "r-1"}


def test_table_is_aligned_as_text_and_has_all_columns_as_json() -> None:
    rows: list[dict[str, object]] = [
        {"name": "a", "size": 1234, "none": None, "hidden": [1]},
        {"name": "long", "size": 0.123456, "none": ["b", "c"]},
    ]
    people, programs = io.StringIO(), io.StringIO()
    CommandOutput(out=people).table(("name", "size", "none"), rows, empty="none")
    CommandOutput(as_json=True, out=programs).table(("name",), rows, empty="none")
    assert people.getvalue() == "name  size    none\na     1234    -\nlong  0.1235  b, c\n"
    assert [json.loads(line) for line in programs.getvalue().splitlines()] == rows


def test_long_message_is_truncated_in_text_but_not_in_json() -> None:
    people, programs = io.StringIO(), io.StringIO()
    rows = [{"round": "r", "message": "x" * 300}]
    CommandOutput(out=people).table(("round", "message"), rows, empty="")
    CommandOutput(as_json=True, out=programs).table(("round", "message"), rows, empty="")
    assert people.getvalue().splitlines()[1] == "r      " + "x" * 99 + "…"
    assert "x" * 300 in programs.getvalue()


def test_empty_table_prints_a_notice_only_in_text_mode() -> None:
    people, programs = io.StringIO(), io.StringIO()
    CommandOutput(out=people).table(("name",), [], empty="nothing yet")
    CommandOutput(as_json=True, out=programs).table(("name",), [], empty="nothing yet")
    assert (people.getvalue(), programs.getvalue()) == ("nothing yet\n", "")


def test_status_line_appears_only_on_a_terminal_and_is_cleared_before_output() -> None:
    err, out = Terminal(), io.StringIO()
    output = CommandOutput(out=out, err=err)
    output.status("waiting")
    output.line("done")
    assert err.getvalue() == "\r\x1b[2Kwaiting\r\x1b[2K"
    assert out.getvalue() == "done\n"
    silent = io.StringIO()
    CommandOutput(err=silent).status("waiting")
    CommandOutput(as_json=True, err=Terminal()).status("waiting")
    assert silent.getvalue() == ""
