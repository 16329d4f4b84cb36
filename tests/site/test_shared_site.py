"""Two servers and a broker share a site's settings and assets through PostgreSQL."""

import os
import random
import re
import shutil
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from http.client import HTTPSConnection
from pathlib import Path

import pytest
from roost.chassis.storage.postgres import parse_store_url
from roost.client.errors import RoostError, UsageError
from roost.dashboard.adapters.credentials import AccessTokens, Credentials
from roost.dashboard.adapters.logins import LoginRegistry
from roost.doctor.standby import check_machines
from roost.ios_bridge.invitation import local_invite_marker
from roost.site import device_admin
from roost.site.accounts.users import Role, new_password
from roost.site.broker_folder import BrokerFolder
from roost.site.enrollment import JOIN_PATH, JoinRequest, redeem_invitation_token
from roost.site.invitations import EnrollmentError
from roost.site.phone_invitations import record_invited_phone
from roost.site.shared import status
from roost.site.shared.assets import sync_assets
from roost.site.shared.database import SETTINGS, SiteDatabase
from roost.site.shared.membership import DatabaseUnavailableError, Membership
from roost.site.standby.bindings import has_unpublished_bindings, publish_bindings
from roost.site.standby.follower import SettingsFollower
from roost.site.standby.joining import SiteAddress
from roost.site.tls.certificate_renewal import ca_fingerprints

from tests.support.cli import Roost
from tests.support.full_disk import file_size_limit
from tests.support.ports import free_port
from tests.support.postgresql import PASSWORD, Server, postgresql
from tests.support.secured_broker import Serve
from tests.support.shared_site import BUILTIN, Host, broker, server
from tests.support.stores import Location
from tests.support.success_messages import breaks

__all__ = ["postgresql"]
pytestmark = pytest.mark.system

PASSPHRASE = "correct horse battery staple"
BINDING = """
[[launch]]
topic = "greetings/start"
key = "greeting-{id}"

[launch.task]
image = "{image}"
outputs = [{ file = "text", topic = "greetings/{id}/text" }]
"""


