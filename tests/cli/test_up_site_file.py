"""`roost up` stores its options, and names the command that ends a lockout. No process starts."""

import json
import os
import shlex
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from roost.chassis.alerts import apprise_sender
from roost.chassis.alerts.urls import decode_urls
from roost.client.errors import NoBroker
from roost.doctor import broker as broker_checks
from roost.ios_bridge.core.state_changes import PHONE
from roost.site.accounts.users import Role
from roost.site.broker_config.mosquitto import detect_release, find_mosquitto
from roost.site.broker_folder import BrokerFolder
from roost.site.lockout import find_lockout
from roost.site.site_file import read_options
from roost.site.state_dir import StateDir
from roost.supervisor import background, local_roost
from roost.supervisor.stored_options import merge_options

from tests.support.chat_services import SECRET, SLACK_URL
from tests.support.cli import CommandResult
from tests.support.ports import free_port

Roost = Callable[..., CommandResult]
needs_mosquitto = pytest.mark.skipif(
    find_mosquitto() is None, reason="SKIPPED LOUDLY: mosquitto is not installed"
)


class Site:
    """`roost up` in the default folder, with a supervisor that only reports readiness."""

    def __init__(self, roost: Roost, monkeypatch: pytest.MonkeyPatch) -> None:
        self.roost, self.state, self.error = roost, StateDir.at(".roost"), None
        self.listen = f"127.0.0.1:{free_port(others=2)}"
        for name, value in {"DASHBOARD_PORT": "off", "PHONE_HOST": "127.0.0.1"}.items():
            monkeypatch.setenv(f"ROOST_{name}", value)
        monkeypatch.setattr(local_roost, "Supervisor", self._supervisor)
        monkeypatch.setattr(local_roost, "preload_modules", lambda _: None)
        monkeypatch.setattr(local_roost, "format_next_steps", lambda *_: [])

    def _supervisor(self, _broker, programs, *_, on_report, **__):
        self.programs = {program.name: program for program in programs}

        def run():
            if self.error:
                raise self.error
            on_report("readiness", {"missing": [], "proplets": []})
            if "ios-bridge" in self.programs:
                on_report("readiness", {"event": "phones", "known": 1, "url": "URL"})

        return SimpleNamespace(run=run)

    def up(self, *options: object, code: int = 0) -> CommandResult:
        """Run `roost up`, and check its exit code."""
        result = self.roost("up", "--proplets", 1, "--port", free_port(), *options)
        assert result.code == code, result
        return result

    def enroll(self, *options: object) -> None:
        """Start with a listener, and add a remote device."""
        self.up("--listen", self.listen, *options)
        BrokerFolder(self.state.broker).add_user("attic", Role.DEVICE, "password")


@pytest.fixture
def site(roost: Roost, monkeypatch: pytest.MonkeyPatch) -> Site:
    return Site(roost, monkeypatch)


@needs_mosquitto
def test_a_plain_start_uses_the_stored_options(site: Site) -> None:
    """UPKEEP-020. Regression: it forgot `--listen`, and locked out the fleet."""
    site.enroll("--host", "localhost", "--phones", "--backups", "b", "--alert-command", "true")
    out = site.up().out
    assert {"join", "ios-bridge", "backup"} <= set(site.programs)
    assert str(Path("b").absolute()) in site.programs["backup"].argv
    assert site.programs["coordinator"].env["ROOST_ALERT_COMMAND"] == "true"
    assert all(text in out for text in (f"{site.listen} (devices)", "(enrollment)", "(phones)"))
    assert "cannot connect" not in out

    site.up("--host", "off", "--backups", "off", "--alert-command", "off")
    assert BrokerFolder(site.state.broker).site().hosts[0] == "127.0.0.1"
    site.up("--listen", "off")
    site.up()
    assert not {"join", "ios-bridge", "backup"} & set(site.programs)
    assert "ROOST_ALERT_COMMAND" in site.programs["manager"].withheld


def test_a_failed_start_stores_nothing(site: Site) -> None:
    site.up()
    assert not site.state.site_file.exists()
    site.up("--phones")
    before, site.error = site.state.site_file.read_bytes(), NoBroker("the broker did not start")
    site.up("--no-phones", "--backups", "b", code=3)
    assert "must start with http:// or https://" in site.up("--alert-url", "x", code=2).err
    assert site.state.site_file.read_bytes() == before


@needs_mosquitto
def test_the_host_of_a_failed_start_is_not_used_again(site: Site) -> None:
    site.up("--listen", site.listen)
    site.error = NoBroker("the broker did not start")
    site.up("--host", "typo.example", code=3)
    site.error = None
    assert f"mqtts://{site.listen}" in site.up().out


def test_an_error_about_a_stored_option_names_the_file(site: Site) -> None:
    site.up("--phones")
    site.state.site_file.write_text(f"listen = '{site.listen}'")
    assert "roost.toml sets listen: edit it, or use --listen off" in (
        site.up("--broker", "embedded", code=2).err
    )


