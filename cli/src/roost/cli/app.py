"""`roost`: finds the command, and turns how it ended into an exit code.

Commands are imported when they are called, so that `roost --help` and small commands start fast.
"""

import importlib
import io
import os
import signal
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import click
from roost.chassis.quick_imports import quick_imports
from roost.chassis.version import roost_version
from roost.cli import on_linux
from roost.cli.errors import INTERRUPTED, OK, CliError, UsageProblem
from roost.cli.other_names import meant
from roost.cli.output import Output

#: command: (module, attribute, what it is for)
_COMMANDS = {
    "up": ("up", "up", "Run broker, services and proplets on this machine until Ctrl-C."),
    "demo": ("demo", "demo", "Let five proplets learn handwritten digits, to 95 % or better."),
    "examples": ("examples", "examples", "Copy the manual's example files into ./examples."),
    "try": ("try_script", "try_script", "Let a training script learn on several devices, here."),
    "work": ("work", "work", "Let this computer take tasks until Ctrl-C, also a Mac or Windows."),
    "round": ("round", "group", "Start, watch and list federated rounds."),
    "experiment": ("experiment", "group", "Run many rounds in a row, watch and stop them."),
    "tune": ("tune", "tune", "Try a few settings side by side, and say which learns best."),
    "model": ("model", "group", "Make, publish, list, fetch and roll back model versions."),
    "task": ("task", "group", "Run programs on devices: once, in order, or for good."),
    "top": ("top", "top", "Show devices, running tasks and rounds in the terminal, live."),
    "energy": ("energy", "energy", "Show the joules that experiments, rounds and tasks took."),
    "schedule": ("schedule", "group", "Run tasks at times of the day, as cron does."),
    "program": ("program", "group", "Say which commands of this machine tasks may run."),
    "proplet": ("proplet", "group", "List, invite, drain and revoke proplets."),
    "broker": (
        "broker",
        "group",
        "Set up a broker that devices reach: users, rights, certificates.",
    ),
    "team": ("team", "group", "Share this site's broker among teams that cannot see each other."),
    "phone": ("phone", "group", "Invite, list, revoke and simulate phones."),
    "kafka": ("kafka", "group", "Reach devices and sites behind Apache Kafka."),
    "image": ("image", "group", "Push, pull, inspect and sign Wasm programs."),
    "workload": ("workload", "group", "Check, reload and list workload bindings."),
    "data": ("data", "group", "Give proplets private data, and say which programs may read it."),
    "record": ("record", "record", "Keep outcomes, versions and telemetry in a database."),
    "backup": ("backup", "backup", "Write the whole state folder to a file."),
    "restore": ("backup", "restore", "Fill a new state folder from a backup."),
    "clean": ("clean", "clean", "Remove the retained topics of Roost from a broker."),
    "guest": ("guest", "group", "Run a Wasm program on this machine, without a broker."),
    "log": ("log", "group", "Change the log level of a running service for a while."),
    "doctor": (
        "doctor",
        "doctor",
        "Check this machine and the running Roost, and name what is wrong.",
    ),
}
#: Those that run or keep a whole Roost on this machine.
_NOT_ON_WINDOWS = {"up", "demo", "try", "broker", "team", "backup", "restore"}
_ON_LINUX = {"doctor"}


class _HasEnough(Exception):  # noqa: N818 - no error
    """The reader of our output, such as `head`, has closed the pipe."""


class _Terminated(BaseException):
    """SIGTERM came."""


