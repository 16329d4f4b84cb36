"""`roost init`: create a training project, or the manifest for an existing script."""

import os
import re
import shlex
from collections.abc import Iterator, Mapping
from importlib.util import find_spec
from pathlib import Path
from typing import Final

import click
from roost.cli.options import CommandContext, with_local_options
from roost.cli.scaffolding.manifest import Manifest
from roost.cli.scaffolding.new_project import ENTRY, FRAMEWORKS, SAMPLE_TABLE, render_files
from roost.cli.scaffolding.script_imports import ScriptScan, find_packages, scan_script
from roost.client.demo import MOUNT
from roost.client.errors import UsageError
from roost.client.projects.folder import find_entry_candidates
from roost.client.projects.selection import select_files
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import Note, NoteCallback

_MANIFEST: Final = "pyproject.toml"
_DEPENDENCY_FILES: Final = ("requirements.txt", "setup.py")
_DEFAULT_FRAMEWORK: Final = "sklearn"
_ROUNDS: Final = 5
_MAX_NAME_CHARS: Final = 32
_EXPERIMENT_COMMENT: Final = (
    "Flags of `roost try`, `experiment start` and `tune`. The command line overrides them."
)


@click.command("init")
@click.argument("path", type=click.Path(path_type=Path), default=".")
@click.option(
    "--framework",
    type=click.Choice(list(FRAMEWORKS)),
    show_default=_DEFAULT_FRAMEWORK,
    help="Library that a new project trains with.",
)
@with_local_options
def init(call: CommandContext, path: Path, framework: str | None) -> None:
    """Create a training project, or a manifest for a script.

    PATH is the project's folder, by default this one. A new project has a script and sample data,
    and runs unchanged in `roost try` and on devices.

    If PATH is a script, or a folder that has one, only pyproject.toml is written, with the packages
    that the script imports. Existing files and settings are never replaced.
    """
    folder, script = _locate(path, is_new=framework is not None)
    manifest = Manifest(folder / _MANIFEST)
    name = _normalize(str(manifest.get("project.name") or folder.resolve().name)) or "project"
    name = name[:_MAX_NAME_CHARS].rstrip("-")
    experiment: dict[str, object] = {"dataset": name, "rounds": _ROUNDS, "fresh": True}
    if script is None:
        template = FRAMEWORKS[framework or _DEFAULT_FRAMEWORK]
        files, entry, packages = render_files(template, folder), ENTRY, template.requirements
        experiment["set"] = template.hyperparams
        if SAMPLE_TABLE not in files:
            call.out.note(f"{folder / 'data'} has your own files; name their columns in dataset.py")
    else:
        files, entry = {}, Path(os.path.relpath(script, folder)).as_posix()
        scan = scan_script(script.absolute(), folder.absolute())
        packages = find_packages(scan.libraries, call.out.note)
        if "data_folder" not in scan.calls:  # Otherwise each device would need that dataset.
            del experiment["dataset"]
        dataset = str(manifest.get("tool.roost.experiment.dataset") or MOUNT)
        for advice in _advise_on_script(script, scan, dataset):
            call.out.note(advice)
    _declare_packages(manifest, name, packages, call.out.note)
    if (declared := manifest.get("tool.roost.entry")) and Path(str(declared)) != Path(entry):
        raise UsageError(
            f"{manifest.path} already has the entry point {declared!r}; change it there, or use "
            f"another folder for {entry}"
        )
    manifest.add_keys("tool.roost", {"entry": entry})
    if manifest.get("tool.roost.experiment") is None:
        manifest.add_keys("tool.roost.experiment", experiment, _EXPERIMENT_COMMENT)
    _write(call, manifest, files, list(_next_steps(manifest, packages)))


def _locate(path: Path, *, is_new: bool) -> tuple[Path, Path | None]:
    """Return the project's folder and its script, which is None for a new project."""
    if path.is_dir() or not (path.exists() or path.suffix == ".py"):
        return path, None if is_new else _find_script(path)
    if path.suffix != ".py" or not path.is_file():
        raise UsageError(f"{path} is not a Python script; name an existing .py file, or a folder")
    if is_new:
        raise UsageError(f"--framework is for a new project; omit it to use {path}")
    # The project may be above the script, but not above the working directory.
    script = Path(os.path.relpath(path))
    above = () if ".." in script.parts else script.parents
    names = (_MANIFEST, *_DEPENDENCY_FILES)
    projects = (folder for folder in above if any((folder / name).is_file() for name in names))
    return next(projects, path.parent), path


def _find_script(folder: Path) -> Path | None:
    """Return the script that packing would choose, or None if the folder has no scripts."""
    entry = Manifest(folder / _MANIFEST).get("tool.roost.entry")
    if entry and (folder / str(entry)).is_file():
        return folder / str(entry)
    try:
        files = select_files(folder.resolve(), ())[0] if folder.is_dir() else {}
    except (OSError, ValueError) as error:
        raise UsageError(
            f"cannot look for a script in {folder}: {error}. Name the training script, or a folder "
            "for a new project"
        ) from None
    scripts = [folder / name for name in find_entry_candidates(files)]
    if len(scripts) > 1:
        names = abbreviate_names(list(map(str, scripts)))
        raise UsageError(f"name the training script ({names}), or a folder for a new project")
    return next(iter(scripts), None)


