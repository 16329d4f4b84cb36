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
from roost.cli.errors import CliError, NoBroker, UsageError, WaitTimeoutError
from roost.cli.output import CommandOutput
from roost.client.ids import require_id
from roost.client_wasm import guest_path

from tests.support.cli import CommandResult
from tests.support.ports import free_port


@pytest.mark.parametrize("command", [(), *((name,) for name in app._COMMANDS)])
def test_every_command_explains_itself(
    roost: Callable[..., CommandResult], command: tuple[str]
) -> None:
    """`--help` works everywhere and ends with 0."""
    answer = roost(*command, "--help")
    assert answer.code == 0
    assert "Usage: roost" in answer.out


def test_help_lists_what_each_command_says_of_itself(roost: Callable[..., CommandResult]) -> None:
    """And the exit codes."""
    out = roost("--help").out
    assert all(name in out for name in app._COMMANDS)
    assert "130 interrupted" in " ".join(out.split())


def test_help_imports_neither_numpy_nor_pydantic() -> None:
    """So that the command feels quick."""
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
        ("task", "launch"),
        ("image", "push", "no-such.wasm"),
        ("workload", "check", "no-such-folder"),
        ("guest", "run", "no-such.wasm"),
        ("guest", "run", guest_path(), "--out", __file__),
        ("task", "launch", "blob:operator/x", "--proplet", ""),
        ("task", "launch", "blob:operator/x", "--id", ""),
        ("task", "launch", "blob:operator/x", "--deadline", "0"),
    ],
)
def test_usage_problems_end_with_2(
    roost: Callable[..., CommandResult], words: tuple[str, ...]
) -> None:
    """And say what is wrong on stderr, nothing on stdout."""
    answer = roost(*words)
    assert answer.code == 2
    assert answer.err
    assert answer.out == ""


@pytest.mark.parametrize(
    ("words", "order"),
    [
        (("round", "start"), '{"round_id": 5}'),
        (("experiment", "start"), '{"experiment_id": null}'),
        (("task", "launch", "blob:operator/x"), '{"task_id": 5}'),
        (("task", "launch", "blob:operator/x", "--memory-mb", "9"), '{"limits": 5}'),
    ],
)
def test_an_order_from_a_file_is_refused_in_words(
    roost: Callable[..., CommandResult], tmp_path: Path, words: tuple[str, ...], order: str
) -> None:
    """Whatever its fields hold."""
    (tmp_path / "order.json").write_text(order)
    answer = roost(*words, "--file", "order.json")
    assert (answer.code, answer.out) == (2, "")
    assert answer.err.startswith("error: ")


def test_a_folder_that_is_none_is_named_with_what_names_another(
    roost: Callable[..., CommandResult],
) -> None:
    """`roost workload check` has no --workloads, as `roost up` has."""
    assert roost("workload", "check", "nowhere").err.endswith("nowhere: specify one as FOLDER\n")
    answer = roost("up", "--workloads", "nowhere")
    assert answer.err.endswith("nowhere: specify one with --workloads\n")


def test_no_broker_ends_with_3(roost: Callable[..., CommandResult]) -> None:
    """For every command that needs one, with the cure."""
    broker = f"mqtt://127.0.0.1:{free_port()}"
    answer = roost("proplet", "list", "--broker", broker, "--json")
    assert answer.code == 3
    assert answer.json[0]["exit_code"] == 3
    assert "roost up" in answer.json[0]["error"]


