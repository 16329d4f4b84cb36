"""Reviewing, approving, trusting and withdrawing, through the `roost program` commands."""

import re

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from roost.proplet.__main__ import create_program_runtime
from roost.proplet.errors import DataRefusedError, ImageRefusedError, UnknownMountError
from roost.proplet.runtimes.program.project_store import MAX_PENDING, MAX_VERSIONS
from roost.proplet.settings import PropletSettings
from roost.site.device.mount_rules import read_rules

from tests.projects.conftest import Device
from tests.support.cli import Roost
from tests.support.package_index import PackageIndex


def trusted_key(roost: Roost, device: Device, *options: str) -> ec.EllipticCurvePrivateKey:
    key = ec.generate_private_key(ec.SECP256R1())
    pem = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    (device.root / "ada.pub").write_bytes(pem)
    assert roost("program", "trust", "ada.pub", *options).code == 0
    return key


def test_nothing_is_unpacked_before_approval(
    roost: Roost, device: Device, index: PackageIndex
) -> None:
    """PROJ-010."""
    index.add("alpha")
    digest = device.send({"requirements.txt": "alpha"})
    assert "roost program review" in roost("program", "approve").err
    assert "+installs alpha==1.0" in roost("program", "review").out
    assert device.state(digest) == "pending"
    assert {path.name for path in device.store.root.iterdir()} == {f"{digest}.zip", "received.json"}
    with pytest.raises(ImageRefusedError, match="not approved"):
        create_program_runtime(PropletSettings()).find(f"program:{digest}", 1)


def test_approve_ignores_a_version_that_arrived_after_the_review(
    roost: Roost, device: Device
) -> None:
    """PROJ-012."""
    reviewed = device.send({})
    roost("program", "review")
    later = device.send({"main.py": "print(2)\n"})
    for arguments in ([], ["study"]):
        assert later[:12] in roost("program", "approve", *arguments).err
        assert (device.state(reviewed), device.state(later)) == ("ready", "pending")


def test_approve_by_name_ignores_reviews_of_other_projects(roost: Roost, device: Device) -> None:
    """PROJ-012."""
    digests = []
    for number, name in enumerate(("gcn", "gcn", "other")):
        digests.append(device.send({"pyproject.toml": f"project.name = '{name}' # {number}"}))
        assert roost("program", "review", name).code == 0
    assert roost("program", "approve", "gcn").code == 0
    assert [device.state(digest) == "ready" for digest in digests] == [False, True, False]


def test_review_shows_every_change(roost: Roost, device: Device) -> None:
    """PROJ-011."""
    roost("program", "approve", device.send({"gone.py": "a\n", "same.py": "b\n"})[:12])
    (device.root / "study/gone.py").unlink()
    device.send(
        {
            "main.py": "print(1)\n# note\rsend() # \x1b[2K\u202e\u3164\x85 é\n",
            "table.bin": b"\0\1",
            "pyproject.toml": "[tool.roost]\nnetwork=true\ndatasets=['scans']\ninclude=['*.bin']",
        }
    )
    review = roost("program", "review").out
    assert "+# note<U+000D>\n+send() # <U+001B>[2K<U+202E><U+3164><U+0085> é\n" in review
    for text in (
        "by: ada",
        "yes   CHANGED, was: no",
        "scans   CHANGED",
        "deleted file gone.py",
        "+BINARY",
    ):
        assert text in review
    assert "same.py" not in review
    assert "same.py" in roost("program", "review", "--full").out


