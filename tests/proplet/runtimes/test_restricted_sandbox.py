"""Systems that let bubblewrap do less than it may on Debian: programs are shut in all the same."""

import json
import os
import shutil
from pathlib import Path

import pytest
from roost.proplet.runtimes.program.run_as_user import resolve_user
from roost.proplet.runtimes.program.sandbox import find_bubblewrap, sandbox_unavailable_reason

from tests.proplet.programs import PREFIXES, PYTHON, allowed_program, entry, sandboxed

from .test_programs import run

BWRAP = shutil.which("bwrap") or "bwrap"
root = pytest.mark.skipif(os.geteuid() != 0, reason="only root gives programs users of their own")


def stand_in(folder: Path, monkeypatch: pytest.MonkeyPatch, code: str) -> None:
    """Let this device have another bubblewrap: a piece of Python that knows its ``words``."""
    head = f"#!/usr/bin/env -S python3 -IS\nimport os, sys\nwords = sys.argv[1:]\n{code}"
    (folder / "bin").mkdir()
    (folder / "bin/bwrap").write_text(f"{head}\nos.execv({BWRAP!r}, ['bwrap', *words])\n")
    (folder / "bin/bwrap").chmod(0o755)
    monkeypatch.setenv("PATH", f"{folder / 'bin'}:{os.environ['PATH']}")


@pytest.fixture
def profiled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Do as AppArmor's profile of Ubuntu 25.04: what bubblewrap starts has no rights of root's."""
    code = """
if "--cap-add" in words:
    at = words.index("--") + 1
    words[at:at] = ["setpriv", "--bounding-set=-all", "--inh-caps=-all", "--"]
"""
    stand_in(tmp_path, monkeypatch, code)


LOOKS = """
import json, os, socket
def tried(what):
    try:
        return what() or "done"
    except OSError as error:
        return type(error).__name__
print(json.dumps({
    "user": os.getuid(),
    "input": open(os.environ["ROOST_IN"] + "/x").read(),
    "data": open(os.environ["ROOST_DATA"] + "/attic/x").read(),
    "more": tried(open(MORE).read),
    "written": tried(lambda: open(WRITE, "w").close()),
    "secret": tried(lambda: open(SECRET).read()),
    "network": len(socket.if_nameindex()) > 1,
    "rights": [line.split()[1] for line in open("/proc/self/status") if line[:3] == "Cap"],
}))
open(os.environ["ROOST_OUT"] + "/made", "w").close()
open(os.environ["HOME"] + "/kept", "w").close()
"""


@root
@sandboxed
@pytest.mark.usefixtures("profiled")
@pytest.mark.parametrize("whole", [False, True])
@pytest.mark.parametrize(("user", "number"), [(None, None), ("nobody", 65534), ("root", 0)])
def test_program_is_sandboxed_when_bubblewrap_cannot_switch_users(
    tmp_path: Path, user: str | None, number: int | None, *, whole: bool
) -> None:
    """The program's user cannot enter the parent folders, as with `/var/lib/roost`."""
    tmp_path.chmod(0o700)
    for name in ("attic", "open", "state"):
        (tmp_path / name).mkdir(mode=0o755)
        (tmp_path / name / "x").write_text(name)
    os.chown(tmp_path / "open", number or 0, 0)
    (tmp_path / "open").chmod(0o777)
    places = {"MORE": tmp_path / "open/x", "WRITE": tmp_path / "open/y"}
    places["SECRET"] = tmp_path / "state/x"
    code = "".join(f"{name} = {str(path)!r}\n" for name, path in places.items()) + LOOKS
    read = {"read": ["/", *PREFIXES]} if whole else {}
    program = allowed_program(
        tmp_path, [*PYTHON, code], user=user, write=[str(tmp_path / "open")], **read
    )
    outcome = run(program, tmp_path, mounts={"attic": tmp_path / "attic"})
    assert outcome.reason is None, outcome
    seen = json.loads((tmp_path / "stdout").read_text())
    assert seen.pop("user") == number if number is not None else seen.pop("user") > 0
    assert set(seen.pop("rights")) == {"0" * 16}
    assert seen == {
        "input": "content", "data": "attic", "more": "open", "written": "done",
        "secret": "FileNotFoundError", "network": False,
    }  # fmt: skip
    assert (tmp_path / "out/made").exists()


@sandboxed
def test_sandbox_works_with_bubblewrap_that_lacks_the_size_option(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Ubuntu 22.04 ships bubblewrap 0.6, which has no `--size`."""
    code = "if '--size' in words: sys.exit('bwrap: Unknown option --size')"
    stand_in(tmp_path, monkeypatch, code)
    assert find_bubblewrap() is not None, sandbox_unavailable_reason()
    program = allowed_program(tmp_path, [*PYTHON, "import os; os.listdir('/dev/shm')"], user=None)
    assert run(program, tmp_path).reason is None


@pytest.mark.parametrize(
    "said",
    [
        "bwrap: setting up uid map: Permission denied",
        "bwrap: loopback: Failed RTM_NEWADDR: Operation not permitted",
    ],
)
def test_apparmor_denial_is_reported_with_the_fix(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, said: str
) -> None:
    """Ubuntu 24.04 needs a loaded profile before ordinary users can run bubblewrap."""
    stand_in(tmp_path, monkeypatch, f"sys.exit({said!r})")
    told = sandbox_unavailable_reason() or ""
    assert told.startswith(f"bubblewrap does not work here ({said}); on Ubuntu 24.04")
    assert "apt install apparmor-profiles" in told
    assert "apparmor_parser -r /etc/apparmor.d/bwrap-userns-restrict" in told


@sandboxed
def test_resolv_conf_symlink_target_is_visible_with_network_access(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On WSL, `/etc/resolv.conf` points to a folder outside the sandbox."""
    (tmp_path / "mnt").mkdir(mode=0o755)
    (tmp_path / "mnt/servers").write_text("nameserver 127.0.0.1")
    (tmp_path / "resolv.conf").symlink_to("mnt/servers")
    monkeypatch.setattr(
        "roost.proplet.runtimes.program.sandbox_mounts._RESOLVER", str(tmp_path / "resolv.conf")
    )
    command = ["/bin/cat", str(tmp_path / "mnt/servers")]
    assert run(allowed_program(tmp_path, command), tmp_path).exit_code == 1
    assert run(allowed_program(tmp_path, command, network=True), tmp_path).exit_code == 0


@root
def test_a_program_is_in_the_groups_of_its_devices(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Files in /dev/dri have their own groups; the root group is never granted."""
    (tmp_path / "dri").mkdir()
    for name, group in (("card0", 44), ("renderD128", 105)):
        (tmp_path / "dri" / name).touch()
        os.chown(tmp_path / "dri" / name, 0, group)
    monkeypatch.setattr(
        "roost.proplet.runtimes.program.run_as_user.GPU_FILES", (str(tmp_path / "dr*"),)
    )
    for name, own in ((None, ()), ("nobody", (65534,))):
        user = resolve_user("x", entry(tmp_path, ["/bin/true"], devices=["gpu"], user=name))
        assert user is not None
        assert user.groups == (44, 105, *own)
