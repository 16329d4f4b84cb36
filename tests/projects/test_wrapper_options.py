"""How an owner sets a wrapper, and the options that Roost adds for containers."""

import json
from pathlib import Path

import pytest
from roost.proplet.__main__ import create_mounts, create_program_runtime
from roost.proplet.errors import ImageRefusedError
from roost.proplet.file_names import RULES_FILE_NAME
from roost.proplet.runtimes.program.wrapper_commands import complete_wrapper
from roost.proplet.settings import PropletSettings
from roost.site.device import project_approvals

from tests.projects.test_owner_decisions import trusted_key
from tests.support.package_index import write_files
from tests.support.platforms import linux_only

pytestmark = linux_only


def wrapper_of(digest, guarded=()):
    programs = create_program_runtime(PropletSettings(), lambda: guarded)
    return programs.find(f"program:{digest}", 1).wrapper


def test_wrapper_belongs_to_an_approval_and_to_later_versions(roost, device):
    """PROJ-080, PROJ-082."""
    earlier = device.send({})
    assert "warning" not in roost("program", "approve", earlier).err
    digest = device.send({"main.py": "print(2)"})
    Path("image.sif").touch()
    approved = roost("program", "approve", digest, "--wrapper", "/bin/sh 'a b' image.sif")
    assert "can read this device's keys and other datasets" in approved.err
    command = ("/bin/sh", "a b", str(Path("image.sif").absolute()))
    assert (wrapper_of(earlier), wrapper_of(digest).command) == (None, command)
    assert "runs through sh" in roost("program", "list").out

    later = device.send({"main.py": "print(3)"})
    assert "Wrapper:      /bin/sh 'a b'" in roost("program", "review").out
    assert "Tasks run through: /bin/sh 'a b'" in roost("program", "approve", later).err
    assert roost("program", "approve", later, "--wrapper", "none").code == 0
    assert wrapper_of(later) is None


def test_signers_wrapper_spares_approvals_and_needs_the_sandbox_for_guarded_data(roost, device):
    """PROJ-080, PROJ-082."""
    key = trusted_key(roost, device, "--wrapper", "/bin/sh")
    signed, reviewed = device.send({}, key), device.send({"main.py": "print(2)"}, key)
    assert "specify --wrapper" in roost("program", "approve", reviewed).err
    assert roost("program", "approve", reviewed, "--wrapper", "none").code == 0
    assert wrapper_of(reviewed) is None
    assert (wrapper_of(signed).protected, wrapper_of(signed, ("x",)).protected) == ((), ("x",))


def test_renamed_project_does_not_lose_its_wrapper_silently(roost, device):
    """PROJ-080."""
    roost("program", "approve", device.send({}), "--wrapper", "/bin/sh -e")
    renamed = device.send({"pyproject.toml": '[project]\nname = "other"'})
    assert "Wrapper:      not chosen" in roost("program", "review").out
    assert "/bin/sh -e" in roost("program", "approve").err
    assert device.state(renamed) == "pending"
    assert "without a wrapper" in roost("program", "approve", "--wrapper", "none").err


def test_released_proplet_sees_no_wrapped_approval(roost, device, monkeypatch):
    """PROJ-086: it reads only these three keys."""
    plain = device.send({})
    roost("program", "approve", plain)
    trusted_key(roost, device, "--wrapper", "/bin/sh")
    wrapped = device.send({"main.py": "print(2)"})
    monkeypatch.setattr(device.installer, "poll", lambda: None)  # It never installs this one.
    monkeypatch.setattr(project_approvals, "lock_holder_pid", lambda _: 1)
    monkeypatch.setattr(project_approvals, "_RESPONSE_TIMEOUT_S", 0)
    approved = roost("program", "approve", wrapped, "--wrapper", "/bin/sh")
    assert "when clinic runs and is not busy" in approved.out
    stored = json.loads(device.store.decisions_file.read_bytes())
    assert (list(stored["approved"]), stored["rejected"]) == ([plain], [wrapped])
    assert not stored.get("signers")
    decisions = device.store.decisions()
    assert (list(decisions.approved), decisions.rejected) == ([plain, wrapped], ())


def test_budgets_and_secure_sums_protect_a_device(roost, device):
    """PROJ-082."""
    limits = {"open": (), "summed": ("--sum-of", 3), "budgeted": ("--epsilon", 1)}
    data = write_files(device.root / "device/data", {f"{name}/rows": "" for name in limits})
    reader = (
        "--image",
        f"sha256:{'a' * 64}",
        "--topic",
        "results",
        "--file",
        data / RULES_FILE_NAME,
    )
    for name, options in limits.items():
        allowed = roost("data", "allow", "--dataset", name, *reader, *options)
        assert allowed.code == 0, allowed
    mounts = create_mounts(PropletSettings())
    assert mounts.protected() == ("budgeted", "summed")
    (data / RULES_FILE_NAME).write_text("[")
    assert mounts.protected() == tuple(sorted(limits))


@pytest.mark.parametrize(
    ("wrapper", "error"),
    [
        ("sbatch --wait", "use srun"),
        ("podman run -dit image", "remove -dit"),
        ("no-such-scheduler", "not in PATH"),
        ("module load cuda && srun", 'exec "$@"'),
        ("srun 'open", "no closing quotation"),
    ],
)
def test_unusable_wrapper_approves_nothing(roost, device, wrapper, error):
    digest = device.send({})
    assert error in roost("program", "approve", digest, "--wrapper", wrapper).err
    assert device.state(digest) == "pending"


def complete(wrapper, *, readable="/data", network=False):
    folders = [Path(readable)], [Path("/job/out")]
    return " ".join(complete_wrapper(wrapper.split(), *folders, network=network, shared_mb=8))


def test_containers_get_their_folders_before_the_owners_options():
    """PROJ-081."""
    assert complete("srun --gres=gpu:1") == "srun --gres=gpu:1"
    assert complete("srun /bin/singularity exec --nv a.sif") == (
        "srun /bin/singularity exec --bind=/data:/data:ro --bind=/job/out:/job/out:rw --nv a.sif"
    )
    assert complete("docker container run --gpus all image") == (
        "docker container run --rm --interactive --entrypoint= --user=0 "
        "--security-opt=label=disable --network=none --shm-size=8m --volume=/data:/data:ro "
        "--volume=/job/out:/job/out:rw --gpus all image"
    )
    assert "--network" not in complete("podman run image", network=True)
    own = complete("podman run --net host --ipc=host image")
    assert "--network" not in own
    assert "--shm-size" not in own
    with pytest.raises(ImageRefusedError, match="cannot mount /a:b"):
        complete("podman run image", readable="/a:b")