def test_trust_covers_one_signer_and_the_granted_access(roost: Roost, device: Device) -> None:
    """PROJ-013, PROJ-014."""
    key = trusted_key(roost, device, "--dataset", "scans")
    assert device.state(device.send({}, ec.generate_private_key(ec.SECP256R1()))) == "pending"
    signed, withdrawn = device.send({}, key), device.send({"main.py": ""}, key)
    for request in ("network = true", "gpu = true", "datasets = ['notes']"):
        assert (
            device.state(device.send({"pyproject.toml": f"tool.roost.{request}"}, key)) == "pending"
        )
    assert set(device.store.entries()) == {signed, withdrawn}
    assert roost("program", "remove", withdrawn[:12]).code == 0
    assert set(device.store.entries()) == {signed}
    assert "scans" in roost("program", "list").out
    assert roost("program", "distrust", "ada.pub").code == 0
    assert device.store.entries() == {}
    assert (device.state(signed), device.state(withdrawn)) == ("pending", "rejected")


def test_terms_for_a_signed_version_do_not_outlast_the_trust(roost: Roost, device: Device) -> None:
    """OWNER-016."""
    roost("data", "allow", "--dataset", "scans", "--on", "clinic", "--training")
    key = trusted_key(roost, device, "--dataset", "scans")
    signed = device.send({"pyproject.toml": "tool.roost.datasets = ['scans']"}, key)
    assert "blocked by the terms" in roost("program", "list").out
    assert roost("program", "approve", signed, "--training-terms").code == 0
    assert "blocked by the terms" not in roost("program", "list").out
    roost("program", "distrust", "ada.pub")
    assert device.state(signed) == "pending"


@pytest.mark.parametrize("option", ["--no-sandbox", "--same-data-policy"])
def test_approving_again_does_not_undo_a_withdrawal(
    roost: Roost, device: Device, option: str
) -> None:
    """OWNER-016."""
    scope = ("--dataset", "scans", "--on", "clinic")
    roost("data", "allow", *scope, "--training")
    first = device.send({"pyproject.toml": "tool.roost.datasets = ['scans']"})
    roost("program", "approve", first)
    second = device.send({"main.py": "print(2)\n"})
    roost("program", "approve", second)
    assert roost("data", "withdraw", *scope, f"sha256:{second}").code == 0
    again = roost("program", "approve", second, option)
    assert f"roost data allow --dataset scans --image sha256:{second}" in again.err
    entries = read_rules(device.root / "device/data/mounts.toml")
    assert [any(d in entry.images for entry in entries) for d in (first, second)] == [True, False]


def test_unreviewed_code_needs_a_sandbox_near_guarded_data(
    roost: Roost, device: Device, monkeypatch: pytest.MonkeyPatch
) -> None:
    digest = device.send({}, trusted_key(roost, device))
    monkeypatch.setattr("roost.proplet.runtimes.program.runtime.find_bubblewrap", lambda: None)
    runtime = create_program_runtime(PropletSettings(), lambda: ("scans",))
    with pytest.raises(DataRefusedError, match="was not reviewed"):
        runtime.find(f"program:{digest}", 1)
    roost("program", "approve", digest, "--no-sandbox")
    assert runtime.find(f"program:{digest}", 1).identity == digest


def test_data_access_follows_the_digest(roost: Roost, device: Device) -> None:
    """PROJ-015."""
    rules = device.root / "device/data/mounts.toml"
    first = device.send({"pyproject.toml": "tool.roost.datasets = ['scans']"})
    roost("program", "approve", first)
    program = create_program_runtime(PropletSettings()).find(f"program:{first}", 1)
    assert program.mounts(("scans", "notes?")) == ("scans",)
    with pytest.raises(UnknownMountError, match="not approved for the dataset 'notes'"):
        program.mounts(("notes",))
    roost(
        "data",
        "allow",
        "--file",
        rules,
        "--dataset",
        "scans",
        "--image",
        f"sha256:{first}",
        "--sum-of",
        3,
    )
    second = device.send({"main.py": ""})
    assert f"on the same terms as study {first[:12]}" in roost("program", "review").err
    assert roost("program", "approve", "--same-data-policy").code == 0
    assert [grant.sum_of for grant in read_rules(rules) if grant.admits(second)] == [3]


