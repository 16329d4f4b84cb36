"""Declaring and storing a project's base models and large files (PROJ-060, PROJ-061)."""

import shutil

import pytest
from roost.client.errors import UsageError
from roost.client.projects.hub_models import HubModel
from roost.projects.attachments import AttachedFile, Attachments
from roost.projects.bundle import check_attachments
from roost.projects.errors import ProjectError
from roost.proplet.runtimes.program.attachment_store import AttachmentStore
from roost.proplet.runtimes.program.config import ProjectEntry
from roost.proplet.runtimes.program.permission_hints import ProjectSetup, permission_hint

from tests.projects.conftest import pack


def attach(root, pattern, files):
    settings = {"pyproject.toml": f"[tool.roost]\nlarge_files = [{pattern!r}]", ".gitignore": "w/"}
    return pack(root / "p", settings | files).attachments


def test_each_content_is_downloaded_once_and_repaired(tmp_path):
    store, downloads = AttachmentStore(tmp_path / "store"), []

    def deliver(files):
        local = attach(tmp_path, "w", files)

        def download(file, into):
            downloads.append(file.path)
            shutil.copyfile(local.paths[file.sha256], into)

        store.add(local.manifest, download, ())
        return local.manifest

    first = deliver({"w/a.pt": "a", "w/b.pt": "b", "w/site.key": "secret"})
    second = deliver({"w/b.pt": "new"})
    assert downloads == ["w/a.pt", "w/b.pt", "w/b.pt"]
    assert not store.has(first.digest)
    assert len(list((tmp_path / "store/contents").iterdir())) == 2

    (store.open_view(second) / "files/w/a.pt").write_text("damaged")
    with pytest.raises(ProjectError, match="send the project again"):
        store.open_view(second)
    assert not store.has(second.digest)
    assert (store.open_view(deliver({})) / "files/w/a.pt").read_text() == "a"
    assert downloads[3:] == ["w/a.pt"]


def test_oversized_files_are_refused_before_any_download(tmp_path):
    files = [AttachedFile(path=f"{n}", sha256=f"{n:064}", size=2**40) for n in range(500)]
    with pytest.raises(ProjectError, match="half of the device's free disk"):
        AttachmentStore(tmp_path / "store").add(Attachments(files=files), None, ())


@pytest.mark.parametrize(
    ("pattern", "message"),
    [("x*", "matches no file"), ("../p", "inside the project"), ("w", "able to review")],
)
def test_mistakes_are_named(tmp_path, pattern, message):
    with pytest.raises(UsageError, match=message):
        attach(tmp_path, pattern, {"w/net.py": ""})


@pytest.mark.parametrize("path", ["../a", "/a", "a.PY", "conf/a.yaml", "a.so", "roost/a"])
def test_device_refuses_code_and_foreign_paths(path):
    with pytest.raises(ProjectError):
        check_attachments(Attachments(files=[AttachedFile(path=path, sha256="0" * 64, size=1)]))


def test_undeclared_model_gets_a_hint():
    error = "OSError: We couldn't connect to the Hub, and couldn't find them in the cached files."
    assert "models = " in permission_hint(
        error, ProjectEntry.model_construct(), sandboxed=True, own_user=False
    )


def test_listed_model_that_is_not_found_names_the_argument():
    error = "OSError: We couldn't connect to the Hub, and couldn't find them in the cached files."
    setup = ProjectSetup(models=("org/base",))
    hint = permission_hint(
        error, ProjectEntry.model_construct(), sandboxed=True, own_user=False, setup=setup
    )
    assert "`cache_dir` or `local_dir` argument, since the device has org/base" in hint


def test_weights_are_sent_in_one_format():
    needed = ["2_Dense/pytorch_model.bin", "config.json", "model.safetensors", "vocab.txt"]
    names = [*needed, "pytorch_model.bin", "tf_model.h5", "onnx/m.onnx", "README.md", "net.py"]
    assert HubModel(name="a/b").select(names) == needed
    assert HubModel(name="a/b", files=["onnx/*", "*.py"]).select(names) == ["onnx/m.onnx"]
