"""`roost site backup` and `roost site restore`: save the state to one file, and restore it."""

import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

import click
from roost.chassis.logs import configure, get_logger, log_format_from_env
from roost.chassis.version import roost_version
from roost.cli import success_messages
from roost.cli.options import CommandContext, describe_overlooked_site, with_local_options
from roost.client.errors import RoostError, UsageError
from roost.site.backup import model_integrity, rotation
from roost.site.backup.archive import FORMAT_VERSION, BackupMetadata, write_archive
from roost.site.backup.restore import list_followed_topics, restore_backup
from roost.site.backup.snapshot import snapshot
from roost.site.backup.workloads import restore_workloads, save_workloads
from roost.site.site_file import RESTORED_NAME
from roost.site.store_move import move_site

_RETRY_S = 600.0
_SECRETS_WARNING = "it contains passwords, keys and models; make sure that only you can read it"


class _BackupSummary(NamedTuple):
    """The number of files in a backup, and the reason for each skipped path."""

    files: int
    skipped: dict[Path, str]


@click.command("backup")
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--with-data", is_flag=True, help="Include the proplets' private data.")
@click.option("--replace", is_flag=True, help="Overwrite FILE if it exists.")
@click.option(
    "--keep",
    type=click.IntRange(min=1),
    help="Treat FILE as a folder: add a timestamped backup, verify that it opens, and retain this "
    "many backups.",
)
@click.option(
    "--every",
    type=click.FloatRange(min=0, min_open=True),
    metavar="HOURS",
    help="With --keep, make a backup at this interval until Ctrl-C.",
)
@with_local_options
def backup(
    call: CommandContext,
    file: Path,
    *,
    with_data: bool,
    replace: bool,
    keep: int | None,
    every: float | None,
) -> None:
    """Back up the state folder and your workload bindings to FILE.

    The backup is a point-in-time snapshot, so services can keep running. It excludes logs, caches,
    the broker's own store (services republish its content) and, without --with-data, the private
    data of this machine's proplets.
    """
    _require_state(call)
    if file.resolve().is_relative_to(call.state.root.resolve()):
        raise UsageError(
            f"{file} is in the state folder, so the next backup would include it; choose a path "
            "outside it"
        )
    if keep is None:
        if every is not None:
            raise UsageError("--every needs --keep, the number of backups to retain")
        if file.exists() and not replace:
            raise UsageError(f"{file} already exists; --replace overwrites it")
        _report_backup(
            call, file, _write_backup(call, file, with_data=with_data), with_data=with_data
        )
        return
    if every is None:
        _add_to_series(call, file, keep, with_data=with_data)
        return
    configure("backup", "info", log_format_from_env())
    with suppress(OSError):  # The first backup reports the error.
        file.mkdir(parents=True, exist_ok=True)
    get_logger().info(rotation.SCHEDULED_EVENT, folder=str(file.absolute()))
    while True:
        wait = rotation.time_until_due(file, timedelta(hours=every), datetime.now(UTC))
        time.sleep(wait.total_seconds())
        try:
            _add_to_series(call, file, keep, with_data=with_data)
        except (RoostError, OSError) as error:
            get_logger().error("backup.failed", why=str(error), again_in_s=_RETRY_S)
            time.sleep(_RETRY_S)
        else:
            get_logger().info("backup.made", folder=str(file))


def _require_state(call: CommandContext) -> None:
    if not call.state.root.is_dir():
        raise UsageError(f"state folder {call.state.root} does not exist; specify one with --state")
    if describe_overlooked_site(call.state, None):
        raise UsageError(f"{call.state.root} holds no site; to back it up anyway, pass --state")


def _add_to_series(call: CommandContext, folder: Path, keep: int, *, with_data: bool) -> None:
    """Add a timestamped backup to a folder, retaining the newest `keep` backups."""
    written: list[_BackupSummary] = []
    file = rotation.add_backup(
        folder,
        keep,
        datetime.now(UTC),
        lambda into: written.append(_write_backup(call, into, with_data=with_data)),
    )
    _report_backup(call, file, written[0], with_data=with_data)


