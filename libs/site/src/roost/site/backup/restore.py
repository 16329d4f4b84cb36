"""Restoring a backup into a new state folder."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

from roost.chassis.errors import StateTooNewError
from roost.chassis.storage.private_state import restrict_database, restrict_to_owner
from roost.chassis.storage.schema import check_schema_not_newer
from roost.client.errors import UsageError
from roost.manager.core.handlers.rollout_guard import RESTORED_TIMER
from roost.manager.core.states import FOLLOWED, TASK
from roost.protocol.task.release import UPDATE
from roost.site.backup.archive import BackupMetadata, extract_archive
from roost.site.backup.file_selection import find_databases, parts_within_site
from roost.site.site_file import RESTORED_NAME
from roost.site.state_dir import SITE_FILE
from roost.site.store.migrations import MIGRATIONS


def restore_backup(file: Path, root: Path) -> tuple[BackupMetadata, bool]:
    """Restore a backup atomically: unpack it into a sibling folder, then rename that folder.

    Returns:
        The backup's label, and whether it held a rollout of Roost to devices.
    """
    partial = root.with_name(f".{root.name}.restoring")
    shutil.rmtree(partial, ignore_errors=True)  # left over from a killed restore
    try:
        partial.mkdir(mode=0o700, parents=True)
        label = extract_archive(file, partial)
        check_database_versions(partial)
        _restrict_state(partial)
        _disable_site_files(partial)
        had_rollout = cancel_rollouts(partial)
        partial.rename(root)
    except StateTooNewError as error:
        message = str(error).replace(str(partial), str(file))
        raise UsageError(f"{message}; nothing was restored") from error
    except sqlite3.Error as error:
        raise UsageError(f"cannot restore to {root}: {error}") from error
    except OSError as error:
        raise UsageError(f"cannot restore to {root}: {error.strerror}") from error
    finally:
        shutil.rmtree(partial, ignore_errors=True)
    return label, had_rollout


# Stored: 0.4.0
def _restrict_state(folder: Path) -> None:
    """Make the services' state private, which it is not in a backup by an earlier release."""
    for path in find_databases(folder):
        restrict_database(path)
        if path.parent.name != "state":  # The users of a proplet's programs pass through it.
            restrict_to_owner(path.parent)


def _disable_site_files(folder: Path) -> None:
    """Rename each `roost.toml`, so that a restored site opens no port and runs no command."""
    for file in [*folder.rglob(SITE_FILE)]:
        if parts_within_site(file.relative_to(folder)) == (SITE_FILE,):
            file.replace(file.with_name(RESTORED_NAME))


def check_database_versions(folder: Path) -> None:
    """Check that this Roost can read every service database in a state folder.

    Raises:
        roost.chassis.errors.StateTooNewError: If a database was written by a newer Roost.
    """
    for path in find_databases(folder):
        service = parts_within_site(path.relative_to(folder))[0]
        check_schema_not_newer(path, MIGRATIONS.get(service, ()))


def list_followed_topics(folder: Path) -> list[str]:
    """Return the topics that the services in a restored state folder follow."""
    topics: list[str] = []
    for path in find_databases(folder):
        if path.parent.name == "manager":
            with closing(sqlite3.connect(path)) as database:
                rows = database.execute("SELECT id FROM entities WHERE kind=?", (FOLLOWED,))
                topics += (topic for (topic,) in rows)
    return sorted(topics)


def cancel_rollouts(folder: Path) -> bool:
    """Make each manager in a restored state folder cancel its rollout of Roost when it starts.

    Returns:
        Whether there was a rollout.

    Raises:
        sqlite3.Error: If a manager's database cannot be changed.
    """
    has_rollout = False
    for path in find_databases(folder):
        if path.parent.name != "manager":
            continue
        with closing(sqlite3.connect(path)) as database, database:
            query = "SELECT 1 FROM entities WHERE kind=? AND id=?"
            if database.execute(query, (TASK, UPDATE)).fetchone():
                database.execute("INSERT OR REPLACE INTO timers VALUES (?,0)", (RESTORED_TIMER,))
                has_rollout = True
    return has_rollout
