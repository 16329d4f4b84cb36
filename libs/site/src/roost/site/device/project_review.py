"""The text of a project's review, in which nothing that would run can hide (PROJ-011)."""

import difflib
import hashlib
import re
import shlex
from collections.abc import Iterator, Sequence
from typing import Final

from roost.projects.attachments import PICKLE_SUFFIXES, Attachments, format_size
from roost.projects.bundle import Bundle
from roost.projects.dependencies import Dependencies
from roost.projects.manifest import ProjectManifest
from roost.proplet.runtimes.program.package_plans import PackagePlan

# Letters and marks that count as printable, but that terminals draw as nothing.
_INVISIBLE: Final = re.compile(
    r"[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u2800\u3164\ufe00-\ufe0f\uffa0"
    r"\U000e0100-\U000e01ef]"
)
_LONG_GAP: Final = re.compile(r"[ \t]{60,}")
_MAX_COMPARISONS: Final = 25_000_000


def describe_requests(manifest: ProjectManifest, before: ProjectManifest | None) -> Iterator[str]:
    """Yield what a project runs and may access, marking changes since the approved version."""
    earlier = _requests(before or manifest)
    for title, value in _requests(manifest).items():
        change = "" if value == earlier[title] else f"   CHANGED, was: {earlier[title]}"
        yield reveal(f"  {title + ':':<14}{value}{change}")


def describe_changes(bundle: Bundle, before: Bundle | None) -> Iterator[str]:
    """Yield the dependencies and files as a diff. Without `before`, every line is new."""
    old_files = before.files if before else {}
    old_packages = _dependencies(before.manifest) if before else []
    if (packages := _dependencies(bundle.manifest)) != old_packages:
        yield from ("", "=== dependencies", *_diff(old_packages, packages, context=0))
    old_attached = _attachments(before.manifest) if before else []
    if (attached := _attachments(bundle.manifest)) != old_attached:
        yield from ("", "=== models and large files (content not shown)")
        yield from _diff(old_attached, attached, context=0)
    for path in sorted({*old_files, *bundle.files}):
        old, new = old_files.get(path), bundle.files.get(path)
        if old != new:
            change = (
                "new file" if old is None else "deleted file" if new is None else "changed file"
            )
            yield from ("", f"=== {change} {reveal(path)}")
            yield from list(_diff(_lines(old), _lines(new))) or ["(empty, or only line endings)"]


def describe_plan(device: str, plan: PackagePlan, before: PackagePlan | None) -> Iterator[str]:
    """Yield a device's packages as a diff. Without `before`, every line is new."""
    yield f"=== packages {plan.digest[:12]} on {device}, for Python {plan.python}"
    changes = list(_diff(before.describe() if before else [], plan.describe(), context=0))
    yield from changes or ["(unchanged)" if before else "(none)"]


def reveal(line: str) -> str:
    """Replace control, bidirectional and invisible characters with their code points."""
    line = _LONG_GAP.sub(lambda gap: f"<{len(gap[0])} blanks>", line)
    if line.isascii() and line.isprintable():
        return line
    return "".join(
        char
        if char == "\t" or (char.isprintable() and not _INVISIBLE.match(char))
        else f"<U+{ord(char):04X}>"
        for char in line
    )


def _requests(manifest: ProjectManifest) -> dict[str, str]:
    fixed = manifest.arguments.fixed if manifest.arguments else ()
    launcher = f"-m {manifest.launcher} " if manifest.launcher else ""
    return {
        "Runs": f"python {launcher}{manifest.entry} {shlex.join(fixed)}".rstrip(),
        "May vary": _describe_variable(manifest),
        "Python": manifest.python or "any version",
        "Datasets": ", ".join(manifest.datasets) or "(none)",
        "Network": "yes" if manifest.network else "no",
        "GPU": "yes" if manifest.gpu else "no",
    }


def _dependencies(manifest: ProjectManifest) -> list[str]:
    declared = Dependencies.decode(manifest.requirements)
    lines = [f"requires {requirement}" for requirement in declared.requirements]
    lines += [f"constrains {constraint}" for constraint in declared.constraints]
    lines += [f"needs the author's files or your own build of {name}" for name in declared.private]
    for pin in manifest.pins:
        hashes = hashlib.sha256("".join(pin.hashes).encode()).hexdigest()[:32]
        marker = f" if {pin.marker}" if pin.marker else ""
        lines.append(f"author pinned {pin.name}=={pin.version} (hashes {hashes}){marker}")
    return lines


def _describe_variable(manifest: ProjectManifest) -> str:
    if manifest.arguments is None:
        return "no argument" if manifest.launcher else "any argument, as free text"
    rules = (f"{item.name} ({item.describe()})" for item in manifest.arguments.variable)
    return "; ".join(rules) or "no argument"


def _attachments(manifest: ProjectManifest) -> list[str]:
    attachments, lines = manifest.attachments or Attachments(), []
    files = [(file.path, file) for file in attachments.files]
    for model in attachments.repositories:
        lines.append(
            f"Hugging Face model {model.name} ({format_size(model.files)}): the author's copy of "
            f"{model.revision}, commit {model.commit}"
        )
        files += [(f"{model.name}: {file.path}", file) for file in model.files]
    for name, file in files:
        risk = "; may be a pickle, which can run code" * name.lower().endswith(PICKLE_SUFFIXES)
        lines.append(f"{name} ({format_size([file])}{risk}) sha256:{file.sha256}")
    return lines


def _lines(content: bytes | None) -> list[str]:
    """Split a file where Python does, which includes a lone carriage return."""
    if content and b"\0" in content:
        digest = hashlib.sha256(content).hexdigest()
        return [f"BINARY, cannot be reviewed here: {len(content)} bytes, sha256:{digest}"]
    lines = (content or b"").replace(b"\r\n", b"\n").splitlines(keepends=True)
    return [line.removesuffix(b"\n").decode(errors="surrogateescape") for line in lines]


def _diff(old: Sequence[str], new: Sequence[str], context: int = 3) -> Iterator[str]:
    if len(old) * len(new) > _MAX_COMPARISONS:  # difflib takes quadratic time
        lines = ["@@ too long to compare; the whole file follows @@", *(f"+{line}" for line in new)]
    else:
        lines = list(difflib.unified_diff(old, new, n=context, lineterm=""))[2:]
    return map(reveal, lines)