@pytest.fixture
def url(postgresql: Server, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr(status, "_APPLY_TIMEOUT_S", 0.0)  # No machine follows on its own here.
    monkeypatch.setattr("roost.site.shared.database.ONLINE_WITHIN_S", 3600.0)
    return postgresql.new_store_url()


@pytest.fixture
def first(tmp_path: Path, url: str) -> Host:
    return server(tmp_path / "first", url)


@pytest.fixture
def second(tmp_path: Path, url: str, first: Host) -> Host:
    return server(tmp_path / "second", url)


def execute(url: str, sql: str) -> None:
    Location(Path(), url, "site").execute(sql)


def invite(host: Host, name: str) -> str:
    hour = timedelta(hours=1)
    return device_admin.invite(host.folder, name, {}, datetime.now(UTC), hour)[0].token


def redeem(host: Host, token: str) -> bool:
    request = JoinRequest(token=token, password=new_password())
    try:
        redeem_invitation_token(host.folder, request, datetime.now(UTC))
    except EnrollmentError:
        return False
    return True


def disconnect(host: Host) -> str:
    """Point a machine at a port on which no database listens, and return that URL."""
    dead = f"postgresql://roost:{PASSWORD}@127.0.0.1:{free_port()}/roost"
    replace(host.member, store_url=dead).write(host.state.broker)
    return dead


def test_the_second_server_gets_the_ca_and_the_credentials(first: Host, second: Host) -> None:
    """BROKER-100."""
    assert second.folder.paths.ca_key.read_bytes() == first.folder.paths.ca_key.read_bytes()
    ours, theirs = (host.folder.read_environment("services", "manager") for host in (first, second))
    assert theirs == {**ours, "ROOST_CA_FILE": str(second.folder.paths.ca_file)}
    first.sync()
    assert first.folder.site().workloads.startswith(str(first.state.root))
    assert first.folder.modified_auth_files() == []


def test_an_existing_site_keeps_its_devices(roost: Roost, tmp_path: Path, url: str) -> None:
    """BROKER-100."""
    at = ("--state", tmp_path / "first")
    assert roost("broker", "setup", "--listen", "0.0.0.0", "--host", "old.test", *at).code == 0
    assert roost("user", "add", "attic", "--role", "device", *at).code == 0
    authority = (tmp_path / "first/broker/ca.pem").read_bytes()
    server(tmp_path / "first", url)
    folder = server(tmp_path / "second", url).folder
    assert folder.users().names_with_role(Role.DEVICE) == ["attic"]
    assert folder.paths.ca_file.read_bytes() == authority
    assert folder.site().hosts == ("127.0.0.1", "old.test")


def test_another_sites_folder_is_refused_and_kept(
    tmp_path: Path, postgresql: Server, url: str, first: Host
) -> None:
    """BROKER-100."""
    other = server(tmp_path / "other", postgresql.new_store_url())
    key = other.folder.paths.ca_key.read_bytes()
    with pytest.raises(UsageError, match="different certificate authority"):
        server(other.state.root, url)
    assert other.folder.paths.ca_key.read_bytes() == key


def test_the_address_changes_only_if_no_other_server_runs(
    tmp_path: Path, url: str, first: Host
) -> None:
    """BROKER-100."""
    moved = SiteAddress(("new.test",), 18883)
    with pytest.raises(UsageError, match=r"with --broker mqtts://127\.0\.0\.1:18883"):
        server(tmp_path / "second", url, moved)
    assert server(first.state.root, url, moved).folder.site().url == "mqtts://new.test:18883"


def test_an_invitation_enrolls_one_device_across_servers(first: Host, second: Host) -> None:
    """BROKER-101."""
    with ThreadPoolExecutor(2) as pool:
        for number in range(5):
            token = invite(first, f"device-{number}")
            assert sorted(pool.map(redeem, (first, second), (token, token))) == [False, True]
    assert len(first.folder.current_users().names_with_role(Role.DEVICE)) == 5


def test_either_bridge_can_certify_an_invited_phone(first: Host, second: Host) -> None:
    """BROKER-101. Regression: after a takeover, phones lost their keys' certificates."""
    record_invited_phone(first.state.broker, "a" * 64, "iphone-1")
    for host in (first, second):
        host.sync()
        assert local_invite_marker(host.folder.paths.registrar, "a" * 64).read_text() == "iphone-1"


def test_an_uncommitted_change_is_undone(first: Host, second: Host) -> None:
    """BROKER-101."""

    def interrupt() -> None:
        with first.folder.locked():
            first.folder.add_user("ada", Role.VIEWER, new_password())
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        interrupt()
    assert "ada" not in second.folder.current_users().by_name
    first.sync()
    assert "ada" not in first.folder.users().by_name


def test_a_rotated_ca_reaches_all_machines(
    roost: Roost, tmp_path: Path, url: str, first: Host, second: Host
) -> None:
    """BROKER-101."""
    copy = broker(tmp_path / "broker", url)
    assert roost("broker", "renew", "--authority", "--state", first.state.root).code == 0
    assert not second.folder.refresh(datetime.now(UTC))
    copy.sync()
    assert len(ca_fingerprints(second.folder.paths)) == 2
    assert len({host.folder.paths.certificate.read_bytes() for host in (first, second, copy)}) == 1


def test_only_one_server_renews_a_due_certificate(first: Host, second: Host) -> None:
    """BROKER-101."""
    later = datetime.now(UTC) + timedelta(days=800)
    assert [host.folder.refresh(later) for host in (first, second)] == [True, False]


def test_without_the_database_changes_fail_and_a_broker_starts(
    tmp_path: Path, url: str, first: Host
) -> None:
    """BROKER-102."""
    copy = broker(tmp_path / "broker", url)
    dead = disconnect(first)
    with pytest.raises(DatabaseUnavailableError, match="PostgreSQL at") as raised:
        invite(first, "attic")
    assert PASSWORD not in str(raised.value)
    assert broker(copy.state.root, dead).folder.paths.config.exists()
    with pytest.raises(DatabaseUnavailableError):
        broker(tmp_path / "new", dead)


def test_an_emptied_database_is_refilled_from_a_copy(tmp_path: Path, url: str, first: Host) -> None:
    """BROKER-102."""
    assert redeem(first, invite(first, "attic"))
    tokens = AccessTokens.load_or_create(first.state.service("dashboard"))
    execute(url, f"DROP SCHEMA {parse_store_url(url).schema('site')} CASCADE")
    with pytest.raises(RoostError, match="no longer holds"):
        first.sync()
    server(first.state.root, url)
    second = server(tmp_path / "second", url)
    assert "attic" in second.folder.users().by_name
    assert AccessTokens.load_or_create(second.state.service("dashboard")) == tokens


def test_a_new_site_in_the_database_deletes_no_assets(
    tmp_path: Path, url: str, first: Host
) -> None:
    """BROKER-102. The first server's assets thread is still running."""
    first.state.images.mkdir()
    (image := first.state.images / "app-1.wasm").write_bytes(b"app")
    first.sync()
    execute(url, f"DROP SCHEMA {parse_store_url(url).schema('site')} CASCADE")
    server(tmp_path / "second", url)
    with closing(SiteDatabase(first.member)) as database, pytest.raises(RoostError, match="holds"):
        sync_assets(first.state, database)
    assert image.exists()


def test_a_refilled_database_gets_the_sites_bindings(tmp_path: Path, url: str) -> None:
    """BROKER-102, BROKER-106. The server's own folder has changed, but was not published."""
    (own := tmp_path / "workloads-first").mkdir()
    (own / "greetings.toml").write_text(BINDING)
    server(tmp_path / "first", url)
    (own / "greetings.toml").unlink()
    execute(url, f"DROP SCHEMA {parse_store_url(url).schema('site')} CASCADE")
    assert "greetings/" in server(tmp_path / "first", url).folder.paths.acl.read_text()


def test_local_changes_made_outside_the_shared_site_are_archived(
    url: str, first: Host, second: Host
) -> None:
    """BROKER-100. The folder was restored from a backup, or has run without the database."""
    assert not list(second.state.broker.glob("replaced-*"))
    (first.state.broker / "shared.json").unlink()
    first.folder.add_user("attic", Role.DEVICE, new_password())
    assert "attic" not in server(first.state.root, url).folder.users().by_name
    [saved] = first.state.broker.glob("replaced-*/users.json")
    assert "attic" in saved.read_text()
    assert (saved.stat().st_mode & 0o777, saved.parent.stat().st_mode & 0o777) == (0o600, 0o700)


def test_a_broker_refuses_a_servers_folder_without_a_ca_key(url: str, first: Host) -> None:
    """A site with an external certificate has no CA key (BROKER-103)."""
    (first.state.broker / "shared.json").unlink()
    first.folder.paths.ca_key.unlink()
    with pytest.raises(UsageError, match="is a server's state folder"):
        broker(first.state.root, url)


def test_enrollment_resumes_after_a_database_outage(
    tmp_path: Path, postgresql: Server, url: str, serve: Serve
) -> None:
    """BROKER-102."""
    port = free_port(2)
    host = server(tmp_path / "first", url, SiteAddress(("127.0.0.1",), port))
    request = JoinRequest(token=invite(host, "attic"), password=new_password())
    serve(host.folder)
    context = ssl.create_default_context(cafile=host.folder.paths.ca_file)

    def post() -> int:
        with closing(HTTPSConnection("127.0.0.1", port + 2, context=context)) as connection:
            connection.request("POST", JOIN_PATH, request.model_dump_json())
            return connection.getresponse().status

    postgresql.stop()
    try:
        assert post() == 503
    finally:
        postgresql.start()
    assert post() == 200


def test_a_broker_needs_no_access_to_secrets(tmp_path: Path, url: str, first: Host) -> None:
    """BROKER-103: the guide's grants are enough, and they exclude the CA key."""
    invite(first, "attic")
    schema = parse_store_url(url).schema("site")
    guide = (Path(BUILTIN).parent / "docs/guides/operations/high-availability.md").read_text()
    grants = guide.partition("```sql")[2].partition("```")[0].replace("PASSWORD'", f"{PASSWORD}'")
    execute(url, grants.replace("roost_site", schema).replace("roost_broker", f"{schema}_broker"))
    copy = broker(tmp_path / "broker", url.replace("//postgres:", f"//{schema}_broker:"))
    copy.sync()
    assert {file.name for file in copy.state.broker.rglob("*") if file.is_file()} == {
        *("site.json", "users.json", "acl", "ca.pem", "server.pem", "server-key.pem"),
        *("everyone.passwd", "devices.passwd", "people.passwd"),
        *("mosquitto.conf", "shared.json", "lock"),
    }
    database = SiteDatabase(replace(copy.member, role="server"))
    with closing(database), pytest.raises(UsageError, match="permission denied"):
        database.stamps(SETTINGS)
    with pytest.raises(UsageError, match="run this command on a server"):
        invite(copy, "cellar")
    with pytest.raises(UsageError, match="is a server's state folder"):
        broker(first.state.root, url)


def test_revocation_is_pending_until_all_brokers_have_synced(
    tmp_path: Path, url: str, first: Host, second: Host
) -> None:
    """BROKER-104. The revoking server has not seen the enrollment yet."""
    assert redeem(second, invite(first, "attic"))
    copy = broker(tmp_path / "broker", url)
    copy.sync()
    assert device_admin.revoke(first.folder, "attic") is device_admin.RevocationOutcome.PENDING
    copy.sync()
    assert status.have_brokers_applied(first.member)
    assert "attic" not in copy.folder.paths.passwords("devices").read_text()


def test_both_dashboards_accept_the_same_tokens_and_users(first: Host, second: Host) -> None:
    """A logout also reaches both (BROKER-105, API-028)."""
    password = new_password()
    first.folder.add_user("ada", Role.ANALYST, password)
    second.sync()
    ours, theirs = (
        Credentials(AccessTokens.load_or_create(h.state.service("dashboard")), h.folder.paths.users)
        for h in (first, second)
    )
    our_logins, their_logins = (
        LoginRegistry(h.state.service("dashboard") / "logins", lambda: 1000.0)
        for h in (first, second)
    )
    shared = (first.state.service("dashboard") / "operator-token").read_text().strip()
    for token in (password, shared):
        caller = ours.by_token(token)
        assert caller is not None
        login = our_logins.start(caller)
        assert their_logins.find(login.cookie, theirs.callers()) == login
        our_logins.end(login)
        first.sync()
        second.sync()
        assert their_logins.find(login.cookie, theirs.callers()) is None


@pytest.mark.parametrize("size", [0, 1 << 20, (1 << 20) + 1])
def test_synced_image_keeps_its_content_and_mtime(first: Host, second: Host, size: int) -> None:
    """BROKER-105."""
    first.state.images.mkdir()
    file, content = first.state.images / "app-1.wasm", random.Random(size).randbytes(size)
    file.write_bytes(content)
    os.utime(file, (1e9, 1e9))
    first.sync()
    second.sync()
    copy = second.state.images / file.name
    assert (copy.read_bytes(), copy.stat().st_mtime) == (content, 1e9)


def test_assets_are_merged(first: Host, second: Host) -> None:
    """BROKER-105."""

    def synced() -> dict[str, str]:
        for host in (first, second, first):
            host.sync()
        ours, theirs = (
            {file.name[0]: file.read_text() for file in host.state.releases.iterdir()}
            for host in (first, second)
        )
        assert ours == theirs
        return ours

    for host, name, text in ((first, "a", "1"), (first, "b", "1"), (second, "b", "22")):
        host.state.releases.mkdir(exist_ok=True)
        (host.state.releases / (name * 64)).write_text(text)
    assert synced() == {"a": "1", "b": "1"}
    (second.state.releases / ("a" * 64)).unlink()
    (second.state.releases / ("b" * 64)).write_text("333")
    assert synced() == {"b": "333"}
    shutil.rmtree(first.state.releases)
    (first.state.broker / "synced.json").unlink()
    assert synced() == {"b": "333"}


def test_bindings_are_published_only_on_request(tmp_path: Path, url: str, first: Host) -> None:
    """BROKER-106."""
    own = tmp_path / "workloads-second"
    own.mkdir()
    (own / "greetings.toml").write_text(BINDING)
    second = server(tmp_path / "second", url)
    assert has_unpublished_bindings(second.folder, second.member)
    publish_bindings(second.folder, second.member)
    (own / "greetings.toml").write_text("[[launch]]")
    with pytest.raises(UsageError, match="are invalid"):
        publish_bindings(second.folder, second.member)
    publish_bindings(first.folder, first.member)  # It has no folder, which deletes nothing.
    first.sync()
    assert (Path(first.folder.site().workloads) / "greetings.toml").read_text() == BINDING
    assert "greetings/" in first.folder.paths.acl.read_text()


def test_doctor_reports_another_servers_full_disk_until_it_has_space(
    first: Host, second: Host
) -> None:
    member = Membership.read(first.state.broker)

    def poll_and_check() -> str:
        SettingsFollower(BrokerFolder(first.state.broker), member).poll(database)
        return next(f.found for f in check_machines(second.state) if f.what.endswith("/first"))

    with closing(SiteDatabase(member)) as database:
        with file_size_limit(32_768):
            finding = poll_and_check()
        assert finding.startswith("cannot write to its state folder")
        assert poll_and_check().startswith("standby")


@breaks("MACHINE")
def test_the_doctor_reports_each_machine(
    tmp_path: Path, url: str, first: Host, second: Host
) -> None:
    """BROKER-107."""

    def findings() -> dict[str, str]:
        found = check_machines(second.state)
        return {f.what.rpartition("/")[2]: f"{f.level}: {f.found}" for f in found}

    second.sync()
    assert findings()["brokers"].startswith("problem: none is running")
    copy = broker(tmp_path / "mosquitto", url)
    for host in (first, copy):
        host.sync()
    with Location(first.state.service("manager"), url, "manager").backend():
        assert {name: text.partition(",")[0] for name, text in findings().items()} == {
            "first": "ok: active for manager",
            "second": "ok: standby",
            "mosquitto": "ok: running",
        }
    invite(second, "attic")
    assert findings()["mosquitto"].startswith("problem: has not applied")
    execute(url, "UPDATE machines SET seen = now() - interval '2 h' WHERE place LIKE '%/first'")
    assert findings()["first"].startswith("warning: has not reported since")
    assert findings()["standby"].startswith("warning: none is running")
    disconnect(second)
    assert findings()["database"].startswith("problem: is unavailable")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--proplets", "1"], "use --proplets 0"),
        (["--upstream", "mqtt://127.0.0.1:1"], "cannot join an upstream"),
        (["--listen", "127.0.0.1:9"], "have different ports"),
        ([], "set ROOST_BLOB_URL"),
    ],
)
def test_options_unsupported_on_a_standby_are_rejected(
    roost: Roost,
    tmp_path: Path,
    url: str,
    monkeypatch: pytest.MonkeyPatch,
    options: list[str],
    message: str,
) -> None:
    """BROKER-108."""
    port = free_port(2)
    server(tmp_path / "first", url, SiteAddress(("127.0.0.1",), port))
    monkeypatch.setenv("ROOST_STORE_URL", url)
    result = roost("up", "--listen", "127.0.0.1", "--broker", f"mqtts://127.0.0.1:{port}", *options)
    assert (result.code, message in result.err) == (2, True), result.err


