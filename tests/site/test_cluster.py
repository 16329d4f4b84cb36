"""A cluster's login endpoint, revocations and settings, without a cluster."""

import http.client
import json
import shutil
import ssl
import threading
import tomllib
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import psutil
import pytest
from roost.doctor.cluster import check_nodes
from roost.manager.core.bindings.topics import WorkloadTopics
from roost.site import acl, device_admin
from roost.site.accounts.cluster_access.accounts import Account, AccountCache, cluster_secret
from roost.site.accounts.cluster_access.admission import CLAIM_S, Admission, LoginDeniedError
from roost.site.accounts.users import Role
from roost.site.acl import proplet_permissions
from roost.site.broker_folder import BrokerFolder
from roost.site.cluster.login_endpoint import LOGIN_PATH
from roost.site.state_dir import StateDir
from roost.wire.topic import matches, overlaps

from tests.support.cli import CommandResult
from tests.support.cluster_site import declare, login_endpoint
from tests.support.platforms import linux_only
from tests.support.processes import Process
from tests.support.secured_broker import NOW, Serve
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = [pytest.mark.system, linux_only]  # Other systems have one loopback address.

Roost = Callable[..., CommandResult]
PASSWORD = "test-password"
HAPROXY = shutil.which("haproxy") or shutil.which("/usr/sbin/haproxy")
DENY = {"result": "deny"}


@pytest.fixture
def site(tmp_path: Path, roost: Roost) -> BrokerFolder:
    """Return the site in the working directory, with a user named `a-ROLE` for each role."""
    folder = declare(tmp_path / ".roost")
    for role in set(Role) - {Role.SERVICE, Role.BRIDGE}:
        folder.add_user(f"a-{role}", role, PASSWORD)
    return folder


def post(
    folder: BrokerFolder, *, token: str | None = None, port: int | None = None, **fields: object
) -> tuple[int, Any]:
    """Check a device's login as a node does, and return the status and the response."""
    site, context = folder.site(), ssl.create_default_context(cafile=folder.paths.ca_file)
    token = cluster_secret(folder.paths, "login") if token is None else token
    body = {"username": "a-device", "clientid": "a-device", "password": PASSWORD, **fields}
    address = site.listen, port or site.login_port
    with closing(http.client.HTTPSConnection(*address, timeout=DEADLINE_S, context=context)) as tls:
        tls.request("POST", LOGIN_PATH, json.dumps(body), {"Authorization": f"Bearer {token}"})
        response = tls.getresponse()
        assert response.headers["Content-Type"] == "application/json"
        return response.status, json.load(response)


def test_endpoint_answers_only_nodes_and_fails_closed(site: BrokerFolder, serve: Serve) -> None:
    """BROKER-151."""
    rules = AccountCache(site.paths).current().by_user["a-device"].rules()
    with login_endpoint(site):
        assert post(site) == (200, {"result": "allow", "acl": rules})
        assert post(site, password="wrong") == post(site, username="nobody") == (200, DENY)
        for token in ("", "wröng", cluster_secret(site.paths, "api")):
            assert post(site, token=token) == (401, DENY)
        assert post(site, password=None) == (400, DENY)
        serve(site)  # The public URL forwards only to the enrollment port.
        assert post(site, port=site.site().join_port)[0] == 404
        site.remove_user("a-device")
        assert post(site) == (200, DENY)
        site.paths.accounts.write_text("{")
        assert post(site, username="a-viewer", clientid="a-viewer") == (500, DENY)


def test_permissions_equal_mosquittos_acl(site: BrokerFolder, roost: Roost) -> None:
    """BROKER-150."""
    assert roost("team", "add", "blue").code == 0
    site.teams()[0].add_user("a-device", Role.DEVICE, PASSWORD)
    accounts = AccountCache(site.paths).current().by_user
    assert roost("broker", "cluster", "--off").code == 0
    verbs = {"read": ("allow", "subscribe"), "write": ("allow", "publish"), "deny": ("deny", "all")}
    sections = [text.splitlines() for text in site.paths.acl.read_text().split("\nuser ")[1:]]
    assert len(sections) > 20
    for user, *lines in sections:
        if user.endswith((acl.BRIDGE, acl.PHONES)):
            assert user not in accounts
            continue
        words = [line.split() for line in lines if line.startswith("topic ")]
        *rules, last = (tuple(rule.values()) for rule in accounts[user].rules())
        assert last == ("deny", "all", "#")
        assert {rule for rule in rules if not rule[2].startswith("eq ")} == {
            (*verbs[verb], topic) for _, verb, topic in words
        }