class LazyGroup(click.Group):
    """A group that imports a command only to run it or to show its own help."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """The commands in the order of the table."""
        del ctx
        return list(_COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import the command, or None if there is none of that name."""
        del ctx
        if cmd_name not in _COMMANDS:
            return None
        if cmd_name in _ON_LINUX and not on_linux.here():
            return on_linux.stand_in(cmd_name)
        if cmd_name in _NOT_ON_WINDOWS and sys.platform == "win32":
            return on_linux.stand_in(cmd_name)
        module, attribute, _ = _COMMANDS[cmd_name]
        name = f"roost.cli.commands.{module}"
        if name not in sys.modules:
            with quick_imports():
                importlib.import_module(name)
        found = getattr(sys.modules[name], attribute)
        assert isinstance(found, click.Command)
        return found

    def invoke(self, ctx: click.Context) -> Any:
        """Run a command; click itself would report a closed pipe as a failure."""
        try:
            return super().invoke(ctx)
        except BrokenPipeError as problem:
            raise _HasEnough from problem

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands without importing them."""
        del ctx
        with formatter.section("Commands"):
            formatter.write_dl([(name, about) for name, (_, _, about) in _COMMANDS.items()])


@click.group(
    cls=LazyGroup,
    context_settings={
        "help_option_names": ["-h", "--help"],
        "max_content_width": 100,
        "show_default": True,
    },
    epilog=(
        "With --json every command prints its results to standard output, one JSON object per "
        'line, and notes to standard error, as {"note": "…"}. Exit codes: 0 success, 1 failed '
        "outcome, 2 wrong usage, 3 no broker, 4 timeout, 130 interrupted."
    ),
)
@click.version_option(roost_version(), prog_name="roost")
def cli() -> None:
    """Roost runs Wasm tasks on devices over MQTT, and federated learning on top of them."""


def main(argv: Sequence[str] | None = None, **extra: Any) -> int:
    """Run a command line.

    Args:
        argv: the words after `roost`; those of this process by default.
        extra: passed on to click.

    Returns:
        The exit code.
    """
    args = list(sys.argv[1:] if argv is None else argv)
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.errors == "strict":
        # Windows writes to a pipe or file in its code page, which lacks most letters.
        sys.stdout.reconfigure(errors="backslashreplace")
    try:
        with _tidy_at_sigterm():
            code = cli.main(args=args, prog_name="roost", standalone_mode=False, **extra)
    except CliError as problem:
        return _show(problem, as_json="--json" in args)
    except click.ClickException as problem:
        _show_usage(problem, as_json="--json" in args)
        return UsageProblem.exit_code
    except (KeyboardInterrupt, click.Abort):
        return INTERRUPTED
    except _HasEnough:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return OK
    except (ModuleNotFoundError, OSError) as problem:
        named = _with_a_cure(problem)
        if named is None:
            raise
        return _show(named, as_json="--json" in args)
    return code if isinstance(code, int) else OK


@contextmanager
def _tidy_at_sigterm() -> Iterator[None]:
    """Clean up after SIGTERM, which `timeout` sends, as after Ctrl-C."""
    if threading.current_thread() is not threading.main_thread():  # as in tests
        yield
        return

    def end(_number: int, _frame: object) -> None:
        raise _Terminated

    before = signal.signal(signal.SIGTERM, end)
    try:
        yield
    except _Terminated:  # everything is cleaned up: end as the sender expects
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.kill(os.getpid(), signal.SIGTERM)
    finally:
        signal.signal(signal.SIGTERM, before)


def _with_a_cure(problem: ModuleNotFoundError | OSError) -> CliError | None:
    """Return the message for what a person can do something about; None for a bug of ours."""
    if isinstance(problem, OSError):
        return problem.filename and CliError(f"{problem.filename}: {problem.strerror}")
    if problem.name is None or problem.name.startswith("roost."):
        return None
    return CliError(
        f"this needs the Python package {problem.name}, which is not installed here: install it, "
        "or the whole of Roost in the place of roost-board"
    )


def _show(problem: CliError, *, as_json: bool) -> int:
    details = {"exit_code": problem.exit_code, **problem.details}
    Output(as_json=as_json).error(str(problem), **details)
    return problem.exit_code


def _show_usage(problem: click.ClickException, *, as_json: bool) -> None:
    if (instead := meant(problem)) is not None:
        problem = click.UsageError(f"{problem.message} {instead}", getattr(problem, "ctx", None))
    if as_json:
        Output(as_json=True).error(problem.format_message(), exit_code=UsageProblem.exit_code)
    else:
        problem.show()
