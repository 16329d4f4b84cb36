"""`roost image push|pull|list|inspect`; signatures are in `commands/signing.py`."""

import functools
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
from roost.cli.commands import signing
from roost.cli.errors import CliError, UsageProblem
from roost.cli.image_views import COLUMNS, image_rows, module_row, tag_rows
from roost.cli.images import MAX_MB, ImageFinder, Reach, spoken
from roost.cli.options import Call, output_option, remote
from roost.cli.output import saving
from roost.cli.precompile import compile_on_proplets
from roost.cli.views import tell_if_cut
from roost.client.connection import image_reference
from roost.client.images import check_module, keep_image, offer_image
from roost.images.errors import ImageRefused
from roost.images.push import ACTIONS, push_image
from roost.images.reference import SCHEME, parse
from roost.images.talk import Talk
from roost.images.wasm import read_module


@click.group(name="image")
def group() -> None:
    """Push, pull, inspect and sign Wasm programs."""


def registries(command: Callable[..., Any]) -> Callable[..., Any]:
    """For commands that may fetch from a registry: adds the options, passes `reach` for them."""

    @click.option("--plain-http", is_flag=True, help="Connect to the registry without TLS.")
    @click.option(
        "--auth",
        type=click.Path(path_type=Path),
        envvar="ROOST_REGISTRY_AUTH",
        show_default="docker's own",
        help="File with logins for registries, in the form of docker's config.json.",
    )
    @click.option(
        "--ca",
        type=click.Path(path_type=Path),
        envvar="ROOST_REGISTRY_CA",
        help="PEM file with certificates to trust beside the system's.",
    )
    @click.option(
        "--max-mb",
        type=click.IntRange(min=1),
        default=MAX_MB,
        envvar="ROOST_IMAGES_MAX_MB",
        help="Refuse programs above this size, in MiB.",
    )
    @functools.wraps(command)
    def called(
        call: Call, plain_http: bool, auth: Path | None, ca: Path | None, max_mb: int, **more: Any
    ) -> Any:
        reach = Reach(call.timeout_s, plain_http, auth, ca, max_mb * 1024**2)
        return command(call, reach, **more)

    return called


@group.command("push")
@click.argument("app", type=click.Path(path_type=Path))
@click.argument("target", required=False, metavar="[oci://HOST/NAME:TAG]")
@click.option(
    "--compile",
    "precompile",
    is_flag=True,
    help="Compile it on all online proplets now, so that its first task or round starts sooner.",
)
@remote
@registries
def push(call: Call, reach: Reach, app: Path, target: str | None, *, precompile: bool) -> None:
    """Publish the Wasm program APP at the broker, or push it to an OCI registry.

    The command prints the reference for `--image` and `roost task launch`. A program at the broker
    is also copied into the state folder, and `roost up` publishes it again.
    """
    check_module(app)
    if target is not None:
        reference = _push_oci(app, target, reach)
    else:
        kept = keep_image(app, call.state.images, signing.keep_signature)
        with call.wire() as wire:
            reference = image_reference(offer_image(wire, kept).sha256)
    call.out.result({"image": reference, "file": str(app), "size": app.stat().st_size}, reference)
    if precompile:
        compile_on_proplets(call, reference)


def _push_oci(app: Path, target: str, reach: Reach) -> str:
    with spoken():
        where = parse(target)
        if where.digest is not None:
            raise UsageProblem(f"{target!r}: push to a tag; the digest follows from the content")
        with Talk(reach.to(target), where, ACTIONS) as talk:
            return str(push_image(talk, app.read_bytes()))


@group.command("pull")
@click.argument("image")
@output_option("a file named like the image")
@remote
@registries
def pull(call: Call, reach: Reach, image: str, output: Path | None) -> None:
    """Fetch IMAGE (oci://… or blob:…) into a file, and check its digest."""
    name = image.partition("@")[0].rpartition("/")[2].replace(":", "-")
    target = output or Path(f"{name}.wasm")
    with ImageFinder(call, reach).find(image) as found:
        with found.file.open("rb") as content, saving(target) as out:
            shutil.copyfileobj(content, out)
        if str(target) == "-":
            return
    call.out.result(
        {"image": found.reference, "file": str(target), "size": found.size}
        | {"sha256": found.content.sha256},
        f"{target}: {found.size} bytes, {found.reference}",
    )


@group.command("list")
@click.argument("repository", required=False, metavar="[oci://HOST/NAME]")
@remote
@registries
def list_(call: Call, reach: Reach, repository: str | None) -> None:
    """List the images at the broker and of its tasks, or the tags of a repository."""
    if repository is None:
        with call.wire() as wire, spoken():
            rows = image_rows(wire)
        tell_if_cut(call, rows)
        call.out.table(COLUMNS, rows, empty="no image here yet; offer one: roost image push")
        return
    with spoken():
        rows = tag_rows(reach.registry(repository), parse(repository))
    columns = ("tag", "image", "size", "signatures", "message")
    call.out.table(columns, rows, empty=f"{repository} has no tag")


@group.command("inspect")
@click.argument("image")
@remote
@registries
def inspect(call: Call, reach: Reach, image: str) -> None:
    """Show digest, size, imports and exports of IMAGE (oci://…, blob:… or a file)."""
    with ImageFinder(call, reach).find(image) as found:
        row: dict[str, object] = {
            "image": found.reference,
            "sha256": found.content.sha256,
            "manifest": found.content.manifest,
            "size": found.size,
            "signatures": len(found.signatures),
        }
        try:
            row |= module_row(read_module(found.file.read_bytes()))
        except ImageRefused as problem:
            raise CliError(f"{image}: {problem}") from problem
    if not image.startswith(SCHEME):
        del row["manifest"]
    call.out.result(row, "\n".join(_told(name, value) for name, value in row.items()))


def _told(name: str, value: object) -> str:
    if isinstance(value, list):
        value = "".join(f"\n  {item}" for item in value) or "none"
    if isinstance(value, bool):
        value = "yes" if value else "no"
    return f"{name}: {'-' if value is None else value}"


signing.add_to(group, registries)
