"""The commands of the PostgreSQL guide, run as printed by an unprivileged database user."""

import os
import shlex
from collections.abc import Callable
from pathlib import Path

import pytest
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.state_dir import StateDir

from tests.support.cli import CommandResult, Roost, up
from tests.support.ports import free_port
from tests.support.postgresql import PASSWORD, Server, postgresql
from tests.support.stores import Location
from tests.support.tutorial import Page

__all__ = ["postgresql"]
GUIDE = Page("../guides/operations/external-storage.md")


def test_every_block_is_run_or_explains_why_not() -> None:
    for block in GUIDE.blocks:
        assert block.output_name or block.markers.keys() & {"run", "not run", "not compared"}


class Shell:
    """Runs the guide's blocks with the test server's address and certificate."""

    def __init__(self, server: Server, roost: Roost, monkeypatch: pytest.MonkeyPatch) -> None:
        self._server, self._roost, self._monkeypatch = server, roost, monkeypatch
        self.remaining = dict(GUIDE.commands)
        self.printed: dict[str, str] = {}

    def run(self, name: str, while_up: Callable[[], CommandResult] | None = None) -> str:
        """Run a block. Return the output of `while_up`, which is called during `roost up`."""
        block, output = self.remaining.pop(name), ""
        block = block.replace("db.example", f"localhost:{self._server.port}")
        for line in block.replace(
            "/etc/roost/db-ca.pem", str(self._server.certificate)
        ).splitlines():
            match shlex.split(os.path.expandvars(line)):
                case ["CREATE" | "GRANT", *_]:
                    admin = f"postgresql://hosted:{PASSWORD}@127.0.0.1:{self._server.port}/postgres"
                    self._server.execute(admin, line)
                case ["export", assignment]:
                    self._monkeypatch.setenv(*assignment.split("=", 1))
                case ["unset", variable]:
                    self._monkeypatch.delenv(variable)
                case ["roost", "up"] if while_up is not None:
                    options = ("--port", free_port(), "--proplets", 0, "--dashboard-port", "off")
                    with up(StateDir.at(Path(".roost")), *options):
                        output = _output(while_up())
                case ["roost", *arguments]:
                    self.printed[name] = _output(self._roost(*arguments, merge=True))
                case _:
                    pytest.fail(f"cannot run {line!r}")
        return output


def _output(result: CommandResult) -> str:
    assert result.code == 0, result.err
    return result.out


def _stored_versions(state: Path, url: str | None = None) -> list[object]:
    folder = state / "model-server"
    assert (folder / "state.sqlite").exists() == (url is None)
    entities = Location(folder, url, "model-server").rows()["entities"]
    return [name for kind, name, _ in entities if kind == "version"]


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.skipif(find_mosquitto() is None, reason="mosquitto is not installed")
def test_model_survives_migration_and_restore_to_sqlite_and_postgresql(
    postgresql: Server, roost: Roost, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """STORE-020, STORE-022."""
    shell, site = Shell(postgresql, roost, monkeypatch), tmp_path / ".roost"
    (tmp_path / "model.json").write_text('{"w": [1.0, 2.0]}')
    admin = f"CREATE ROLE hosted LOGIN CREATEDB CREATEROLE PASSWORD '{PASSWORD}'"
    postgresql.execute(postgresql.new_database(), admin)
    shell.run("create")
    shell.run("new site", lambda: roost("model", "push", "model.json", "--model", "guide"))
    assert _stored_versions(site, os.environ["ROOST_STORE_URL"]) == ["guide/0"]

    shell.run("move back")
    assert _stored_versions(site) == ["guide/0"]
    assert "guide" in shell.run("move", lambda: roost("model", "list"))
    GUIDE.check("move", shell.printed["move"])
    assert _stored_versions(site, os.environ["ROOST_STORE_URL"]) == ["guide/0"]

    shell.run("backup")
    shell.run("restore to SQLite")
    assert _stored_versions(tmp_path / "restored") == ["guide/0"]
    (tmp_path / "restored").rename(tmp_path / "restored-to-sqlite")
    shell.run("restore to PostgreSQL")
    assert _stored_versions(tmp_path / "restored", os.environ["ROOST_STORE_URL"]) == ["guide/0"]
    assert not shell.remaining
