"""The model server on a broker with a low packet size limit (BLOB-029)."""

from pathlib import Path

import numpy as np
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.model_server.adapters.message_decoding import MessageDecoder
from roost.model_server.core.effects import Clear, OfferBlob, WithdrawBlob
from roost.model_server.core.events import RetainedBlobFound

from tests.model_server.test_adapters import LARGE, AdapterHarness, encode_safetensors

LIMIT = 128_000
MEDIUM = encode_safetensors({"w": np.arange(50_000, dtype="<f4")}, {"name": "m"})


def found_after_reconnect(bench: AdapterHarness, limit: int | None) -> RetainedBlobFound | None:
    """Return the event for the retained manifest of the only blob."""
    (message,) = [m for topic, m in bench.broker.retained.items() if topic.endswith("/manifest")]
    received = ReceivedMessage(message.topic, message.payload, retain=True)
    return MessageDecoder(bench.files, lambda: limit)(received, 1.0)


def test_a_model_that_does_not_fit_is_retained_in_chunks(tmp_path: Path) -> None:
    """Readers need not request it, and its chunks stay for as long as its version."""
    bench = AdapterHarness(tmp_path)
    bench.session.max_packet_bytes = LIMIT
    release, version = bench.version(MEDIUM)
    bench.perform(release)
    assert not any(map(bench.session.too_large, bench.broker.published))
    RetainedFetcher(bench.session).fetch_payload(version.topic, 0, tmp_path / "copy")
    assert (tmp_path / "copy").read_bytes() == MEDIUM
    assert found_after_reconnect(bench, LIMIT) is None
    assert found_after_reconnect(bench, None) is not None, "without the limit they are cleared"
    bench.perform(Clear((version,)))
    assert not bench.broker.retained


def test_chunks_of_another_size_count_as_incomplete(tmp_path: Path) -> None:
    """They are then published again, to match the manifest on the version's topic."""
    bench = AdapterHarness(tmp_path)
    bench.session.max_packet_bytes = LIMIT
    release, version = bench.version(LARGE)
    bench.perform(release)
    bench.perform(OfferBlob(version, quantized=False))
    assert not any(map(bench.session.too_large, bench.broker.published))
    assert found_after_reconnect(bench, LIMIT).manifest.retained
    assert not found_after_reconnect(bench, None).manifest.retained
    bench.perform(WithdrawBlob(version.manifest))
    assert list(bench.broker.retained) == [version.topic]
