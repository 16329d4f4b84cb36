"""A collection's sidecar whose append timer is replaced by a socket, so that a day passes quickly.

It sends a byte after each acknowledgement and each append, and appends when it receives a byte.
The arguments are the socket's descriptor and those of the sidecar. It also runs with Roost 0.5.0.
"""

import socket
import sys
from pathlib import Path
from unittest.mock import patch

from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.site.collection import sidecar


def main(control: socket.socket, declaration: Path, broker_file: Path) -> None:
    """Run the sidecar until `control` is closed."""
    acknowledge = Session.ack

    def acknowledge_and_report(session: Session, token: AckToken) -> None:
        acknowledge(session, token)
        control.sendall(b".")

    def await_next_append(*_: object) -> bool:
        control.sendall(b".")
        return bool(control.recv(1))

    with (
        patch.object(Session, "ack", acknowledge_and_report),
        patch.object(sidecar.CollectionSidecar, "_await_next_append", await_next_append),
    ):
        sidecar.main(declaration, broker_file)


if __name__ == "__main__":
    main(socket.socket(fileno=int(sys.argv[1])), *map(Path, sys.argv[2:]))
