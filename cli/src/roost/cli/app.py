"""The `roost` entry point: dispatches to a command and maps its outcome to an exit code.

Commands are imported on demand, so that `roost --help` and small commands start quickly.
"""

import errno
import io
import os
import signal
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any

import click
from roost.chassis.server_imports import explain_missing_package
from roost.chassis.version import roost_version
from roost.cli.command_suggestions import drop_hidden_flags, suggest_command
from roost.cli.guesses import expand_guesses
from roost.cli.help_pages import HelpContext, record_help_flag
from roost.cli.lazy_group import LazyGroup, load_command
from roost.cli.output import CommandOutput
from roost.cli.stack_reserve import call_with_stack_reserve
from roost.client.errors import RoostError, UsageError

# The commands under each heading of `roost --help`, as name: (module, attribute, summary).
_SECTIONS = {
    "Your first job": {
        "demo": ("demo", "demo", "Train a handwritten digit classifier on five local proplets."),
        "init": ("init", "init", "Create a training project, or a manifest for a script."),
        "try": ("try_script", "try_script", "Train with your script on simulated devices."),
        "up": ("up", "up", "Run the broker, services and proplets on this machine."),
        "device": (
            "devices.device",
            "group",
            "List, enroll, upgrade and remove proplets and phones.",
        ),
        "data": ("datasets.data", "group", "Import private data and manage its access policies."),
        "experiment": ("experiment_group", "group", "Run and manage multi-round experiments."),
        "model": (
            "models.model_group",
            "group",
            "Create, publish, export and roll back model versions.",
        ),
    },
    "Federated learning and statistics": {
        "round": ("round", "group", "Start, watch, list and verify single rounds."),
        "simulation": ("simulation", "group", "List, compare and export the runs of `roost try`."),
        "tune": ("tune", "tune", "Tune hyperparameters with a grid search."),
        "stats": ("stats", "group", "Describe data, fit regressions and estimate survival."),
    },
    "Tasks": {
        "task": ("tasks.task", "group", "Run commands and programs on devices."),
        "service": ("tasks.service", "group", "Keep long-running tasks running on devices."),
        "schedule": ("tasks.schedule", "group", "Run tasks on a cron schedule."),
        "program": (
            "programs.program",
            "group",
            "Choose which commands tasks may run on this machine.",
        ),
        "image": ("programs.image", "group", "Push, pull, show and sign Wasm images."),
        "guest": (
            "programs.guest",
            "group",
            "Run a Wasm program on this machine, without a broker.",
        ),
        "workload": ("tasks.workload", "group", "Check, reload and list workload bindings."),
        "kafka": ("tasks.kafka", "group", "Exchange tasks and messages over Apache Kafka."),
    },
    "This machine": {
        "work": ("devices.work", "work", "Run tasks on this computer (Linux, macOS or Windows)."),
        "down": ("down", "down", "Stop `roost up`, and wait for its processes."),
        "examples": ("examples", "examples", "Copy the example files into ./examples."),
        "completion": ("completion", "completion", "Print the shell completion script."),
    },
    "Monitoring": {
        "status": ("status", "status", "Show the services, running work and open problems."),
        "top": ("top", "top", "Show a live view of devices, running tasks and rounds."),
        "doctor": ("doctor", "doctor", "Diagnose problems with this machine and its Roost."),
        "energy": ("energy", "energy", "Show the energy used by experiments, rounds and tasks."),
        "record": ("record", "record", "Record outcomes, versions and telemetry in a database."),
    },
    "Administration": {
        "user": ("user", "group", "Add, list and remove users and their roles."),
        "audit": ("audit", "audit", "List who requested what, on which data, and the outcome."),
        "broker": (
            "broker",
            "group",
            "Set up the broker, and manage its permissions and certificates.",
        ),
        "team": ("team", "group", "Share the broker among isolated teams (multi-tenancy)."),
        "site": ("site", "group", "Back up, restore and move the site, and set log levels."),
    },
    "Short forms": {
        "backup": ("backup", "backup", "Same as `roost site backup`."),
        "restore": ("backup", "restore", "Same as `roost site restore`."),
        "phone": ("devices.phone", "group", "Same as `roost device phone`."),
        "proplet": ("devices.proplet", "group", "Same as `roost device`, for `list` and `update`."),
    },
}
_COMMANDS = {name: entry for section in _SECTIONS.values() for name, entry in section.items()}
_OK, _INTERRUPTED = 0, 130


class _OutputClosed(Exception):  # noqa: N818 - not an error
    """The reader of our output, such as `head`, has closed the pipe."""


class _Terminated(BaseException):
    """Raised in the main thread on SIGTERM."""


class _RootGroup(LazyGroup):
    """The `roost` command, which resolves guessed commands at every depth."""

    context_class = HelpContext

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Record the kind of help that the command line requests, then parse it."""
        record_help_flag(ctx, args)
        return super().parse_args(ctx, args)

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the command names in the order of `_COMMANDS`."""
        del ctx
        return list(_COMMANDS)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Return the name, command and remaining arguments, in their documented spelling."""
        args = expand_guesses(ctx, args)
        if args[:2] == ["broker", "clean"]:  # Unlike the rest of its group, it runs on Windows.
            return "broker clean", load_command("clean", "clean", "clean"), args[2:]
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        """Run a subcommand, intercepting a closed output pipe, which click reports as a failure."""
        try:
            return super().invoke(ctx)
        except BrokenPipeError as error:
            raise _OutputClosed from error

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands under their headings, without importing them."""
        del ctx
        for heading, section in _SECTIONS.items():
            with formatter.section(heading):
                formatter.write_dl([(name, summary) for name, (_, _, summary) in section.items()])