def test_stored_versions_are_bounded(roost: Roost, device: Device) -> None:
    """PROJ-016."""
    key = trusted_key(roost, device)
    installed = [device.send({"main.py": f"{n}"}, key) for n in range(MAX_VERSIONS + 1)]
    pending = [device.send({"main.py": f"-{n}"}) for n in range(MAX_PENDING + 1)]
    assert {file.stem for file in device.store.root.glob("*.zip")} == {*installed[1:], *pending[1:]}


def test_damaged_decisions_allow_nothing(roost: Roost, device: Device) -> None:
    roost("program", "approve", device.send({}))
    device.store.decisions_file.write_text("{")
    device.installer.poll()
    assert device.store.entries() == {}
    assert "project-decisions.json is damaged" in roost("program", "review").err


def test_proplet_stays_awake_until_a_change_is_handled_and_reported(
    roost: Roost, device: Device
) -> None:
    """A delivery can start and finish between two checks for idleness."""
    assert not device.installer.is_busy
    roost("program", "approve", digest := device.send({}))
    for _ in range(10):
        device.installer.poll()
    assert not device.installer.is_busy
    device.installer.inbox.receive(device.root / "in", "again", None)
    assert device.installer.is_busy
    assert device.state(digest) == "ready"
    assert device.installer.is_busy


def test_ranks_are_retained_but_need_distributed_code(roost: Roost, device: Device) -> None:
    """PROJ-007."""
    roost("program", "approve", device.send({"main.py": "init_process_group()"}), "--ranks", 2)
    roost("program", "approve", edited := device.send({"other.py": ""}))
    assert device.store.entries()[edited].command[-3:] == ("--nproc-per-node", "2", "main.py")
    single = device.send({"main.py": "# init_process_group()"})
    assert "repeat each other's work" in roost("program", "approve", single).err
    roost("program", "approve", single, "--ranks", 0)
    assert device.store.entries()[single].command[1:] == ("main.py",)


def test_review_suggests_commands_for_the_same_device(roost: Roost, device: Device) -> None:
    short = device.send({})[:12]
    hint = roost("program", "review", "--on", "clinic").err
    assert f"`roost program approve {short} --on clinic`" in hint


def test_data_policy_explains_an_abbreviated_digest(roost: Roost, device: Device) -> None:
    image, file = f"sha256:{device.send({})[:12]}", device.root / "mounts.toml"
    refused = roost("data", "allow", "--file", file, "--dataset", "scans", "--image", image)
    assert "needs all 64" in refused.err


def test_show_selects_a_project_by_name_or_digest(roost: Roost, device: Device) -> None:
    first, second = device.send({}), device.send({"main.py": "print(2)\n"})
    for reference, digests in (("study", {first, second}), (first[:12], {first})):
        rows = roost("program", "show", reference, "--json").json
        assert {row["digest"] for row in rows} == digests
    assert "choose from: study" in roost("program", "show", "other").err


def test_review_and_approval_point_out_a_missing_dataset(roost: Roost, device: Device) -> None:
    digest = device.send({"pyproject.toml": "tool.roost.datasets = ['notes', 'scans']"})
    (device.root / "device/data/notes").mkdir(parents=True)
    for verb in ("review", "approve"):
        result = roost("program", verb)
        assert (result.code, result.err.count("has no dataset")) == (0, 1)
        assert "clinic has no dataset 'scans'" in result.err
    assert device.state(digest) == "ready"
    (device.root / "images").mkdir()
    (command,) = re.findall("`roost (data add .*?)`", result.err)
    assert roost(*command.replace("FOLDER", str(device.root / "images")).split()).code == 0
    assert "has no dataset" not in roost("program", "review", "study").err


def test_the_default_dataset_is_missing_only_if_the_code_reads_it(
    roost: Roost, device: Device
) -> None:
    for code, is_missing in (("print(1)", False), ("fl.data_folder('data')", True)):
        device.send({"pyproject.toml": "tool.roost.datasets = ['train']", "main.py": code})
        assert ("has no dataset 'train'" in roost("program", "review").err) is is_missing