def test_the_environment_ranks_between_options_and_the_file(site: Site, monkeypatch) -> None:
    site.up("--alert-url", "http://127.0.0.1/file")
    with site.state.site_file.open("a") as file:
        file.write("alert_info = false\n")
    monkeypatch.setenv("ROOST_ALERT_URL", "http://127.0.0.1/environment")
    assert "ROOST_ALERT_URL is set" in site.up().err
    env = site.programs["coordinator"].env
    assert ("ROOST_ALERT_URL" in env, env["ROOST_ALERT_INFO"]) == (False, "False")
    site.up("--alert-url", "http://127.0.0.1/option")
    assert site.programs["manager"].env["ROOST_ALERT_URL"] == "http://127.0.0.1/option"


def test_no_site_file_neither_reads_nor_writes_it(site: Site, monkeypatch) -> None:
    site.up("--phones")
    site.state.site_file.write_text("not TOML")
    site.up("--no-site-file", "--backups", "b")
    monkeypatch.setenv("ROOST_NO_SITE_FILE", "1")
    site.up("--backups", "b")
    assert site.state.site_file.read_text() == "not TOML"


def test_site_on_a_windows_drive_warns_first_and_starts_again(site: Site, monkeypatch) -> None:
    monkeypatch.setattr("roost.proplet.file_modes._probe", lambda _folder: 0o777)
    for _ in range(2):
        warnings = site.up("--backups", "b").err.splitlines()
        assert "options are not stored" in warnings[0]
        assert "--state ~/roost" in warnings[1]
    site.state.site_file.touch()
    site.state.site_file.chmod(0o777)
    assert "ignores chmod" in site.up(code=2).err


@needs_mosquitto
def test_a_restored_site_opens_nothing_and_names_the_command(site: Site, tmp_path: Path) -> None:
    """UPKEEP-022, UPKEEP-023."""
    site.enroll("--host", "localhost", "--alert-command", "true")
    assert site.roost("backup", "saved").code == 0
    site.state.root.rename(tmp_path / "lost")
    assert "roost.toml.restored" in site.roost("restore", "saved").err
    command = f"roost up --listen {site.listen} --host localhost"
    started = site.up()
    assert started.out.endswith(f"`{command}`\n")
    assert "off since the restore: alert_command" in started.err
    assert "join" not in site.programs
    assert "ROOST_ALERT_COMMAND" not in site.programs["manager"].env

    status = site.roost("status")
    assert (status.code, f"`{command}`" in status.err.splitlines()[-1]) == (3, True)
    call, folder = SimpleNamespace(state=site.state), BrokerFolder(site.state.broker)
    assert [f.found.endswith(f"`{command}`") for f in broker_checks.check_lockout(call)] == [True]
    os.utime(folder.paths.site, (0, 0))
    assert not [*broker_checks._check_manual_edits(folder, detect_release(None), "")]

    assert "cannot connect" not in site.up(*shlex.split(command)[2:]).out
    assert find_lockout(site.state) is None


def test_paired_phones_are_locked_out_unless_turned_off(site: Site) -> None:
    site.up()
    site.state.service("ios-bridge").mkdir()
    with closing(sqlite3.connect(site.state.service("ios-bridge") / "state.sqlite")) as database:
        database.executescript(f"CREATE TABLE entities AS SELECT '{PHONE}' AS kind")
    assert site.up().out.endswith("`roost up --phones`\n")
    assert "cannot connect" not in site.up("--no-phones").out


@needs_mosquitto
def test_broker_setup_updates_the_stored_hosts(site: Site) -> None:
    site.up("--listen", site.listen, "--host", "old.example")
    assert site.roost("broker", "setup", "--host", "new.example").code == 0
    assert read_options(site.state.site_file)["hosts"] == ["new.example"]


LISTEN = {"listen": "127.0.0.1"}
PUBLIC = {"public_url": "https://a.example", "public_cert": "/c", "public_key": "/k"}
PROXIED = {"public_url": "https://a.example", "public_listen": "http://127.0.0.1:8880"}
STANDBY = {**LISTEN, "broker": "mqtts://a.example"}


@pytest.mark.parametrize(
    ("file", "given", "broker", "expected"),
    [
        (LISTEN | PUBLIC, {"listen": "off"}, None, {}),
        (LISTEN | PUBLIC, {"public_url": "off"}, None, LISTEN),
        (LISTEN | PUBLIC, PROXIED, None, LISTEN | PROXIED),
        (LISTEN | PROXIED, PUBLIC, None, LISTEN | PUBLIC),
        ({}, LISTEN, STANDBY["broker"], STANDBY),
        (STANDBY, {}, None, STANDBY),
        (STANDBY, LISTEN, None, LISTEN),
        ({}, {}, STANDBY["broker"], {}),
    ],
)
def test_dependent_options_follow(file, given, broker, expected, monkeypatch) -> None:
    monkeypatch.setenv("ROOST_STORE_URL", "postgresql://unused")
    values = merge_options(given, file, broker).values
    assert {key: value for key, value in values.items() if value} == expected