def test_teams_and_a_second_local_broker_are_refused(
    roost: Roost, url: str, first: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BROKER-108."""
    assert "cannot have teams" in roost("team", "add", "red", "--state", first.state.root).err
    monkeypatch.setenv("ROOST_STORE_URL", url)
    with Location(first.state.service("manager"), url, "manager").backend():
        assert f"is running on {first.member.place}" in roost("up", "--port", free_port()).err


def test_doctor_reports_a_server_with_only_a_few_blocks_left(first, second, monkeypatch):
    """Services that yield to a standby delete some files, so a small probe succeeds again."""
    usage = shutil.disk_usage(first.state.root)._replace(free=262_144)
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: usage)
    with closing(SiteDatabase(first.member)) as database:
        SettingsFollower(first.folder, first.member).poll(database)
        finding = next(f for f in check_machines(second.state) if f.what.endswith("/first"))
    assert "Free up disk space" in finding.found


def readable_keys(host: Host) -> list[str]:
    with closing(SiteDatabase(host.member)) as database:
        paths = database.stamps(SETTINGS)
        return [path for path in paths if b"PRIVATE KEY" in b"".join(database.read(SETTINGS, path))]


@pytest.mark.parametrize("is_existing", [False, True])
def test_passphrase_encrypts_the_ca_key_for_all_servers(tmp_path, url, is_existing):
    if is_existing:
        assert "authority/ca-key.pem" in readable_keys(server(tmp_path / "a", url))
    one, other = (server(tmp_path / name, url, passphrase=PASSPHRASE) for name in "ab")
    assert redeem(other, invite(one, "attic"))
    assert readable_keys(one) == ["server-key.pem"]
    assert other.folder.paths.ca_key.read_bytes() == one.folder.paths.ca_key.read_bytes()
    assert broker(tmp_path / "broker", url).folder.exists


@pytest.mark.parametrize(("given", "problem"), [(None, "not set"), (PASSPHRASE + "!", "wrong")])
def test_server_without_the_passphrase_is_refused(tmp_path, url, given, problem):
    server(tmp_path / "a", url, passphrase=PASSPHRASE)
    with pytest.raises(UsageError, match=f"ROOST_CA_PASSPHRASE is {problem}"):
        server(tmp_path / "b", url, passphrase=given)


def test_running_server_without_the_passphrase_cannot_store_a_plain_key(tmp_path, url, first):
    server(tmp_path / "b", url, passphrase=PASSPHRASE)
    with pytest.raises(UsageError, match="is not set"), first.folder.locked():
        first.folder.paths.ca_key.write_text("a new PRIVATE KEY")
    assert readable_keys(first) == ["server-key.pem"]


@pytest.mark.parametrize(("given", "is_readable"), [(None, False), ("", True)])
def test_republished_site_keeps_its_passphrase_unless_cleared(tmp_path, url, given, is_readable):
    server(tmp_path / "a", url, passphrase=PASSPHRASE)
    execute(url, f"DROP SCHEMA {parse_store_url(url).schema('site')} CASCADE")
    host = server(tmp_path / "a", url, passphrase=given)
    assert ("authority/ca-key.pem" in readable_keys(host)) is is_readable


@pytest.mark.parametrize("new", ["another long passphrase", ""], ids=["changed", "removed"])
def test_the_manuals_steps_change_the_passphrase_and_keep_the_ca_and_devices(tmp_path, url, new):
    one, other = (server(tmp_path / name, url, passphrase=PASSPHRASE) for name in "ab")
    broker(tmp_path / "broker", url)
    assert redeem(other, invite(one, "attic"))
    one.sync()
    key = one.folder.paths.ca_key.read_bytes()
    manual = Path(__file__).parents[2] / "docs/guides/operations/high-availability.md"
    (statement,) = re.findall(r"2\. Run `(DROP [^`]+)`", manual.read_text(encoding="utf-8"))
    execute(url, statement.replace("roost_site", parse_store_url(url).schema("site")))

    for name in "abc":
        host = server(tmp_path / name, url, passphrase=new)
        assert host.folder.paths.ca_key.read_bytes() == key
    restarted = server(tmp_path / "b", url)
    assert redeem(restarted, invite(host, "cellar"))
    passwords = broker(tmp_path / "broker", url).folder.paths.passwords("devices").read_text()
    assert {"attic", "cellar"} <= {line.split(":")[0] for line in passwords.split()}
    assert ("authority/ca-key.pem" in readable_keys(restarted)) is (not new)
    if new:
        with pytest.raises(UsageError, match="ROOST_CA_PASSPHRASE is wrong"):
            server(tmp_path / "d", url, passphrase=PASSPHRASE)


def test_short_passphrase_is_refused(tmp_path, url):
    with pytest.raises(UsageError, match="at least 16 characters, got 6"):
        server(tmp_path / "a", url, passphrase="secret")