def test_what_ctrl_c_says_can_be_pasted(
    roost: Callable[..., CommandResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    """With each option once."""

    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("roost.cli.options.CommandContext.connect", lambda _: nullcontext())
    monkeypatch.setattr("roost.cli.fleet.draining.request_drain", lambda *_, **__: None)
    monkeypatch.setattr("roost.cli.fleet.draining.wait_until_drained", interrupted)
    answer = roost("proplet", "drain", "p", "--state", "s")
    assert answer.code == 130
    assert "watch: roost proplet list --state s ;" in answer.err
    assert answer.err.strip().endswith("stop: roost proplet drain p --undo --state s")


def test_usage_problems_in_json(roost: Callable[..., CommandResult]) -> None:
    """Click's own as well."""
    answer = roost("round", "show", "--json")
    assert answer.code == 2
    assert answer.json == [{"error": "Missing argument 'ROUND_ID'.", "exit_code": 2}]


def test_a_file_that_cannot_be_used_is_named(
    roost: Callable[..., CommandResult], tmp_path: Path
) -> None:
    """Whichever command meets it, after what it has found so far; a traceback is for bugs."""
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
def test_the_doctor_looks_at_all_whatever_the_broker_s_settings(
    roost: Callable[..., CommandResult],
    monkeypatch: pytest.MonkeyPatch,
    setting: str,
    value: str,
    level: str,
) -> None:
    """Who asks it has something that is wrong: that is a finding, not the end."""
    monkeypatch.setenv("ROOST_MDNS", "off")
    monkeypatch.setenv(setting, value)
    found = {finding["what"]: finding for finding in roost("doctor", "--json").json}
    assert found["python"]["level"] == "ok"
    assert found["broker"]["level"] == level


@pytest.mark.parametrize(
    ("raised", "code"),
    [
        (CliError("x"), 1),
        (UsageError("x"), 2),
        (NoBroker("x"), 3),
        (WaitTimeoutError("x"), 4),
        (KeyboardInterrupt(), 130),
        (BrokenPipeError(errno.EPIPE, "head has enough"), 0),
    ],
)
def test_how_a_command_ends_decides_the_exit_code(
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
    raised: BaseException,
    code: int,
) -> None:
    """One table for all commands."""

    def fail(*_: object, **__: object) -> None:
        raise raised

    monkeypatch.setattr("roost.doctor.host_checks.check_installation", fail)
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(io.FileIO(1, "w", closefd=False)))
    assert app.main(["doctor"]) == code
    assert ("error: x" in capfd.readouterr().err) == isinstance(raised, CliError)


@pytest.mark.parametrize("text", ["r-1", "a", "A.b_c-d", "e:0001", "x" * 64])
def test_ids_that_the_wire_takes(text: str) -> None:
    """Derived ones included."""
    assert require_id("round", text) == text


@pytest.mark.parametrize("text", ["", "-a", "a/b", "a b", "x" * 65, "a:", "+", "ä"])
def test_ids_that_it_does_not_take(text: str) -> None:
    """They are refused before anything is sent."""
    with pytest.raises(UsageError, match="invalid round id"):
        require_id("round", text)


class Terminal(io.StringIO):
    """A stream that says it is a terminal."""

    def isatty(self) -> bool:
        """It is."""
        return True


def test_what_devices_say_gives_a_terminal_no_orders() -> None:
    """A guest's own words reach a person, who has colours and lines, and no clipboard of theirs."""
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


def test_notes_are_kept_with_json() -> None:
    """On standard error, one object a line, so that results stay alone on standard output."""
    results, notes = io.StringIO(), io.StringIO()
    out = CommandOutput(as_json=True, out=results, err=notes)
    out.note("round r-1 was started before")
    out.result({"round": "r-1"})
    assert json.loads(notes.getvalue()) == {"note": "round r-1 was started before"}
    assert json.loads(results.getvalue()) == {"round": "r-1"}


def test_a_table_is_aligned_for_people_and_whole_for_programs() -> None:
    """JSON has the columns that people are not shown."""
    rows: list[dict[str, object]] = [
        {"name": "a", "size": 1234, "none": None, "hidden": [1]},
        {"name": "long", "size": 0.123456, "none": ["b", "c"]},
    ]
    people, programs = io.StringIO(), io.StringIO()
    CommandOutput(out=people).table(("name", "size", "none"), rows, empty="none")
    CommandOutput(as_json=True, out=programs).table(("name",), rows, empty="none")
    assert people.getvalue() == "name  size    none\na     1234    -\nlong  0.1235  b, c\n"
    assert [json.loads(line) for line in programs.getvalue().splitlines()] == rows


def test_a_long_message_is_cut_for_people() -> None:
    """The line stays readable; programs get all of it."""
    people, programs = io.StringIO(), io.StringIO()
    rows = [{"round": "r", "message": "x" * 300}]
    CommandOutput(out=people).table(("round", "message"), rows, empty="")
    CommandOutput(as_json=True, out=programs).table(("round", "message"), rows, empty="")
    assert people.getvalue().splitlines()[1] == "r      " + "x" * 99 + "…"
    assert "x" * 300 in programs.getvalue()


def test_an_empty_table_says_so_to_people_only() -> None:
    """A program gets no line."""
    people, programs = io.StringIO(), io.StringIO()
    CommandOutput(out=people).table(("name",), [], empty="nothing yet")
    CommandOutput(as_json=True, out=programs).table(("name",), [], empty="nothing yet")
    assert (people.getvalue(), programs.getvalue()) == ("nothing yet\n", "")


def test_progress_is_rewritten_on_a_terminal_and_gone_before_the_answer() -> None:
    """And never in the way of a pipe or of JSON."""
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
