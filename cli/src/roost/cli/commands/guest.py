"""`roost guest run`: run a Wasm program on this machine, with the limits of a proplet."""

import shutil
import sys
import tempfile
from pathlib import Path

import click
from pydantic import ValidationError
from roost.cli import success
from roost.cli.errors import UsageProblem
from roost.cli.field_options import Row, field_options, in_parts
from roost.cli.options import Call, local, pairs, together
from roost.client.images import check_module
from roost.proplet.guest import GuestOutcome, GuestRun, ModuleCache, run_guest
from roost.protocol.task.request import Limits
from roost.protocol.task.state import TaskStatus
from roost.wire.message import describe

_LIMITS = {
    "memory_mb": Row("--memory-mb", "Limit of the program's memory, in MiB."),
    "wall_s": Row("--wall-s", "Kill the program after this many seconds.", "no limit"),
    "out_mb": Row("--out-mb", "Limit of all files in /out together, in MiB."),
    "stdout_mb": Row("--stdout-mb", "Limit of standard output and of standard error, in MiB each."),
}


@click.group(name="guest")
def group() -> None:
    """Run a Wasm program on this machine, without a broker."""


@group.command("run")
@click.argument("app", type=click.Path(path_type=Path))
@click.argument("args", nargs=-1)
@click.option(
    "--in",
    "inputs",
    multiple=True,
    metavar="[NAME=]FILE",
    help="Give the program this file as /in/NAME. Can be repeated.",
)
@click.option(
    "--data",
    "mounts",
    multiple=True,
    metavar="[MOUNT=]DIR",
    help="Let the program read this folder at /data/MOUNT. Can be repeated.",
)
@click.option(
    "--env",
    "env",
    multiple=True,
    metavar="K=V",
    help="Set an environment variable. Can be repeated.",
)
@click.option(
    "--out",
    type=click.Path(path_type=Path),
    help="New or empty folder that gets the files of /out.",
)
@click.option(
    "--keep",
    type=click.Path(path_type=Path, file_okay=False),
    help="Let the program read and change this folder as /keep. It is made if it is missing.",
)
@click.option(
    "--checkpoint",
    type=click.Path(path_type=Path, file_okay=False),
    help="Let the program save how far it is in this folder, as /checkpoint, and go on from there "
    "when you run it again. It is made if it is missing.",
)
@together(*field_options(Limits, _LIMITS))
@local
def run(
    call: Call,
    app: Path,
    args: tuple[str, ...],
    inputs: tuple[str, ...],
    mounts: tuple[str, ...],
    env: tuple[str, ...],
    out: Path | None,
    keep: Path | None,
    checkpoint: Path | None,
    **limits: float | None,
) -> int:
    """Run APP, a wasm32-wasi program, with ARGS.

    The program's output is printed. The files that it writes to /out are listed, and kept with
    --out.
    """
    if not app.is_file():
        raise UsageProblem(f"there is no file {app}")
    check_module(app)
    if out is not None and out.exists() and (not out.is_dir() or any(out.iterdir())):
        raise UsageProblem(f"{out} is not an empty folder: name a new one with --out")
    for written in filter(None, (keep, checkpoint)):
        written.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="roost-guest-") as folder:
        work = Path(folder)
        wanted = GuestRun(
            image=app,
            out=work / "out",
            stdout=work / "stdout",
            args=args,
            env=pairs("--env", env),
            inputs=_gather(inputs, work / "in"),
            mounts=_folders(mounts),
            keep=keep,
            checkpoint=checkpoint,
            **_limits(limits).model_dump(),
        )
        outcome = run_guest(
            wanted, ModuleCache(work / "cache"), on_output=None if call.out.as_json else _print
        )
        files = _outputs(wanted.out, out)
        stdout = wanted.stdout.read_text(errors="replace") if wanted.stdout.exists() else ""
    return _tell(call, outcome, files, stdout)


def _limits(given: dict[str, float | None]) -> Limits:
    try:
        return Limits.model_validate(in_parts(given, {}))
    except ValidationError as problem:  # such as nan
        raise UsageProblem(f"limits: {describe(problem)}") from problem


def _gather(given: tuple[str, ...], folder: Path) -> Path | None:
    """Copy the inputs into one folder under their names; None if there are none."""
    if not given:
        return None
    folder.mkdir()
    for text in given:
        name, equals, path = text.partition("=")
        source = Path(path if equals else text)
        target = folder / (name if equals else source.name)
        if not source.is_file():
            raise UsageProblem(f"--in {text}: there is no file {source}")
        if target.parent != folder or target.exists():
            raise UsageProblem(
                f"--in {text}: {target.name!r} is not a valid name in /in, or is given twice"
            )
        shutil.copyfile(source, target)
    return folder


def _folders(given: tuple[str, ...]) -> dict[str, Path]:
    """Mounts by name; a folder given without a name gets its own."""
    found: dict[str, Path] = {}
    for text in given:
        name, equals, path = text.partition("=")
        folder = Path(path if equals else text)
        if not folder.is_dir():
            raise UsageProblem(f"--data {text}: there is no folder {folder}")
        found[name if equals else folder.resolve().name] = folder
    return found


def _print(stream: str, chunk: bytes) -> None:
    """Pass on what the guest prints, as it comes."""
    target = sys.stdout.buffer if stream == "stdout" else sys.stderr.buffer
    target.write(chunk)
    target.flush()


def _outputs(produced: Path, keep: Path | None) -> list[dict[str, object]]:
    """What is in /out, copied to `keep` if that was wanted; links could lead anywhere."""
    for link in [p for p in produced.rglob("*") if p.is_symlink()]:
        link.unlink()
    files = sorted(p for p in produced.rglob("*") if p.is_file())
    if keep is not None:
        shutil.copytree(produced, keep, dirs_exist_ok=True)
    return [{"file": str(p.relative_to(produced)), "size": p.stat().st_size} for p in files]


def _tell(call: Call, outcome: GuestOutcome, files: list[dict[str, object]], stdout: str) -> int:
    usage = outcome.usage.model_dump(exclude_none=True)
    failed = outcome.reason is not None
    result: dict[str, object] = {
        "outcome": (TaskStatus.FAILED if failed else TaskStatus.SUCCEEDED).value,
        "reason": outcome.reason.value if outcome.reason else None,
        "message": outcome.message or None,
        "exit_code": outcome.exit_code,
        "usage": usage,
        "files": files,
        "stdout": stdout,
        "stderr_tail": outcome.stderr_tail,
    }
    spent = ", ".join(f"{name} {value:.4g}" for name, value in usage.items())
    head = f"failed ({outcome.reason}): {outcome.message}" if failed else success.GUEST_RUN()
    if call.out.as_json:
        call.out.result(result)
        return 1 if failed else 0
    call.out.note(f"{head} [{spent}]" if spent else head)
    for file in files:
        call.out.note(f"  /out/{file['file']}: {file['size']} bytes")
    return 1 if failed else 0