def _write_backup(call: CommandContext, file: Path, *, with_data: bool) -> _BackupSummary:
    """Write a backup, and warn about everything that it omits."""
    skipped: dict[Path, str] = {}
    label = BackupMetadata(FORMAT_VERSION, roost_version(), datetime.now(UTC), with_data)
    with snapshot(call.state, with_data=with_data, skipped=skipped) as folder:
        skipped |= save_workloads(call.state, folder)
        files = write_archive(folder, label, file)
        lost = model_integrity.find_lost_models(folder)
    if lost is not None:
        call.out.warn(
            f"this backup lacks models, so keep an earlier one: {lost}. `roost doctor"
            f"{call.state.option}` explains how to recover them"
        )
    for path, reason in skipped.items():
        call.out.warn(f"not in the backup, save it separately: {path} ({reason})")
    return _BackupSummary(files, skipped)


def _report_backup(
    call: CommandContext, file: Path, written: _BackupSummary, *, with_data: bool
) -> None:
    size = file.stat().st_size
    data = "with private data" if with_data else "without proplets' private data"
    skipped = {path.as_posix(): reason for path, reason in written.skipped.items()}
    omitted = f", {len(skipped)} skipped" if skipped else ""
    call.out.result(
        {
            "file": str(file),
            "files": written.files,
            "bytes": size,
            "with_data": with_data,
            "skipped": skipped,
            "release": roost_version(),
        },
        f"{file}: {written.files} files{omitted}, {size:,} bytes, {data}; "
        f"written by Roost {roost_version()}\n{_SECRETS_WARNING}",
    )


@click.command("restore")
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.option(
    "--store-url",
    metavar="URL",
    help="Restore the services' state to this PostgreSQL database instead of SQLite. The database "
    "must not hold another site's state.",
)
@click.option(
    "--blob-url",
    metavar="URL",
    help="Restore the services' files to this object store instead of only the state folder.",
)
@with_local_options
def restore(call: CommandContext, file: Path, store_url: str | None, blob_url: str | None) -> None:
    """Restore the backup FILE into a new or empty state folder.

    The next `roost up` resumes from it. Everything that happened after the backup is lost. Its
    workload bindings are written to ./workloads, unless that folder already has some.
    """
    root = call.state.root
    if root.exists() and (not root.is_dir() or any(root.iterdir())):
        raise UsageError(
            f"{root} is not empty, and a restore never overwrites existing state; choose a new "
            "folder with --state, or move this one"
        )
    label, had_rollout = restore_backup(file, root)
    for note in restore_workloads(call.state):
        call.out.note(note)
    if topics := list_followed_topics(root):
        call.out.warn(
            f"services return to the backup's version of {', '.join(topics)}. If one "
            "has changed since, publish or promote it again once the site is running"
        )
    urls = {"--store-url": store_url, "--blob-url": blob_url}
    if options := " ".join(f"{option} URL" for option, url in urls.items() if url is not None):
        target = "the database" if blob_url is None else "the given stores"
        try:
            call.out.note(move_site(call.state, store_url, blob_url)[1])
        except RoostError as error:
            raise RoostError(
                f"the backup was restored to {root}, but not to {target}: {error}. To finish, "
                f"run `roost site move {options}{call.state.option}`"
            ) from error
    if had_rollout:
        call.out.note(
            "devices keep the release of Roost that they run now; the rollout in the backup is "
            "cancelled, and `roost device update` starts a new one"
        )
    if (options_file := root / RESTORED_NAME).exists():
        call.out.note(
            "the restored site accepts no remote devices, and makes no backups or alerts. To run "
            f"it as before, review {options_file} and rename it to {call.state.site_file.name}"
        )
    missing = "" if label.with_data else "; the backup has no private data"
    call.out.result(
        {
            "state": str(root),
            "made_at": label.made_at.isoformat(),
            "with_data": label.with_data,
            "release": label.roost,
        },
        success_messages.RESTORED(folder=root, at=label.made_at)
        + f" (written by Roost {label.roost}){missing}",
    )
