"""Entry point of the embedded broker: `python -m roost.cli.broker.serve PORT FILE.toml`."""

import importlib
import logging
import os
import sys
import threading
import time

from roost.cli.broker.embedded import HOST
from roost.cli.broker.relay import Relay
from roost.client.mqtt.reachability import is_port_open

_POLL_S = 0.01


def is_connection_error(record: logging.LogRecord) -> bool:
    """Return whether a log record reports a broken connection rather than a mere port probe."""
    text = record.getMessage()
    return "error=" in text and "connect packet" not in text


def _run_relay(port: int, broker_port: int) -> None:
    """Serve `port` once the broker listens, because an open port means that it is ready."""
    try:
        while not is_port_open(HOST, broker_port):
            time.sleep(_POLL_S)
        Relay(port, broker_port).serve_forever()
    except OSError as error:
        sys.stderr.write(f"cannot listen on {HOST}:{port}: {error}\n")
        os._exit(1)  # The main thread is blocked in the broker.


def main() -> None:
    """Run the broker and its relay until the process is signalled."""
    port, config = sys.argv[1:]
    logging.basicConfig(level=logging.WARNING, format="%(levelname)s %(name)s: %(message)s")
    # The broker's tracing spans arrive as ERROR records, one per packet. Log only connection
    # errors.
    for noisy in ("rumqttd", "tracing"):
        logging.getLogger(noisy).setLevel(logging.CRITICAL)
    connections = logging.getLogger("rumqttd.server.broker")
    connections.setLevel(logging.ERROR)
    connections.addFilter(is_connection_error)
    native = importlib.import_module("iotcore.iotcore")
    broker = native.IotCoreBroker(config_path=config)
    broker.check_ports()
    broker_port = int(broker.listeners()[0].rpartition(":")[2])
    threading.Thread(target=_run_relay, args=(int(port), broker_port), daemon=True).start()
    broker.run_forever()


if __name__ == "__main__":
    main()
