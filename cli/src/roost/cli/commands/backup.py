"""`roost backup` and `roost restore`: the state of a whole Roost in one file."""

import shutil
import sqlite3
import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

import click
from roost.chassis.errors import StateNewer
from roost.chassis.logs import configure, format_in_environment, get_logger
from roost.chassis.version import roost_version
from roost.cli import success
from roost.cli.errors import CliError, UsageProblem
from roost.cli.options import Call, local
from roost.cli.upkeep import lost_models, series
from roost.cli.upkeep.archive import FORM, Label, pack, unpack
from roost.cli.upkeep.restoring import cancel_rollouts, refuse_newer_states
from roost.cli.upkeep.snapshot import snapshot
from roost.cli.workloads import outside_state

_AGAIN_S = 600.0
_SECRETS = "it holds passwords, keys and models: keep it readable for you alone"


class _Written(NamedTuple):
    """The number of files in a backup, and the reason for each entry that is not in it."""

    files: int
    skipped: dict[Path, str]


@click.command("backup")
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--with-data", is_flag=True, help="Include the proplets' private data.")
@click.option("--replace", is_flag=True, help="Overwrite FILE if it exists.")
@click.option(
    "--keep",
    type=click.IntRange(min=1),
    help="Let FILE be a folder: add a backup named by the time, open it as a test, and keep so "
    "many of them.",
)
@click.option(
    "--every",
    type=click.FloatRange(min=0, min_open=True),
    metavar="HOURS",
    help="With --keep: go on until Ctrl-C, and make a backup so often.",
)
@local
def backup(
    call: Call, file: Path, *, with_data: bool, replace: bool, keep: int | None, every: float | None
) -> None:
    """Write the whole state folder to FILE, as it is at one instant. Services can keep running.

    Not included are logs, caches, the broker's own store (services publish its content again) and,
    without --with-data, the private data of this machine's proplets.
    """
    if not call.state.root.is_dir():
        raise UsageProblem(f"there is no state folder {call.state.root}: name yours with --state")
    if file.resolve().is_relative_to(call.state.root.resolve()):
        raise UsageProblem(
            f"{file} is in the state folder, so the next backup would include it: name a file "
            f"outside"
        )
    if keep is None:
        if every is not None:
            raise UsageProblem("--every needs --keep: how many backups stay")
        if file.exists() and not replace:
            raise UsageProblem(f"{file} already exists; --replace overwrites it")
        _tell(call, file, _write(call, file, with_data=with_data), with_data=with_data)
        return
    if every is None:
        _add(call, file, keep, with_data=with_data)
        return
    configure("backup", "info", format_in_environment())
    with suppress(OSError):  # the first backup tells of it
        file.mkdir(parents=True, exist_ok=True)
    get_logger().info(series.PLANNED, folder=str(file.absolute()))
    while True:
        wait = series.due(file, timedelta(hours=every), datetime.now(UTC))
        time.sleep(wait.total_seconds())
        try:
            _add(call, file, keep, with_data=with_data)
        except (CliError, OSError) as problem:
            get_logger().error("backup.failed", why=str(problem), again_in_s=_AGAIN_S)
            time.sleep(_AGAIN_S)
        else:
            get_logger().info("backup.made", folder=str(file))


def _add(call: Call, folder: Path, keep: int, *, with_data: bool) -> None:
    """Add a backup to a folder of them."""
    written: list[_Written] = []
    made = series.add(
        folder,
        keep,
        datetime.now(UTC),
        lambda into: written.append(_write(call, into, with_data=with_data)),
    )
    _tell(call, made, written[0], with_data=with_data)


def _write(call: Call, file: Path, *, with_data: bool) -> _Written:
    """Write a backup, and warn of everything that it lacks."""
    skipped: dict[Path, str] = {}
    label = Label(FORM, roost_version(), datetime.now(UTC), with_data)
    with snapshot(call.state, with_data=with_data, skipped=skipped) as folder:
        files = pack(folder, label, file)
        lost = lost_models.find(folder)
    if lost is not None:
        call.out.note(
            f"warning: this backup lacks models, so keep an earlier one: {lost}. `roost doctor"
            f"{call.state.option}` says how to get them back"
        )
    if (bindings := outside_state(call.state)) is not None:
        call.out.note(f"your workload bindings are not in the backup; save {bindings} separately")
    for path, why in skipped.items():
        call.out.note(f"warning: not in the backup, save it separately: {path} ({why})")
    return _Written(files, skipped)


def _tell(call: Call, file: Path, written: _Written, *, with_data: bool) -> None:
    size = file.stat().st_size
    data = "with private data" if with_data else "without proplets' private data"
    skipped = {path.as_posix(): why for path, why in written.skipped.items()}
    omitted = f", {len(skipped)} skipped" if skipped else ""
    call.out.result(
        {
            "file": str(file),
            "files": written.files,
            "bytes": size,
            "with_data": with_data,
            "skipped": skipped,
        },
        f"{file}: {written.files} files{omitted}, {size:,} bytes, {data}\n{_SECRETS}",
    )


@click.command("restore")
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@local
def restore(call: Call, file: Path) -> None:
    """Fill a new or empty state folder from FILE, which `roost backup` wrote.

    The next `roost up` continues from there. Everything that happened after the backup is lost.
    """
    root = call.state.root
    if root.exists() and (not root.is_dir() or any(root.iterdir())):
        raise UsageProblem(
            f"{root} is not empty: name a new folder with --state, or move this one away. A "
            f"restore never overwrites a state"
        )
    label, had_rollout = _restore(file, root)
    if had_rollout:
        call.out.note(
            "devices keep the release of Roost that they run now; the rollout in the backup is "
            "cancelled, and `roost proplet update` starts a new one"
        )
    missing = "" if label.with_data else "; the backup has no private data"
    call.out.result(
        {"state": str(root), "made_at": label.made_at.isoformat(), "with_data": label.with_data},
        success.RESTORED(folder=root, at=label.made_at) + missing,
    )


def _restore(file: Path, root: Path) -> tuple[Label, bool]:
    """Fill a folder beside the state folder, then let it take its name: all or nothing.

    Returns:
        The backup's label, and whether it held a rollout of Roost to devices.
    """
    partial = root.with_name(f".{root.name}.restoring")
    shutil.rmtree(partial, ignore_errors=True)  # what a killed one left
    try:
        partial.mkdir(mode=0o700, parents=True)
        label = unpack(file, partial)
        refuse_newer_states(partial)
        had_rollout = cancel_rollouts(partial)
        partial.rename(root)
    except StateNewer as problem:
        told = str(problem).replace(str(partial), str(file))
        raise UsageProblem(f"{told}; nothing was restored") from problem
    except sqlite3.Error as problem:
        raise UsageProblem(f"cannot restore to {root}: {problem}") from problem
    except OSError as problem:
        raise UsageProblem(f"cannot restore to {root}: {problem.strerror}") from problem
    finally:
        shutil.rmtree(partial, ignore_errors=True)
    return label, had_rollout
