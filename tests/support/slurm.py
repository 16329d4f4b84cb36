"""A Slurm cluster of one node, in a network namespace from which no broker is reachable."""

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

PROGRAMS = ("munged", "slurmctld", "slurmd", "srun", "squeue", "nsenter", "ip")
# The resolver returns no IPv4 address on a host that has only loopback.
_NETWORK = (
    "ip link set lo up && ip link add name v0 type veth peer name v1"
    " && ip address add 192.0.2.1/32 dev v0 && echo ready && exec cat"
)
_CONFIG = """\
ClusterName=test
SlurmctldHost={host}(127.0.0.1)
SlurmUser=root
AuthInfo=socket={root}/munge.socket
StateSaveLocation={root}/state
SlurmdSpoolDir={root}/spool
SlurmctldPidFile={root}/slurmctld.pid
SlurmdPidFile={root}/slurmd.pid
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
MailProg=/bin/true
SelectType=select/cons_tres
SlurmdParameters=config_overrides
ReturnToService=2
GresTypes=gpu
NodeName={host} NodeAddr=127.0.0.1 CPUs=2 Gres=gpu:1
PartitionName=gpu Nodes=ALL Default=YES State=UP
"""


@dataclass(frozen=True)
class Slurm:
    """A running cluster, whose commands are in the folder `bin`."""

    bin: Path

    def run(self, command: str, *args: str) -> str:
        """Run one of Slurm's commands, and return its output."""
        return subprocess.check_output([self.bin / command, *args], text=True, timeout=DEADLINE_S)

    def jobs(self) -> list[str]:
        """Return the state of each job in `squeue`."""
        return self.run("squeue", "--noheader", "--format=%T").split()


@contextmanager
def slurm_cluster(root: Path) -> Iterator[Slurm]:
    """Run the daemons with their configuration and state in a new folder. It needs root."""
    for name in ("bin", "state", "spool"):
        (root / name).mkdir(parents=True)
    host = socket.gethostname().partition(".")[0]
    (config := root / "slurm.conf").write_text(_CONFIG.format(root=root, host=host))
    (root / "gpu0").symlink_to(os.devnull)
    (root / "gres.conf").write_text(f"Name=gpu File={root}/gpu0\n")
    (root / "munge.key").touch(0o600)
    (root / "munge.key").write_bytes(os.urandom(128))
    with ExitStack() as stack:
        holder = stack.enter_context(
            Process(
                ["unshare", "--net", "sh", "-c", _NETWORK],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            )
        )
        assert holder.stdout.readline() == b"ready\n"
        inside = ["env", f"SLURM_CONF={config}", "nsenter", f"--net=/proc/{holder.pid}/ns/net"]
        for name in ("srun", "squeue", "sinfo", "scontrol"):
            script = f'#!/bin/sh\nexec {" ".join(inside)} {shutil.which(name)} "$@"\n'
            (root / "bin" / name).write_text(script)
            (root / "bin" / name).chmod(0o755)

        def start(name: str, *args: str) -> None:
            log = stack.enter_context((root / f"{name}.log").open("wb"))
            daemon = Process([*inside, name, *args], stdout=log, stderr=log)
            stack.enter_context(daemon)
            stack.callback(daemon.terminate)

        files = (f"--{kind}-file={root}/munge.{kind}" for kind in ("key", "pid", "seed"))
        start("munged", "--foreground", "--force", f"--socket={root}/munge.socket", *files)
        wait_until((root / "munge.socket").exists)
        start("slurmctld", "-D")
        start("slurmd", "-D")
        cluster = Slurm(root / "bin")
        wait_until(lambda: cluster.run("sinfo", "--noheader", "--format=%T").strip() == "idle")
        yield cluster
