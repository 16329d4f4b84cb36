"""The model server's parts fit together: its settings, its core, its performers."""

from pathlib import Path

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.service import ServiceComponents
from roost.model_server.__main__ import build, main
from roost.model_server.settings import ModelServerSettings

from tests.support.service_wiring import offline_context


def wired(folder: Path, seed: int) -> ServiceComponents:
    """Return the parts of a process whose randomness begins here."""
    settings = ModelServerSettings(state_dir=folder)
    return build(settings, offline_context(settings, seed))


def test_every_core_effect_has_a_performer(tmp_path: Path) -> None:
    wiring = wired(tmp_path, 1)
    assert set(wiring.performers) == set(wiring.core.effects)
    assert {path.name for path in tmp_path.iterdir()} == {"models", "incoming"}


def test_publish_and_round_start_topics_are_request_filters(tmp_path: Path) -> None:
    """Request filters preserve the retain flag as it was published (WIRE-007)."""
    wiring = wired(tmp_path, 1)
    assert wiring.request_filters == ["fl/models/publish", "fl/rounds/start"]
    assert set(wiring.request_filters) < set(wiring.subscriptions)


def test_incoming_files_of_an_earlier_process_are_not_overwritten(tmp_path: Path) -> None:
    """They may belong to accepted versions that are still waiting for the broker (MODEL-033)."""
    payloads = [b'{"w":[1.0]}', b'{"w":[2.0]}', b'{"w":[3.0]}']
    for seed, payload in enumerate(payloads):
        wired(tmp_path, seed).decode(ReceivedMessage("fl/models/publish", payload), 1.0)
    kept = [path.read_bytes() for path in (tmp_path / "incoming").iterdir()]
    assert sorted(kept) == payloads


def test_invalid_setting_exits_and_names_the_variable(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("ROOST_KEEP_VERSIONS", "0")
    with pytest.raises(SystemExit):
        main()
    assert "ROOST_KEEP_VERSIONS" in capsys.readouterr().err