@click.group(
    cls=_RootGroup,
    lazy={name: (module, attribute) for name, (module, attribute, _) in _COMMANDS.items()},
    context_settings={
        "help_option_names": ["-h", "--help"],
        "max_content_width": 100,
        "show_default": True,
    },
    epilog=(
        "With --json, every command prints its results to standard output, one JSON object per "
        'line, and notes to standard error as {"note": "…"}. Exit codes: 0 success, 1 failure, '
        "2 usage error, 3 broker unreachable, 4 timeout, 130 interrupted."
    ),
)
@click.version_option(roost_version(), prog_name="roost")
def cli() -> None:
    """Run federated learning and other tasks on edge devices over MQTT."""


def main(argv: Sequence[str] | None = None, **extra: Any) -> int:
    """Run a command line.

    Args:
        argv: The arguments after `roost`. Defaults to this process's arguments.
        extra: Keyword arguments passed to click.

    Returns:
        The exit code.
    """
    if os.environ.get("_ROOST_COMPLETE", "").endswith("_complete"):  # The user has pressed Tab.
        from roost.cli.completion.candidates import complete_and_exit  # noqa: PLC0415 - rare

        complete_and_exit(cli)
    args = list(sys.argv[1:] if argv is None else argv)
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.errors == "strict":
        # Windows encodes pipes and files in its code page, which lacks most characters.
        sys.stdout.reconfigure(errors="backslashreplace")
    code = call_with_stack_reserve(lambda: _run(args, extra))
    if code not in (_OK, _INTERRUPTED) or args[:2] == ["data", "allow"]:  # A rule names a guest.
        _note_outdated_command(args)
    return code


def _note_outdated_command(args: list[str]) -> None:
    from roost.cli.device.outdated_command import outdated_command_note  # noqa: PLC0415 - slow
    from roost.client.mqtt.broker_discovery import DEFAULT_STATE  # noqa: PLC0415
    from roost.site.state_dir import StateDir  # noqa: PLC0415

    folder = dict(pairwise(args)).get("--state", os.environ.get("ROOST_STATE", DEFAULT_STATE))
    if note := outdated_command_note(StateDir(Path(folder)), roost_version()):
        CommandOutput(as_json="--json" in args).note(note)


def _run(args: list[str], extra: dict[str, Any]) -> int:
    try:
        with _unwind_on_sigterm():
            code = cli.main(args=args, prog_name="roost", standalone_mode=False, **extra)
    except RoostError as error:
        return _show_error(error, as_json="--json" in args)
    except click.ClickException as error:
        _show_usage(error, as_json="--json" in args)
        return UsageError.exit_code
    except (KeyboardInterrupt, click.Abort):
        return _INTERRUPTED
    except _OutputClosed:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return _OK
    except (ModuleNotFoundError, OSError) as error:
        cli_error = _as_cli_error(error)
        if cli_error is None:
            raise
        return _show_error(cli_error, as_json="--json" in args)
    return code if isinstance(code, int) else _OK


@contextmanager
def _unwind_on_sigterm() -> Iterator[None]:
    """Unwind the stack on SIGTERM (which `timeout` sends), so cleanup runs as on Ctrl-C."""
    if threading.current_thread() is not threading.main_thread():  # as in tests
        yield
        return

    def end(_number: int, _frame: object) -> None:
        raise _Terminated

    previous_handler = signal.signal(signal.SIGTERM, end)
    try:
        yield
    except _Terminated:  # Cleanup is done: die from the signal, as the sender expects.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.kill(os.getpid(), signal.SIGTERM)
    finally:
        signal.signal(signal.SIGTERM, previous_handler)


def _as_cli_error(error: ModuleNotFoundError | OSError) -> RoostError | None:
    """Convert an error that the user can fix to a `RoostError`; return None for a bug in Roost."""
    if isinstance(error, OSError):
        if not error.filename and error.errno in (errno.ENOSPC, errno.EDQUOT):
            return RoostError(f"{error.strerror}: free disk space, then repeat this command")
        return error.filename and RoostError(f"{error.filename}: {error.strerror}")
    message = explain_missing_package(error.name)
    return RoostError(message) if message else None


def _show_error(error: RoostError, *, as_json: bool) -> int:
    details = {"exit_code": error.exit_code, **error.details}
    CommandOutput(as_json=as_json).error(str(error), **details)
    return error.exit_code


def _show_usage(error: click.ClickException, *, as_json: bool) -> None:
    error = drop_hidden_flags(error)
    if (suggestion := suggest_command(error)) is not None:
        error = click.UsageError(f"{error.message} {suggestion}", getattr(error, "ctx", None))
    if as_json:
        CommandOutput(as_json=True).error(error.format_message(), exit_code=UsageError.exit_code)
    else:
        error.show()
