"""A broker whose ACL predates the production alias."""

from pathlib import Path
from typing import Any

import pytest
from roost.client import connect

from tests.coordinator.system_harness import running_harness
from tests.model_server.test_system import MODEL


@pytest.mark.system
def test_an_acl_without_the_alias_does_not_block_deletion(
    tmp_path: Path, start_mosquitto: Any
) -> None:
    (tmp_path / "acl").write_text("topic readwrite #\ntopic deny fl/models/production/+\n")
    for port in start_mosquitto(tmp_path, f"acl_file {tmp_path}/acl\n"):
        url = f"mqtt://127.0.0.1:{port}"
        with running_harness(url, tmp_path, "model_server") as stage:
            stage.send("fl/models/publish", MODEL)
            stage.index(lambda index: bool(index.models))
            connect(url).models.delete("global_model")
            stage.send("fl/models/publish", b'{"w":[9.0],"version":0}')
            stage.wait("fl/models/global_model_v0", lambda message: b"9.0" in message.payload)
