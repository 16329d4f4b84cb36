"""A device's owner allowed scripts once: a task brings one, and the site has signed it."""

import os
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from roost.images.signature import TrustedKey
from roost.proplet.__main__ import create_program_runtime
from roost.proplet.errors import DataRefusedError, ImageRefusedError
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.runtimes.program.config import InvalidProgramsFileError, parse_programs_file
from roost.proplet.settings import PropletSettings
from roost.site.signing.site_signatures import sign_content

from tests.proplet.programs import allow, entry, run_request, runtime

SITE = ec.generate_private_key(ec.SECP256R1())
TRUSTED = TrustedKey(Path("ca.pem"), SITE.public_key())
CONSENT = {"ROOST_NO_SANDBOX": "1"}
"""The owner's --no-sandbox, because these tests also run without bubblewrap."""


def run(
    folder: Path, script: str, *, signer: Any = SITE, site: Any = (TRUSTED,), **more: Any
) -> GuestOutcome:
    """Run a script as a task brings it, where ``sh`` runs what says nothing else."""
    allow(folder, script=entry(folder, ["/bin/sh"], script=True, env=CONSENT))
    programs = runtime(folder)
    object.__setattr__(programs, "site_keys", lambda: site)
    task = run_request(folder, **more)
    (task.inputs / "script").write_text(script)
    if signer is not None:
        (task.inputs / "script.sig").write_text(sign_content(signer, script.encode()))
    return programs.find("program:script", 1.0).run(task, Stopper(), None)


def test_a_script_runs_with_the_tasks_arguments(tmp_path: Path) -> None:
    """The interpreter is the allowed command, or the one in the shebang line (PROG-050)."""
    assert run(tmp_path, 'echo "$0 $1" && cat "$ROOST_IN/x"', args=("hello",)).reason is None
    printed = (tmp_path / "stdout").read_text()
    assert printed.endswith("/script hello\ncontent")
    text = "#!/usr/bin/env -S sh -e\nfalse\necho on"
    assert run(tmp_path, text).exit_code == 1


@pytest.mark.parametrize(
    ("signer", "why"),
    [
        (ec.generate_private_key(ec.SECP256R1()), "not signed by a key that"),
        (None, "the script has no signature"),
    ],
)
def test_unsigned_or_untrusted_script_is_refused(tmp_path: Path, signer: Any, why: str) -> None:
    """PROG-051."""
    with pytest.raises(ImageRefusedError, match=why):
        run(tmp_path, "echo mine", signer=signer)


def test_unsigned_script_runs_on_a_site_without_a_ca(tmp_path: Path) -> None:
    """With plain `roost up`, anyone who reaches the broker has full access."""
    assert run(tmp_path, "echo on", signer=None, site=None).reason is None


def test_task_without_a_script_is_refused_with_a_usage_hint(tmp_path: Path) -> None:
    allow(tmp_path, script=entry(tmp_path, ["/bin/sh"], script=True, env=CONSENT))
    with pytest.raises(ImageRefusedError, match="roost task run FILE"):
        runtime(tmp_path).find("program:script", 1.0).run(run_request(tmp_path), Stopper(), None)


def test_script_and_stay_options_cannot_be_combined(tmp_path: Path) -> None:
    """A warm process would keep running the first script."""
    text = f'[program.x]\ncommand = ["/bin/sh"]\nfolder = "{os.fspath(tmp_path)}"\n'
    with pytest.raises(InvalidProgramsFileError, match="cannot stay loaded"):
        parse_programs_file("programs.toml", f"{text}script = true\nstay = true\n".encode())


def test_script_is_refused_without_a_sandbox_if_a_mount_is_guarded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: without bubblewrap, a script could read any mount (PROG-052)."""
    monkeypatch.setattr("roost.proplet.runtimes.program.runtime.find_bubblewrap", lambda: None)
    file = allow(tmp_path, script=entry(tmp_path, ["/bin/sh"], script=True, env=CONSENT))
    settings = PropletSettings(proplet_id="attic", state_dir=tmp_path / "state", programs=(file,))
    assert create_program_runtime(settings).find("program:script", 1.0)
    with pytest.raises(DataRefusedError, match="guarded dataset patients"):
        create_program_runtime(settings, lambda: ("patients",)).find("program:script", 1.0)