def test_final_wildcards_expose_only_the_documented_topic(site: BrokerFolder) -> None:
    """RMQTT lets the rule `a/+/+` grant the subscription `a/b/#`, which no exact rule can deny."""
    accounts = AccountCache(site.paths).current().by_user
    written = {topic for account in accounts.values() for topic in account.permissions.write}
    exposed = set()
    for user in ("a-device", "a-viewer", "a-analyst"):
        read = accounts[user].permissions.read
        for topic in (topic for topic in read if topic.endswith("+") and topic.count("+") > 1):
            deeper = (other for other in written - {"#"} if other.count("/") != topic.count("/"))
            for other in deeper:
                is_granted = any(matches(grant, other) for grant in read)
                if not is_granted and overlaps(f"{topic[:-1]}#", other):
                    exposed.add((user, other))
    assert exposed == {("a-analyst", "fl/first/start")}


def test_client_ids_are_bound_to_users(site: BrokerFolder) -> None:
    """BROKER-152."""
    now = 0.0
    admission = Admission(AccountCache(site.paths), lambda: now)
    admission.record_sessions({"copy": "a-operator"})
    for _ in range(2):
        admission.admit("a-analyst", PASSWORD, "roost-0123abcd")
    for client_id in ("manager", "a-sensor", "copy", "roost-0123abcd", "offlines"):
        for user in ("a-device", "a-viewer"):
            with pytest.raises(LoginDeniedError):
                admission.admit(user, PASSWORD, client_id)
    with pytest.raises(LoginDeniedError, match="must use the client id a-device"):
        admission.admit("a-device", PASSWORD, "future-device")
    now = CLAIM_S
    admission.record_sessions({"copy": "a-operator"})
    admission.admit("a-device", PASSWORD, "roost-0123abcd")
    with pytest.raises(LoginDeniedError, match="belongs to another user"):
        admission.admit("a-viewer", PASSWORD, "copy")


