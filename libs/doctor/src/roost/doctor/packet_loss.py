"""Packet loss between a device and its broker: probed on the device, reported to the server."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from roost.chassis.mqtt.packet_loss import count_segments
from roost.chassis.network.connector import open_connection
from roost.doctor.finding import WARNING, Finding, fault_finding
from roost.protocol.task.presence import Telemetry

_PROBES: Final = 20
_LOSS_THRESHOLD: Final = 0.15


def probe_packet_loss(device: str, address: tuple[str, int], timeout_s: float) -> Finding | None:
    """Open several connections at once, and warn if some but not all of them lose packets."""

    def retransmissions(_attempt: int) -> int | None:
        """Return None for a timeout. A refusal is an answer, so nothing was lost."""
        try:
            with open_connection(address, timeout_s) as connection:
                segments = count_segments(connection)
        except OSError as error:
            return None if isinstance(error, TimeoutError) else 0
        return segments.retransmitted if segments else 0

    with ThreadPoolExecutor(_PROBES) as pool:
        results = list(pool.map(retransmissions, range(_PROBES)))
    affected = _PROBES - results.count(0)
    if affected < _LOSS_THRESHOLD * _PROBES or results.count(None) == _PROBES:
        return None
    evidence = f"{affected} of {_PROBES} connections to its broker needed a retry or timed out"
    return _warning(device, evidence, address[0])


def check_reported_loss(device: str, telemetry: Telemetry | None) -> Iterator[Finding]:
    """Warn if a device's telemetry shows significant packet loss."""
    if telemetry is not None and (loss := telemetry.packet_loss or 0.0) >= _LOSS_THRESHOLD:
        yield _warning(device, f"it recently retransmitted {loss:.0%} of them", "SERVER")


def _warning(device: str, evidence: str, host: str) -> Finding:
    remedy = (
        f"This delays its tasks. Check its Wi-Fi signal or cable; `ping -c 50 {host}` on the "
        "device measures the loss"
    )
    return fault_finding(device, "loses packets", remedy, why=evidence, level=WARNING)
