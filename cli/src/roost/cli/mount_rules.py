"""Reads a proplet's `mounts.toml`, and adds entries to it (rules GUEST-040 and following).

Existing lines stay as they are, but for the numbers of a budget: a new entry goes to the end, and
the file is replaced as a whole, so that a proplet never reads a part of it.
"""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from roost.chassis.blobs import file_sha256
from roost.chassis.files import write_whole
from roost.chassis.toml import read_toml
from roost.cli.editing import editing
from roost.cli.errors import UsageProblem
from roost.client_wasm import guest_digest, released_guests
from roost.proplet.core.data_grants import ANY, Grant, Limit, RulesInvalid, limits_of, read_grants
from roost.protocol.task.runtimes import PROGRAM_SCHEME

_DIGEST = re.compile(r"(?:sha256:|blob:[A-Za-z0-9._-]+/)([0-9a-f]{64})")
_VALUE = re.compile(rb"=[ \t]*[^\s#]+")


def digest_of(image: str) -> str:
    """How the file names what a task runs: `sha256:…`, `program:NAME`, or `*` for any.

    Raises:
        UsageProblem: the reference does not fix the program's content, as a tag does not.
    """
    if image in (ANY, "any"):
        return ANY
    if image.startswith(PROGRAM_SCHEME):
        return image
    found = _DIGEST.fullmatch(image)
    if found is not None:
        return f"sha256:{found[1]}"
    if image.startswith("oci://"):
        raise UsageProblem(
            f"{image} can change its content: name the digest of the Wasm file, sha256:…, which a "
            "proplet's refusal shows as well"
        )
    try:
        return f"sha256:{file_sha256(Path(image))}"
    except OSError as problem:
        raise UsageProblem(
            f"cannot read {image}: {problem.strerror}; name sha256:…, blob:…, program:…, a Wasm "
            "file, or any"
        ) from problem


def read(file: Path) -> tuple[Grant, ...]:
    """Its entries; none if there is no such file.

    Raises:
        UsageProblem: it has errors, or cannot be read.
    """
    try:
        return read_grants(str(file), file.read_bytes())
    except FileNotFoundError:
        return ()
    except OSError as problem:
        raise UsageProblem(f"cannot read {file}: {problem.strerror}") from problem
    except RulesInvalid as problem:
        raise UsageProblem(
            f"{problem}; correct the file by hand: no proplet starts with it as it is"
        ) from problem


def state_beside(file: Path) -> Path:
    """The state folder of the proplet whose file this is, as `roost up` and boards lay it out."""
    return file.absolute().parent.parent / "state"


def left_behind(file: Path) -> Iterator[Grant]:
    """Entries that let training guests of earlier releases read a mount that today's may not.

    Raises:
        UsageProblem: the file has errors, or cannot be read.
    """
    grants = read(file)
    released = {file_sha256(guest) for guest in released_guests()}
    open_now = {grant.mount for grant in grants if grant.images & {ANY, guest_digest()}}
    for grant in grants:
        if grant.images & released and grant.mount not in open_now:
            yield grant


def renew(file: Path, mount: str, images: list[str]) -> bool:
    """Allow images to read a mount on the same terms as the training guests that already may.

    Returns:
        Whether an entry was added.

    Raises:
        UsageProblem: If no training guest may read the mount, or the file has errors.
    """
    guests = {guest_digest(), *map(file_sha256, released_guests())}
    grants = [grant for grant in read(file) if grant.mount == mount and grant.images & guests]
    if not grants:
        raise UsageProblem(
            f"{file} lets no training guest read {mount!r}, so there is nothing to renew; leave "
            "out --renew and specify the terms, such as --topic"
        )
    # The strictest entry goes first, because a running proplet applies each one immediately.
    added = [
        add(
            file, mount, images, list(grant.topics), reports=grant.reports, sum_of=grant.sum_of,
            numbers=grant.numbers,
        )
        for grant in sorted(grants, key=lambda grant: (-(grant.sum_of or 0), not grant.numbers))
    ]  # fmt: skip
    return any(added)


def add(
    file: Path,
    mount: str,
    images: list[str],
    topics: list[str],
    *,
    reports: bool,
    sum_of: int | None = None,
    numbers: int | None = None,
    budget: Limit | None = None,
) -> Grant | None:
    """Add an entry to the file, and give its mount a budget or another one.

    Returns:
        The entry, or None if the file had it already.

    Raises:
        UsageProblem: the file has errors, or the entry would have.
    """
    with editing(file) as target:
        before = read(file)
        old = file.read_bytes() if before or file.exists() else b""
        try:
            last = {"sum_of": sum_of, "numbers": numbers}
            text = _entry(mount, images, topics, last, reports=reports).encode()
            (entry,) = read_grants("the new entry", text)
            read_grants(str(file), old + b"\n" + text)  # as a whole it may contradict itself
        except UnicodeEncodeError as problem:
            raise UsageProblem(f"{problem.object!r:.200} is not valid UTF-8") from problem
        except RulesInvalid as problem:
            raise UsageProblem(str(problem)) from problem
        had = limits_of(before).get(mount)
        is_new = (entry if had is None else entry.within(had)) not in before
        new = _lengthened(old, text) if is_new else old
        if budget is not None and budget != had:
            new = _with_budget(file, new, mount, budget)
        if new != old:
            try:
                write_whole(target, new)
            except OSError as problem:
                raise UsageProblem(f"cannot write {file}: {problem.strerror}") from problem
    return entry if is_new else None


def _lengthened(old: bytes, text: bytes) -> bytes:
    gap = b"\n" if old.endswith(b"\n") else b"\n\n"
    return old + gap + text if old else text


def _with_budget(file: Path, old: bytes, mount: str, budget: Limit) -> bytes:
    """The content of a file in which a mount has this budget.

    Raises:
        UsageProblem: its budgets are written in a way that only a person can change.
    """
    numbers = {"epsilon": budget.epsilon, "delta": budget.delta}
    document, places = read_toml(old)
    mounts = [table["mount"] for table in document.get("budget", [])]
    if mount in mounts:
        lines = old.split(b"\n")
        for name, number in numbers.items():
            if (line := places.get(("budget", mounts.index(mount), name))) is not None:
                lines[line - 1] = _VALUE.sub(b"= %r" % number, lines[line - 1], count=1)
        new = b"\n".join(lines)
    else:
        said = "".join(f"{name} = {number!r}\n" for name, number in numbers.items())
        new = _lengthened(old, f"[[budget]]\nmount = {_quoted(mount)}\n{said}".encode())
    with suppress(RulesInvalid):
        if limits_of(read_grants(str(file), new)).get(mount) == budget:
            return new
    raise UsageProblem(f"{file} does not have its budgets as [[budget]]: change it by hand")


def _entry(
    mount: str,
    images: list[str],
    topics: list[str],
    last: Mapping[str, int | None],
    *,
    reports: bool,
) -> str:
    lines = [
        "[[allow]]",
        f"mount = {_quoted(mount)}",
        f"images = [{', '.join(map(_quoted, images))}]",
        f"topics = [{', '.join(map(_quoted, topics))}]",
        *(["reports = true"] if reports else []),
        *(f"{name} = {value}" for name, value in last.items() if value is not None),
    ]
    return "".join(f"{line}\n" for line in lines)


def _quoted(text: str) -> str:
    """A text as a TOML string; JSON's escapes are among TOML's."""
    return json.dumps(text, ensure_ascii=False)
