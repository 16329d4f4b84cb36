"""`roost task run FILE`: a script of this machine in the place of an image."""

import base64
from pathlib import Path

from roost.site.broker_folder import BrokerFolder
from roost.site.signing.site_signatures import signed_script_inputs

from tests.support.cli import Roost


def test_script_is_sent_with_its_detached_signature_or_signed_by_the_site_ca(
    tmp_path: Path, roost: Roost
) -> None:
    """PROG-051."""
    (tmp_path / "check.sh").write_text("df")
    folder = tmp_path / "broker"
    (plain,) = signed_script_inputs("check.sh", folder)
    assert (plain["name"], base64.b64decode(plain["base64"])) == ("script", b"df")
    assert roost("image", "keygen", "mine").code == 0
    key = BrokerFolder(folder).paths.ca_key
    key.parent.mkdir(parents=True)
    key.write_bytes((tmp_path / "mine.key").read_bytes())
    assert [each["name"] for each in signed_script_inputs("check.sh", folder)] == [
        "script",
        "script.sig",
    ]
    assert roost("image", "sign", "--key", "mine.key", "check.sh").code == 0
    _, signature = signed_script_inputs("check.sh", folder)
    assert base64.b64decode(signature["base64"]) == (tmp_path / "check.sh.sig").read_bytes().strip()


def test_wasm_files_and_image_references_are_not_treated_as_scripts(
    tmp_path: Path, roost: Roost
) -> None:
    (tmp_path / "app.wasm").write_bytes(b"\0asm\x01\0\0\0")
    assert signed_script_inputs("app.wasm", tmp_path) == []
    assert signed_script_inputs("program:check", tmp_path) == []
    assert "roost image push app.wasm" in roost("task", "run", "app.wasm").err


def test_crlf_is_converted_unless_the_script_is_signed(tmp_path: Path) -> None:
    """Regression: shells could not run scripts with Windows line endings."""
    script, signature = tmp_path / "check.sh", tmp_path / "check.sh.sig"
    for written, sent in (
        (b"#!/bin/sh\r\ncd /\r\n", b"#!/bin/sh\ncd /\n"),
        (b"#!/bin/sh\ncd /\r\n", b"#!/bin/sh\ncd /\r\n"),
    ):
        script.write_bytes(written)
        assert base64.b64decode(signed_script_inputs(str(script), tmp_path)[0]["base64"]) == sent
    script.write_bytes(b"df\r\n")
    signature.write_bytes(b"s")
    assert base64.b64decode(signed_script_inputs(str(script), tmp_path)[0]["base64"]) == b"df\r\n"
