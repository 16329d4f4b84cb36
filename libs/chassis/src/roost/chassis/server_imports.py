"""The error for a server command in `roost-board`, which lacks the servers' dependencies."""

from collections.abc import Iterator
from contextlib import contextmanager

from roost.chassis.import_gc import gc_paused_for_imports

_OWNER_EXTRA = ("jinja2", "markupsafe", "msgpack", "numpy", "safetensors", "starlette", "uvicorn")


def explain_missing_package(name: str | None) -> str | None:
    """Return what to install to get the module `name`; None if its absence is a bug in Roost."""
    if name is None or name.startswith("roost."):
        return None
    for_owners = (
        "For models and the owner's page, run `pip install \"roost-board[owner] @ "
        'git+URL#subdirectory=deploy/board"`, and use the `roost` command that pip installs. '
        "For a server, install"
        if name in _OWNER_EXTRA
        else "Install it, or install"
    )
    # The two packages share files, so removing or upgrading one breaks the other.
    return (
        f"this command needs the Python package {name}, which is not installed. {for_owners} the "
        "full roost package instead of roost-board: run `pip uninstall roost roost-board`, then "
        '`pip install "roost @ git+URL"` with the URL of the repository'
    )


@contextmanager
def server_imports() -> Iterator[None]:
    """Wrap the imports of a server's entry point, and exit with the fix if a package is missing."""
    try:
        with gc_paused_for_imports():
            yield
    except ModuleNotFoundError as error:
        if message := explain_missing_package(error.name):
            raise SystemExit(f"error: {message}") from None
        raise
