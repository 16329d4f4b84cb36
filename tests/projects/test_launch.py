"""The arguments and network settings that a project's real process receives."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest
from roost.proplet.errors import ImageRefusedError
from roost.proplet.guest import Stopper
from roost.proplet.runtimes.program.allowlist import ProgramFiles
from roost.site.device_enrollment import _route_settings

from tests.proplet.programs import run_request, runtime, sandboxed

pytestmark = [pytest.mark.system, sandboxed]
MAIN = """\
import json, os, sys, urllib.request
trusted = open(os.environ.get("REQUESTS_CA_BUNDLE", os.devnull)).read()
seen = dict(os.environ, args=sys.argv[1:], trusted=trusted, **urllib.request.getproxies())
open(os.environ["ROOST_OUT"] + "/result", "w").write(json.dumps(seen))
"""
CERTIFICATE = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"


@pytest.fixture
def launch(device, roost):
    files, secret = ProgramFiles((), device.store), device.root / "device/state/device-secret"
    programs = replace(runtime(device.root / "device"), files=files, secret_file=secret)

    def run_project(settings, *options, args=()):
        digest = device.send({"main.py": MAIN, "pyproject.toml": f"[tool.roost]\n{settings}"})
        assert roost("program", "approve", digest, *options).code == 0
        run = run_request(device.root / "device", args=args)
        assert not programs.find(f"program:{digest}", 1).run(run, Stopper(), None).reason
        return json.loads((run.out / "result").read_text())

    return run_project


def test_task_arguments_are_free_unless_declared(launch):
    """PROJ-050."""
    declared = 'args = ["sum"]\nvary = { -n = "number" }'
    assert launch("", args=("free",))["args"] == ["free"]
    assert launch(declared, args=("-n=2",))["args"] == ["sum", "-n", "2"]
    with pytest.raises(ImageRefusedError, match="'free' is not approved"):
        launch(declared, args=("free",))


def test_owner_allows_public_seeds_for_the_same_digest(launch, roost):
    """SEED-006."""
    default, allowed = launch(""), launch("", "--public-seeds")
    assert "uses public seeds" in roost("program", "list").out
    withdrawn = launch("")
    assert "uses public seeds" not in roost("program", "list").out
    assert allowed["ROOST_PUBLIC_SEEDS"] == "1"
    assert "ROOST_PUBLIC_SEEDS" not in default | withdrawn
    assert allowed["ROOST_PROJECT_DIGEST"] == default["ROOST_PROJECT_DIGEST"]


def test_versions_of_a_project_share_only_the_program_secret(launch):
    """PROG-016."""
    first, second = launch(""), launch('args = ["sum"]')
    assert first["ROOST_PROGRAM_SECRET"] == second["ROOST_PROGRAM_SECRET"]
    assert first["ROOST_VERSION_SECRET"] != second["ROOST_VERSION_SECRET"]


def test_proxy_password_needs_its_own_grant(launch, monkeypatch, tmp_path):
    """PROJ-070."""
    (tmp_path / "ca.pem").write_text(f"{CERTIFICATE}key: hunter2")
    shell = {
        "https_proxy": "http://ada:hunter2@@proxy.example:3128",
        "SSL_CERT_FILE": str(tmp_path / "ca.pem"),
        "HF_ENDPOINT": "https://hub.example",
    }
    for name, value in _route_settings(SimpleNamespace(public_url=None), shell).items():
        monkeypatch.setenv(name, value)
    offline = launch("", "--proxy-password")
    assert ".example" not in str(offline)
    assert offline["HF_HUB_OFFLINE"] == "1"

    seen = launch("network = true")
    assert (seen["https"], seen["HF_ENDPOINT"]) == (
        "http://proxy.example:3128",
        "https://hub.example",
    )
    assert CERTIFICATE in seen["trusted"]
    assert "hunter2" not in str(seen)
    assert "ada:hunter2%40@" in launch("network = true", "--proxy-password")["https"]
