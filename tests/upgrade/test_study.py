"""The files that a release's commands wrote for a study keep their meaning.

They are a project with its lock file and approval, a simulation run, a published dictionary with a
mapping, a device's invitation and an encrypted key. ``python -m tests.upgrade.test_study COMMIT``
records them with that commit's code. Recorded files stay.
"""

import json
import os
import shlex
import subprocess
import sys
import tarfile
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from roost.cli.app import main
from roost.cli.background import running_roost
from roost.cli.ports import free_port
from roost.client.projects.lock_file import lock_dependencies
from roost.client.projects.requirements import Declaration
from roost.projects.bundle import read_bundle
from roost.projects.dependencies import Dependencies
from roost.proplet.runtimes.program.project_store import ProjectStore
from roost.simulation import load_runs, simulate
from roost.site.invitations import InvitationStore, InvitationUrl
from roost.site.shared import key_encryption
from roost.site.state_dir import StateDir

from tests.coordinator.system_harness import running_harness
from tests.support.package_index import serve_index
from tests.support.processes import Process
from tests.support.releases import activated, install_release

FOLDER = Path(__file__).with_name("study")
DEVICE = ".roost/proplets/proplet-1"
IMPORT = "data import export.csv --dictionary trial --on proplet-1 --replace"
KEY_FILE, KEY = "authority/ca-key.pem", b"placeholder for a key"
PASSPHRASE = "correct horse battery staple"
FIELDS = [
    {"name": "died", "type": "boolean"},
    {"name": "weight", "type": "number", "unit": "kg"},
    {"name": "seen", "type": "date"},
]
SOURCES = {
    "report/main.py": "import alpha\nprint(alpha.VERSION)\n",
    "report/requirements.txt": "alpha\n",
    "trial.json": json.dumps({"fields": FIELDS}),
    "export.csv": "died,weight,seen\n1,100,02/01/1970\n2,200,01/02/1970\n",
    "train.py": "import numpy as np\nimport roost.train as fl\nmodel = {'w': np.zeros(1)}\n"
    "with fl.round(model, samples=1):\n    model['w'] += fl.round_number()\n",
}
STORED = (
    *SOURCES, "report/roost.lock", "invitation", "key", ".roost/broker/invites/*.json",
    ".roost/model-server/state.sqlite*", ".roost/model-server/models/*", ".roost/runs/a/*.*",
    ".roost/runs/a/sources/*", f"{DEVICE}/data/*.mapping.json", f"{DEVICE}/**/mounts.toml",
    f"{DEVICE}/state/project-decisions.json", f"{DEVICE}/state/projects/*.json",
    f"{DEVICE}/state/projects/*.zip",
)  # fmt: skip


def write_state() -> None:
    """Run the study's commands in the current folder."""
    for name, text in SOURCES.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text)

    def roost(line: str) -> list[str]:
        return [sys.executable, "-m", "roost.cli", *shlex.split(line)]

    state = StateDir.at(".roost")
    options = f"--proplets 1 --port {free_port()} --dashboard-port off"
    with serve_index(Path("index").absolute()) as index:
        index.add("alpha")
        os.environ.update(UV_DEFAULT_INDEX=index.url, ROOST_PACKAGE_INDEX=index.url)
        with running_roost(state, *options.split()) as site:
            site.ready(state)
            subprocess.check_call(roost("data dictionary publish trial.json --name trial"))
            answers = "--recode died:1=no --recode died:2=yes --unit weight=lb --dates day"
            subprocess.check_call(roost(f"{IMPORT} {answers} --yes"))
            request = roost("task run ./report --on proplet-1")
            with Process(request, stderr=subprocess.PIPE, text=True) as task:
                next(line for line in task.stderr if "approval" in line)
                subprocess.check_call(roost("program review"))
                subprocess.check_call(roost("program approve"))
                assert task.wait() == 0
    simulate("train.py", devices=2, rounds=2, name="a")
    subprocess.check_call(roost("broker setup --listen 127.0.0.1 --host 127.0.0.1"))
    invited = subprocess.check_output(roost("device invite attic --device-label room=top --json"))
    Path("invitation").write_text(json.loads(invited)["line"])
    Path("key").write_bytes(key_encryption._encrypt(PASSPHRASE, KEY_FILE, KEY))


def record(release: str) -> None:
    with tempfile.TemporaryDirectory() as code, tempfile.TemporaryDirectory() as folder:
        python = install_release(Path(code), release, "pytest")
        script = f"from {__spec__.name} import write_state; write_state()"
        environment = activated(python) | {"PYTHONPATH": str(Path.cwd())}
        subprocess.run([python, "-c", script], cwd=folder, env=environment, check=True)
        with tarfile.open(FOLDER / f"{release}.tar.gz", "x:gz") as archive:
            for file in sorted(file for pattern in STORED for file in Path(folder).glob(pattern)):
                archive.add(file, file.relative_to(folder))


@pytest.fixture(params=sorted(FOLDER.glob("*")), ids=lambda file: file.name, autouse=True)
def _unpack(request, tmp_path, monkeypatch):
    subprocess.run(["tar", "-xzf", request.param], cwd=tmp_path, check=True)
    monkeypatch.chdir(tmp_path)


def test_project_stays_approved():
    store = ProjectStore(Path(DEVICE, "state"))
    (digest,) = store.entries()
    assert [status.state for status in store.statuses()] == ["ready"]
    assert list(store.decisions().approved) == [digest]
    file = store.bundle_file(digest)
    assert read_bundle(file, digest).encode() == file.read_bytes()


def test_lock_file_is_used_without_resolving_again():
    def note(text: str) -> None:
        assert "pinning" not in text

    (pin,) = lock_dependencies(Path("report"), Declaration(Dependencies(("alpha",))), "", note).pins
    assert (pin.name, pin.version, len(pin.hashes)) == ("alpha", "1.0", 1)


def test_simulation_run_keeps_its_history_and_model():
    (run,) = load_runs()
    assert (run.name, run.status, len(run.history), run.model["w"]) == ("a", "finished", 2, 1 + 2)


@pytest.mark.system
def test_published_dictionary_and_mapping_import_without_questions(broker, tmp_path):
    Path(".roost/model-server").rename("model_server")
    with running_harness(broker.url, tmp_path, "model_server"):
        assert main([*IMPORT.split(), "--broker", broker.url]) == 0
    rows = np.load(f"{DEVICE}/data/trial/analysis.npy").tolist()
    assert rows == [[0, 45.359237, 1], [1, 90.718474, 31]]


def test_invitation_is_found_by_its_url():
    token = InvitationUrl.parse(Path("invitation").read_text()).token
    store = InvitationStore(Path(".roost/broker/invites"))
    invitation = store.find(token, datetime(2026, 1, 1, tzinfo=UTC))
    assert (invitation.name, invitation.labels) == ("attic", {"room": "top"})


def test_key_is_decrypted():
    member = SimpleNamespace(passphrase=PASSPHRASE)
    database = SimpleNamespace(member=member, read=lambda *_: [Path("key").read_bytes()])
    assert key_encryption.read_setting(database, KEY_FILE) == KEY


if __name__ == "__main__":
    record(sys.argv[1])
