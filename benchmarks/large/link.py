"""Throughput on a link with latency, and the bytes sent again after an outage."""

import socket
import threading
import time
from functools import partial
from pathlib import Path

from benchmarks.large.cases import Options, Row, row, run_cases
from benchmarks.large.deployment import Deployment
from benchmarks.large.shaped_link import Direction, ShapedLink
from benchmarks.large.synthetic_runs import DEFAULT_MILLIONS, add_devices, check_mean, push_model
from benchmarks.large.usage import MB

METHOD = (
    "One round of a float32 model on one enrolled device, over TLS, through a proxy that allows "
    "100 Mbit/s each way and adds 50 ms to each round trip. The proxy terminates TCP, so "
    "congestion control plays no part. Throughput counts only the model's bytes, between the "
    "first and the last 1% of a transfer. An outage closes the connection halfway through "
    "each transfer. Extra bytes are all traffic beyond the model's size, including overhead."
)
MBIT_S, ROUND_TRIP_S, OUTAGE_S = 100, 0.05, 60
MIN_MBIT_S = 80
MAX_EXTRA_MB = 10
"""Two transfer windows of 4 MB, and protocol overhead."""
_MARGIN = 0.01


def measure(options: Options) -> list[Row]:
    """Run one round without outages and one with them."""
    millions = options.millions or DEFAULT_MILLIONS
    cases = {
        "throughput": partial(throughput, millions),
        "outage": partial(outage, millions, options.outage_s or OUTAGE_S),
    }
    return run_cases(cases, options)


def throughput(millions: int, folder: Path) -> list[Row]:
    """Measure the download and the upload against a plain TCP stream."""
    size = millions * 4_000_000
    baseline = "plain TCP through the proxy", tcp_mbit_s()
    return [
        row(
            f"{name} of {size / MB:.0f} MB",
            mbit_s(history, size),
            "Mbit/s",
            baseline,
            at_least=MIN_MBIT_S,
        )
        for name, history in run_round(folder, millions, None).items()
    ]


def outage(millions: int, outage_s: float, folder: Path) -> list[Row]:
    """Measure the extra bytes when each transfer is interrupted once."""
    size_mb = millions * 4
    return [
        row(
            f"{name} of {size_mb} MB with an outage of {outage_s:g} s: extra bytes",
            history[-1][1] / MB - size_mb,
            "MB",
            ("restarting the transfer", size_mb / 2),
            at_most=MAX_EXTRA_MB,
        )
        for name, history in run_round(folder, millions, outage_s).items()
    ]


def run_round(
    folder: Path, millions: int, outage_s: float | None
) -> dict[str, list[tuple[float, int]]]:
    """Run a round through the link, and return each direction's times and cumulative bytes."""
    size = millions * 4_000_000
    with (
        Deployment(folder) as server,
        ShapedLink(server.tls_port, MBIT_S, ROUND_TRIP_S, outage_s or 0) as link,
    ):
        add_devices(server, 1, millions, port=link.port)
        push_model(server, millions)
        if outage_s:
            link.down.cut_at = link.up.cut_at = size // 2
        server.train(1)
        directions: dict[str, Direction] = {"download": link.down, "upload": link.up}
        histories = {name: list(direction.history) for name, direction in directions.items()}
        check_mean(server.pull(folder / "model.safetensors"), millions, 1, 1)
    assert link.outages == (2 if outage_s else 0), f"{link.outages} outages happened"
    assert all(history[-1][1] >= size for history in histories.values()), "the link was bypassed"
    return histories


def mbit_s(history: list[tuple[float, int]], size: int) -> float:
    """Return a transfer's useful throughput. The margins exclude control messages around it."""
    first, last = (
        next(at for at, sent in history if sent >= threshold)
        for threshold in (_MARGIN * size, history[-1][1] - _MARGIN * size)
    )
    return (1 - 2 * _MARGIN) * size * 8 / 1e6 / (last - first)


def tcp_mbit_s(size: int = 40_000_000) -> float:
    """Return the throughput of a plain stream through the link, as its receiver measures it."""
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        ShapedLink(server.getsockname()[1], MBIT_S, ROUND_TRIP_S, 0) as link,
        socket.create_connection(("127.0.0.1", link.port)) as sender,
        server.accept()[0] as receiver,
    ):
        threading.Thread(target=sender.sendall, args=(bytes(size),), daemon=True).start()
        history, received = [], 0
        while received < size:
            piece = receiver.recv(1 << 20)
            assert piece, "the link closed the connection"
            received += len(piece)
            history.append((time.monotonic(), received))
    return mbit_s(history, size)
