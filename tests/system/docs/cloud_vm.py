"""A stand-in for a Debian VM: a host in a network namespace with its own users and folders."""

import os
import shlex
import shutil
import subprocess
from pathlib import Path

from tests.deploy.units import read_file
from tests.support.network_namespaces import Host
from tests.support.waiting import DEADLINE_S
from tests.system.failover.machines import Machine

UNIT = "/etc/systemd/system/roost.service"
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_COPIED_FROM_ETC = ("default/useradd", "ld.so.cache", "login.defs", "nsswitch.conf", "profile")
_STAND_INS = {
    "apt-get": "",
    "systemctl": 'echo "$*" >>/var/systemctl.log',
    "sudo": """
        [ "$1 $2" = "--login --user" ]
        user=$3; shift 3
        cd "$(getent passwd "$user" | cut -d: -f6)"
        exec setpriv --reuid "$user" --regid "$user" --init-groups --reset-env \\
            sh -lc 'exec "$@"' sh "$@"
    """,
}


def run_with_downloads(script: str, opt: Path) -> None:
    """Run a script in this machine's network, with the folder `opt` mounted at /opt."""
    script = f"mount --bind {shlex.quote(str(opt))} /opt\n{script}"
    env = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    argv = ["unshare", "--mount", "sh", "-ec", script]
    subprocess.run(argv, env=env | {"PATH": _PATH}, cwd=opt, check=True, timeout=4 * DEADLINE_S)


class CloudVm(Machine):
    """A machine with its own /etc, /opt, /usr/local and /var, on which only root exists.

    `apt-get` does nothing, `systemctl` only records its arguments, and `sudo` calls `setpriv`.
    """

    def __init__(self, host: Host, root: Path, opt: Path, hosts_line: str) -> None:
        """Create the folders. `hosts_line` is added to the machine's /etc/hosts."""
        super().__init__(host, root, {"PATH": _PATH, "PYTHONPATH": ""})
        self._disk = root / f"{host.name}-disk"
        self.folders = {"/opt": opt} | {
            path: self.path(path) for path in ("/usr/local", "/etc", "/var")
        }
        for folder in ("/etc/default", "/etc/systemd/system", "/usr/local/bin", "/var/lib"):
            self.path(folder).mkdir(parents=True)
        for name in _COPIED_FROM_ETC:
            shutil.copy(Path("/etc", name), self.path("/etc") / name)
        self.path("/etc/passwd").write_text("root:x:0:0:root:/root:/bin/sh\n")
        self.path("/etc/group").write_text("root:x:0:\n")
        self.path("/etc/hosts").write_text(f"127.0.0.1 localhost {host.name}\n{hosts_line}\n")
        for name, script in _STAND_INS.items():
            program = self.path("/usr/local/bin") / name
            program.write_text(f"#!/bin/sh -e\n{script}\n")
            program.chmod(0o755)

    def path(self, path: str) -> Path:
        """Return the location of one of the machine's files, as the test sees it."""
        return self._disk / path.lstrip("/")

    def start_unit(self) -> None:
        """Start the unit's command as systemd would, provided that `systemctl` has enabled it."""
        assert "enable --now roost" in self.path("/var/systemctl.log").read_text().splitlines()
        unit = read_file(self.path(UNIT))
        user = str(unit.one("User"))
        as_user = ["setpriv", "--reuid", user, "--regid", user, "--init-groups", "--reset-env"]
        capability = str(unit.one("AmbientCapabilities")).removeprefix("CAP_").lower()
        as_user += [f"--inh-caps=+{capability}", f"--ambient-caps=+{capability}"]
        settings = [f"{name}={value}" for name, value in unit.environment.items()]
        command = shlex.join([*as_user, "env", f"PATH={_PATH}", *settings, *unit.command])
        self.start(f"cd {unit.one('WorkingDirectory') or '/'}; exec {command}")
