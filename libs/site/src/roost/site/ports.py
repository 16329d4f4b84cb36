"""Local TCP ports: finding a free port, the process that listens on a port, and its peers.

Linux lists listeners in /proc/net/tcp and tcp6 (see proc(5)) with the local address in hex, the
state (0A is LISTEN), the owner's uid and the socket's inode. The listening process is the one that
has that inode open.
"""

import socket
import sys
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

_ESTABLISHED = "01"
_LISTEN = "0A"
_LOOPBACK = "127.0.0.1"


@dataclass(frozen=True)
class PortOwner:
    """The process that listens on a port.

    Attributes:
        pid: The process id, or None if this user is not permitted to see it.
        command: The command line, or an empty string if unknown.
        user: The owner's login name.
    """

    pid: int | None
    command: str
    user: str

    def __str__(self) -> str:
        if self.pid is None:
            return f"a process of user {self.user}"
        return f"pid {self.pid} of user {self.user}: {self.command}"


def free_port() -> int:
    """Return a loopback port that is currently free."""
    with socket.socket() as probe:
        probe.bind((_LOOPBACK, 0))
        return int(probe.getsockname()[1])


def find_port_owner(port: int, proc: Path = Path("/proc")) -> PortOwner | None:
    """Return the process listening on a TCP port at any local address; None if none is found."""
    if sys.platform != "linux":
        return _find_with_psutil(port)
    for table in ("tcp", "tcp6"):
        for inode, uid in _listeners(proc / "net" / table, port):
            pid = _pid_of(inode, proc)
            command = _command_of(pid, proc) if pid is not None else ""
            return PortOwner(pid, command, _user_name(uid))
    return None


def _find_with_psutil(port: int) -> PortOwner | None:
    """Find the process listening on a port with psutil, for systems without /proc.

    macOS only reveals the current user's processes.
    """
    import psutil  # noqa: PLC0415 - not installed on Linux

    for process in psutil.process_iter():
        with suppress(psutil.Error):
            listeners = (
                e for e in process.net_connections("tcp") if e.status == psutil.CONN_LISTEN
            )
            if any(conn.laddr.port == port for conn in listeners):
                return PortOwner(process.pid, " ".join(process.cmdline()), process.username())
    return None


def connected_peers(address: str, ports: Collection[int]) -> set[str]:
    """Return an opaque name for each established connection to some ports of a local address.

    A wildcard address selects the connections to every local address.
    """
    wanted = ip_address(address)
    if sys.platform != "linux":
        connections = _connections_with_psutil(ports)
    else:
        connections = [
            (_decode_address(fields[1]), fields[2])
            for table in ("tcp", "tcp6")
            for fields in _sockets(Path("/proc/net", table), _ESTABLISHED, ports)
        ]
    return {
        f"{local} {peer}" for local, peer in connections if wanted.is_unspecified or local == wanted
    }


def _connections_with_psutil(ports: Collection[int]) -> list[tuple[IPv4Address | IPv6Address, str]]:
    import psutil  # noqa: PLC0415 - not installed on Linux

    connections = []
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            connections += [
                (ip_address(conn.laddr.ip), str(conn.raddr))
                for conn in process.net_connections("tcp")
                if conn.status == psutil.CONN_ESTABLISHED and conn.laddr.port in ports
            ]
    return connections


def _decode_address(text: str) -> IPv4Address | IPv6Address:
    """Decode `ADDRESS:PORT` from /proc, where each 32-bit word has the machine's byte order."""
    digits = text.partition(":")[0]
    words = (int(digits[start : start + 8], 16) for start in range(0, len(digits), 8))
    return ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))


def _sockets(table: Path, state: str, ports: Collection[int]) -> list[list[str]]:
    """Return the fields of each socket that has a state and one of the local ports."""
    try:
        rows = [line.split() for line in table.read_text().splitlines()[1:]]
    except OSError:
        return []
    return [row for row in rows if row[3] == state and int(row[1].rpartition(":")[2], 16) in ports]


def _listeners(table: Path, port: int) -> list[tuple[str, int]]:
    """Return the (socket inode, uid) of each listener on `port`."""
    return [(fields[9], int(fields[7])) for fields in _sockets(table, _LISTEN, (port,))]


def _pid_of(inode: str, proc: Path) -> int | None:
    link_target = f"socket:[{inode}]"
    for process in proc.iterdir():
        if not process.name.isdigit():
            continue
        try:
            for fd in (process / "fd").iterdir():
                with suppress(OSError):  # This descriptor has been closed since it was listed.
                    if str(fd.readlink()) == link_target:
                        return int(process.name)
        except OSError:  # another user's process, or one that has just ended
            continue
    return None


def _command_of(pid: int, proc: Path) -> str:
    try:
        raw = (proc / str(pid) / "cmdline").read_bytes()
    except OSError:
        return ""
    return raw.replace(b"\0", b" ").decode(errors="replace").strip()


def _user_name(uid: int) -> str:
    if sys.platform == "win32":
        return str(uid)
    import pwd  # noqa: PLC0415 - Windows has none

    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
