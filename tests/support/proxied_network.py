"""A site with a public URL, and devices whose only route to it is Squid. Needs root.

The devices and the server are in different subnets without a router. Only Squid is in both, and
only Squid and the server can resolve the site's name. The commands come from the guide.
"""

import json
import re
import shlex
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import quote

from roost.site.tls import certificates

from tests.support.network_namespaces import Network, virtual_network
from tests.support.programs import require_program
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S, describe, wait_until
from tests.system.failover.machines import Machine

GUIDE = Page("../guides/operations/public-url.md")
BLOCKS = {step: code.removesuffix("\n") for step, code in GUIDE.commands.items()}
SITE, INDEX = "roost.example", "index.example"
SERVER_ADDRESS, INDEX_ADDRESS = "10.0.1.10", "10.0.1.11"
PASSWORD = "hunter2:@/#$ ü"
LOGIN = f"clinic:{quote(PASSWORD, safe='')}"
PROXY_URL = f"http://{LOGIN}@proxy.example:3128"
_SQUID = """
auth_param basic program /usr/lib/squid/basic_ncsa_auth /etc/squid/passwords
acl staff proxy_auth REQUIRED
acl SSL_ports port 443
http_access deny !SSL_ports
http_access allow staff
http_access deny all
hosts_file /etc/squid/hosts
dns_nameservers 127.0.0.1
visible_hostname proxy.example
pinger_enable off
pid_filename none
netdb_filename none
max_filedescriptors 1024
cache deny all
access_log stdio:/etc/squid/access.log
cache_log /etc/squid/cache.log
"""
_INSPECTION = """
http_port 3128 ssl-bump tls-cert=/etc/squid/inspector.pem
sslcrtd_program /usr/lib/squid/security_file_certgen
sslcrtd_children 1 startup=1
tls_outgoing_options cafile=/etc/squid/public-ca.pem
acl hello at_step SslBump1
ssl_bump peek hello
ssl_bump bump all
"""