@contextmanager
def first_node(folder: BrokerFolder, sessions: dict[str, str]) -> Iterator[None]:
    """Imitate the management API of node 1, whose `sessions` are user names by client id."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            node = {"node_id": 1, "node": "emqx@127.0.0.2"}
            rows = [{"clientid": key, "username": user, **node} for key, user in sessions.items()]
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps({"data": rows} if "/v5/" in self.path else rows).encode())

        def do_DELETE(self) -> None:
            del sessions[unquote(self.path.rpartition("/")[2])]
            self.do_GET()

    with HTTPServer(("127.0.0.2", folder.site().node_api_port), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield
        finally:
            server.shutdown()


@pytest.mark.parametrize("kind", ["rmqtt", "emqx"])
def test_revocation_waits_for_an_unreachable_node(
    site: BrokerFolder, roost: Roost, kind: str
) -> None:
    """BROKER-153."""
    assert roost("broker", "cluster", "--kind", kind, "--node", "127.0.0.2").code == 0
    assert device_admin.revoke(site, "a-device") is device_admin.RevocationOutcome.PENDING
    assert "may still be connected" in roost("user", "remove", "a-viewer").err
    site.add_user("a-device", Role.DEVICE, "another password")
    sessions = {"a-device": "a-device", "a/b": "a-viewer", "x": "unknown", "manager": "manager"}
    with first_node(site, sessions):
        assert site.close_stale_sessions() == []
        assert list(sessions) == ["manager"]
        sessions["a-device"] = "a-device"
        site.regenerate_acl()
        assert list(sessions) == ["manager", "a-device"]
        site.setup(replace(site.site(), prefix="moved/"), NOW)
        site.regenerate_acl()
        assert not sessions


def test_settings_are_private_repeatable_and_deny_by_default(
    site: BrokerFolder, roost: Roost
) -> None:
    root = site.paths.cluster_settings
    files = {file: file.read_text() for file in root.rglob("*.*")}
    assert not any(file.stat().st_mode & 0o077 for file in (*files, site.paths.cluster_key))
    assert "does not check last wills" in roost("broker", "cluster").err
    assert files == {file: file.read_text() for file in files}
    parsed = {file.stem: tomllib.loads(files[file]) for file in root.glob("node-3/**/*.toml")}
    assert parsed["rmqtt-acl"]["rules"] == [["deny", "all"]]
    assert "http_acl_req" not in parsed["rmqtt-auth-http"]
    assert parsed["rmqtt"]["listener"]["tls"]["devices"]["message_expiry_interval"] == "0s"
    assert (
        "does not check last wills" in next(check_nodes(StateDir.at(site.paths.root.parent))).found
    )
    assert "have not been run" in roost("broker", "cluster", "--kind", "emqx").err
    assert (emqx := (root / "node-1/emqx.conf").read_text()).startswith("# NOT RUN")
    assert 'retainer.max_publish_rate = "infinity"' in emqx
    assert "force_shutdown.max_mailbox_size = 1000000" in emqx
    assert site.modified_auth_files() == []
    assert len(list(check_nodes(StateDir.at(site.paths.root.parent)))) == 3


def test_device_subscribes_to_models_only_by_name() -> None:
    """A cluster does not check deliveries, so the wildcard would deliver the index (WIRE-082)."""
    rules = Account("p1", "", "", proplet_permissions(WorkloadTopics()), is_device=True).rules()

    def is_allowed(subscription: str) -> bool:
        return next(
            rule["permission"] == "allow"
            for rule in rules
            if rule["action"] != "publish"
            and (rule["topic"] == f"eq {subscription}" or matches(rule["topic"], subscription))
        )

    allowed = ("fl/models/m_v1", "fl/rounds/+/complete/redacted", "proplets/+/presence")
    denied = ("fl/models/+", "fl/models/#", "fl/models/index", "tasks/t/state", "tasks/+/state")
    assert tuple(filter(is_allowed, (*allowed, *denied))) == allowed


def test_conflicting_options_are_rejected(site: BrokerFolder, roost: Roost) -> None:
    before = site.site()
    for line, message in {
        "broker cluster --node broker-1": "--node must be one machine's IPv4 address",
        "broker cluster --node 127.0.0.2 --node 127.0.0.2": "is repeated",
        "broker cluster --listen 0.0.0.0": "--listen must be one machine's IPv4 address",
        "broker cluster --state other": "needs --host, --listen, and --node",
        "broker setup": "this site uses a cluster",
        "up --broker embedded --listen 127.0.0.1": "cannot use --broker, --listen",
    }.items():
        result = roost(*line.split())
        assert (result.code, message in result.err) == (2, True), result
    assert site.site() == before


@pytest.mark.skipif(HAPROXY is None, reason="SKIPPED LOUDLY: HAProxy is not installed")
@pytest.mark.parametrize(("address", "forwards"), [("127.0.0.1", True), ("127.0.0.9", False)])
def test_balancer_leaves_the_join_port_free_at_roosts_address(tmp_path, address, forwards):
    """Regression: HAProxy took the port, and `roost up` did not start."""
    folder = declare(tmp_path / "state")
    command = [HAPROXY, "-f", folder.paths.cluster_settings / "haproxy.cfg"]
    with Process(command, env={"ROOST_BALANCER_ADDRESS": address}) as balancer:
        try:
            process = psutil.Process(balancer.pid)

            def ports():
                return {
                    item.laddr.port for item in process.net_connections() if item.status == "LISTEN"
                }

            wait_until(lambda: folder.site().people_port in ports())
            assert (folder.site().join_port in ports()) == forwards
        finally:
            balancer.kill()
