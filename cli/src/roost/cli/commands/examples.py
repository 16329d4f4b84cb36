"""`roost examples`: copy the manual's example files out of the installed package."""

import shutil
from pathlib import Path

import click
from roost.cli.options import CommandContext, with_local_options
from roost.client.errors import RoostError

_PACKAGED_DIR = Path(__file__).resolve().parents[1] / "examples"
_CHECKOUT_DIR = Path(__file__).resolve().parents[5] / "examples"


@click.command("examples")
@click.argument("folder", type=click.Path(path_type=Path, file_okay=False), default="examples")
@with_local_options
def examples(call: CommandContext, folder: Path) -> None:
    """Copy the example guests, scripts and tables into FOLDER.

    FOLDER defaults to ./examples. Existing files are left unchanged.
    """
    source = next(
        (path for path in (_PACKAGED_DIR, _CHECKOUT_DIR) if (path / "word-count").is_dir()), None
    )
    if source is None:
        raise RoostError("this installation has no examples: they come with the package `roost`")
    copied = 0
    for file in sorted(source.rglob("*")):
        target = folder / file.relative_to(source)
        if file.is_file() and "__pycache__" not in file.parts and not target.exists():
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, target)
            copied += 1
    call.out.result(
        {"folder": str(folder.absolute()), "copied": copied},
        f"the examples are in {folder} ({copied} files copied)",
    )