def test_a_cluster_overrides_the_stored_listener() -> None:
    assert merge_options({}, LISTEN | PUBLIC, None, has_cluster=True).values == PUBLIC


def test_temporary_sites_and_helm_do_not_use_the_file(state: StateDir, monkeypatch) -> None:
    popen = Mock(side_effect=OSError)
    monkeypatch.setattr(background.subprocess, "Popen", popen)
    with pytest.raises(OSError, match=r"^$"), background.running_roost(state):
        pass
    assert "--no-site-file" in popen.call_args.args[0]
    chart = Path(__file__).parents[2] / "deploy" / "helm" / "templates" / "statefulset.yaml"
    assert '{name: ROOST_NO_SITE_FILE, value: "1"}' in chart.read_text()


def test_several_alert_urls_reach_each_service_that_alerts(site: Site) -> None:
    urls = ["http://127.0.0.1/a,b", "slack://T0/B0/token"]
    site.up("--alert-url", urls[0], "--alert-url", urls[1])
    site.up()
    for name in ("manager", "coordinator", "model-server"):
        env = site.programs[name].env
        assert (decode_urls(env["ROOST_ALERT_URL"]), bool(env["ROOST_ALERT_SITE"])) == (urls, True)
    site.up("--alert-url", "")
    assert "ROOST_ALERT_URL" in site.programs["model-server"].withheld


def test_a_chat_url_without_apprise_warns_and_starts(site: Site, monkeypatch) -> None:
    monkeypatch.setattr(apprise_sender, "is_installed", lambda: False)
    result = site.up("--alert-url", SLACK_URL)
    assert all(text in result.err for text in ("cannot reach slack", "pip install apprise"))
    assert SECRET not in result.out + result.err


@needs_mosquitto
@pytest.mark.parametrize("is_edited", [False, True])
def test_listen_off_suspends_phones_and_warns(site: Site, is_edited: bool) -> None:
    """UPKEEP-023. The bridge must not fall back to plain HTTP unless that is requested."""
    site.up("--listen", site.listen, "--phones")
    site.state.service("ios-bridge").mkdir(exist_ok=True)
    with closing(sqlite3.connect(site.state.service("ios-bridge") / "state.sqlite")) as database:
        database.executescript(f"CREATE TABLE entities AS SELECT '{PHONE}' AS kind")
    if is_edited:
        site.state.site_file.write_text('listen = "off"\nphones = true\n')
    out = site.up(*() if is_edited else ("--listen", "off")).out
    assert "ios-bridge" not in site.programs
    assert "1 paired phone cannot connect" in out
    assert out.endswith(f"`roost up --listen {site.listen} --phones`\n")

    site.up("--phones")
    site.up()
    assert "ios-bridge" in site.programs
    site.up("--listen", site.listen)
    site.up("--listen", "off")
    assert "ios-bridge" not in site.programs


@needs_mosquitto
@pytest.mark.parametrize("used_http", [False, True])
def test_an_upgrade_keeps_serving_phones_over_http(site: Site, used_http: bool) -> None:
    """UPKEEP-023. Release 0.5.0 did not record how it served phones."""
    site.up("--listen", site.listen, "--phones")
    if used_http:
        site.up("--listen", "off", "--phones")
    record = json.loads(site.state.instance_file.read_text())
    record.pop("phones_use_https", None)
    site.state.instance_file.write_text(json.dumps(record))
    site.state.site_file.write_text('listen = "off"\nphones = true\n')
    for _ in range(2):
        site.up()
        assert ("ios-bridge" in site.programs) == used_http


@needs_mosquitto
def test_a_lost_record_does_not_open_plain_http_for_phones(site: Site) -> None:
    """UPKEEP-023."""
    site.up("--listen", site.listen, "--phones")
    site.up("--listen", "off")
    site.state.instance_file.unlink()
    site.up()
    assert "ios-bridge" not in site.programs


def test_the_dashboard_port_is_stored(site: Site, monkeypatch) -> None:
    opened = Mock(return_value=None)
    monkeypatch.setattr(local_roost, "open_dashboard_port", opened)
    site.up("--dashboard-port", 9080)
    assert "ROOST_DASHBOARD_PORT is set" in site.up().err
    monkeypatch.delenv("ROOST_DASHBOARD_PORT")
    for options in ((), ("--dashboard-port", "off"), (), ("--dashboard-port", "auto"), ()):
        site.up(*options)
    ports = [call.args[0] for call in opened.call_args_list]
    assert ports == ["9080", None, "9080", "off", "off", "auto", "auto"]