def _advise_on_script(script: Path, scan: ScriptScan, dataset: str) -> Iterator[str]:
    """Yield the edits that a script needs for federated training."""
    calls = scan.calls if "roost" in scan.libraries else set()
    if not calls & {"round", "rounds"}:
        yield (
            f"{script} does not join a round yet: add `import roost.train as fl`, and wrap the "
            "training code in `with fl.round(model, samples=n):`"
        )
    if "data_folder" not in calls:
        yield (
            "data files are not sent to devices: if the script reads any, open them in "
            '`fl.data_folder("data")`, which is ./data here. Each device then offers its own '
            f"folder with `roost data add FOLDER --dataset {dataset}`"
        )
    if not calls & {"shard", "partition"}:
        yield "all simulated devices would have the same rows: partition them with `fl.shard(data)`"


def _declare_packages(
    manifest: Manifest, name: str, packages: Mapping[str, str], note: NoteCallback
) -> None:
    """Add the missing dependencies, unless that would hide those that are declared elsewhere."""
    listed = manifest.get("project.dependencies") or []
    if not isinstance(listed, list):
        raise UsageError(f"{manifest.path}: `dependencies` must be a list")
    candidates = () if listed else map(manifest.path.with_name, _DEPENDENCY_FILES)
    other_file = next(filter(Path.is_file, candidates), None)
    text = other_file.read_text(errors="replace") if other_file else " ".join(map(str, listed))
    declared = set(map(_normalize, re.findall(r"[\w.-]+", text)))
    missing = sorted({p for p in packages.values() if _normalize(p) not in declared})
    is_dynamic = "dependencies" in (manifest.get("project.dynamic") or ())
    if other_file is not None:
        if missing:
            note(Note.warning(f"{other_file} does not list {', '.join(missing)}"))
    elif not listed and (is_dynamic or manifest.get("tool.poetry")):
        note(
            Note.warning(
                f"Roost cannot read the dependencies in {manifest.path}; list them in "
                f"requirements.txt: {', '.join(missing) or 'none'}"
            )
        )
    elif manifest.get("project") is None:
        manifest.add_keys("project", {"name": name, "version": "0.1.0", "dependencies": missing})
    else:
        manifest.add_dependencies(missing)


def _normalize(name: str) -> str:
    """Return a package's or project's name in lower case, with dashes between its words."""
    return "-".join(re.findall(r"[a-z0-9]+", name.lower()))


def _next_steps(manifest: Manifest, packages: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the commands that lead to a trained model, each with its purpose."""
    folder = manifest.path.parent
    is_bare = folder.parts and not folder.is_absolute() and folder.parts[0] != ".."
    project = shlex.quote(f"./{folder}" if is_bare else str(folder))
    if absent := [package for module, package in packages.items() if not find_spec(module)]:
        yield f"pip install {' '.join(absent)}", "unless your Python has them"
    yield f"roost try {project}", "simulate it"
    dataset = manifest.get("tool.roost.experiment.dataset")
    yield (
        f"roost data add FOLDER --dataset {dataset or MOUNT}",
        f"on each enrolled device, offer its data{'' if dataset else ', if the script reads any'}",
    )
    yield f"roost experiment start {project} --on DEVICES", "send it to them; DEVICES is A,B,…"
    yield "roost program review", "on each device, read the code"
    yield "roost program approve", "on each device, let it train"


def _write(
    call: CommandContext, manifest: Manifest, files: dict[str, bytes], steps: list[tuple[str, str]]
) -> None:
    """Write the new files and the manifest, then print them and the next commands."""
    folder = manifest.path.parent
    if taken := [file for file in files if os.path.lexists(folder / file)]:
        raise UsageError(f"{folder / taken[0]} already exists; name another folder")
    for file, content in files.items():
        (folder / file).parent.mkdir(parents=True, exist_ok=True)
        (folder / file).write_bytes(content)
    is_changed, is_new = manifest.content != manifest.original, not manifest.path.exists()
    if is_changed:
        manifest.path.write_bytes(manifest.content)
    created = [*files, *[_MANIFEST] * is_new]
    lines = [f"created {folder / file}" for file in created]
    if not is_new:
        lines.append(f"extended {manifest.path}" if is_changed else f"{manifest.path} is unchanged")
    width = max(len(command) for command, _ in steps)
    lines += ["", "Next:", *(f"  {command:{width}}  # {purpose}" for command, purpose in steps)]
    result = {
        "folder": str(folder.absolute()),
        "created": created,
        "extended": [_MANIFEST] * (is_changed and not is_new),
        "next": [command for command, _ in steps],
    }
    call.out.result(result, "\n".join(lines))