class ProxiedNetwork:
    """The machines of a test.

    Attributes:
        server: The site's machine, whose home has a certificate from `public_ca`.
        proxy: Squid's machine.
        public_ca: The certificate of a CA that stands in for a public one.
        inspection_ca: The certificate of the CA with which Squid inspects TLS.
    """

    def __init__(self, network: Network, root: Path) -> None:
        self._network, self._root = network, root
        self.machines: list[Machine] = []
        (root / "hosts").write_text("127.0.0.1 localhost\n10.0.0.2 proxy.example\n")
        self.server = self.add_machine("server", SERVER_ADDRESS)
        self.proxy = self.add_machine("proxy", "10.0.0.2")
        self.proxy.host.ip("address", "add", "10.0.1.2/24", "dev", "eth0")
        self._squid = self.proxy.folders["/etc/squid"] = root / "squid"
        self._squid.mkdir()
        self._squid.chmod(0o777)  # Squid drops root.
        names = f"127.0.0.1 localhost\n{SERVER_ADDRESS} {SITE}\n{INDEX_ADDRESS} {INDEX}\n"
        self.server.folders["/etc/hosts"] = self._squid / "hosts"
        (self._squid / "hosts").write_text(names)
        self._authority = certificates.create_ca("public", datetime.now(UTC))
        self.public_ca = self._squid / "public-ca.pem"
        self.public_ca.write_bytes(self._authority.certificate)
        self.issue_public_certificate(self.server.home)
        inspector = certificates.create_ca("inspector", datetime.now(UTC))
        (self._squid / "inspector.pem").write_bytes(inspector.certificate + inspector.key)
        self.inspection_ca = self._squid / "inspection-ca.pem"
        self.inspection_ca.write_bytes(inspector.certificate)

    def add_machine(self, name: str, address: str | None = None) -> Machine:
        """Add a machine without proxy settings, by default in the devices' subnet."""
        host = self._network.add_host(name, address or f"10.0.0.{len(self.machines) + 10}")
        self.machines.append(Machine(host, self._root, {"ROOST_MDNS": "off"}))
        return self.machines[-1]

    def issue_public_certificate(self, folder: Path) -> None:
        """Write `fullchain.pem` and `privkey.pem` for the site and the package index."""
        names = [SITE, INDEX, SERVER_ADDRESS]
        chain, key = certificates.issue_certificate(self._authority, names, datetime.now(UTC))
        (folder / "fullchain.pem").write_bytes(chain)
        (folder / "privkey.pem").write_bytes(key)

    def start_squid(self, *, inspects: bool = False, rules: str = BLOCKS["squid"]) -> None:
        """Start or restart Squid, which requires a password and allows only port 443."""
        squid = require_program("squid")
        self.proxy.kill()
        hashed = subprocess.check_output(
            [require_program("openssl"), "passwd", "-apr1", "-stdin"], input=PASSWORD.encode()
        )
        (self._squid / "passwords").write_bytes(b"clinic:" + hashed)
        port = _INSPECTION if inspects else "http_port 3128"
        (self._squid / "squid.conf").write_text(f"{port}\n{rules}\n{_SQUID}")
        self.proxy.start(f"mount -t tmpfs tmpfs /dev/shm; exec {squid} -N -d 1")
        self.until(lambda: ":3128" in self.proxy.run("ss -Hltn"))

    @contextmanager
    def cutting_connections(self, every_s: float) -> Iterator[None]:
        """Kill and restart Squid periodically, which loses the data in its buffers."""
        stopped = threading.Event()

        def cut() -> None:
            while not stopped.wait(every_s):
                self.start_squid()

        with ThreadPoolExecutor(1) as pool:
            cutting = pool.submit(cut)
            try:
                yield
            finally:
                stopped.set()
                cutting.result()

    @property
    def access_log(self) -> str:
        """The requests that Squid has finished."""
        return (self._squid / "access.log").read_text()

    def start_nginx(self, machine: Machine, server_block: str) -> None:
        """Start nginx with a public certificate."""
        folder = machine.folders["/etc/nginx"] = self._root / f"nginx-{machine.name}"
        folder.mkdir()
        self.issue_public_certificate(folder)
        main = "daemon off; master_process off; pid /etc/nginx/pid; error_log stderr; events {}"
        (folder / "nginx.conf").write_text(f"{main}\nhttp {{\naccess_log off;\n{server_block}\n}}")
        machine.start(f"exec {require_program('nginx')} -e stderr")
        self.until(lambda: ":443" in machine.run("ss -Hltn"))

    def start_site(self, options: str = "", *, behind_nginx: bool = False) -> None:
        """Run `roost up` with the public URL and without proplets."""
        require_program("mosquitto")
        if behind_nginx:
            self.start_nginx(self.server, BLOCKS["nginx"])
        command = BLOCKS["behind" if behind_nginx else "serve"]
        self.server.start(f"exec {command} --proplets 0 {options}")
        lines = ("Roost is up", "join.listening", "gateway.listening")
        self.until(lambda: all(line in self.server.log.read_text() for line in lines))
        if not behind_nginx and not options:
            self.until(lambda: GUIDE.shows("serve", self.server.log.read_text()))

    def invite(self, name: str, options: str = "") -> str:
        """Return an invitation."""
        output = self.server.run(f"roost device invite {name} --json {options}")
        return str(json.loads(output)["line"])

    def enroll(self, name: str, setup: str = "") -> Machine:
        """Add a device and enroll it in the folder `proplet`, after the shell commands `setup`."""
        device = self.add_machine(name)
        script = BLOCKS["join"].replace("USER:PASSWORD", LOGIN)
        device.run(f"{setup}\n{script.replace('INVITATION', self.invite(name))}")
        return device

    def start_proplet(self, device: Machine, **settings: str) -> None:
        """Run a proplet as systemd does: with only its settings file, and again if it exits."""
        overrides = shlex.join(f"{name}={value}" for name, value in settings.items())
        loop = f"while :; do env {overrides} python -m roost.proplet || sleep 1; done"
        connections = device.log.read_text().count("broker.connected")
        device.start(f"set -a; . proplet/proplet.env; {loop}")
        self.until(lambda: device.log.read_text().count("broker.connected") > connections)
        is_online = re.compile(rf"{device.name} +online").search
        self.until(lambda: bool(is_online(self.server.run("roost device list"))))

    def until(self, condition: Callable[[], bool], deadline_s: float = 2 * DEADLINE_S) -> None:
        """Wait for a condition. A timeout, or a command that exits, shows every machine's log."""

        def probe() -> bool:
            assert not any(machine.has_crashed for machine in self.machines)
            return condition()

        try:
            wait_until(probe, describe(condition), deadline_s=deadline_s)
        except AssertionError as error:
            logs = "\n".join(machine.tail() for machine in self.machines)
            raise AssertionError(f"{error}\n{logs}") from None

    def close(self) -> None:
        """Kill every process."""
        for machine in self.machines:
            machine.kill()


@contextmanager
def proxied_network(root: Path) -> Iterator[ProxiedNetwork]:
    """Yield the server's and the proxy's machines, with nothing running yet."""
    with virtual_network() as network, closing(ProxiedNetwork(network, root)) as proxied:
        yield proxied
