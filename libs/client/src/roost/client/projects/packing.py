"""Packing a project folder into a signed bundle."""

import hashlib
import os
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING

from pydantic import ValidationError
from roost.client.errors import UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.state.service_faults import Notify
from roost.images.signature import ImageDigests, sign
from roost.protocol.task.projects import digest_to_sign, format_project
from roost.protocol.task.request import MAX_DEADLINE_S
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.wire.message import summarize_validation_error

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
    from roost.client.projects.attachments import LocalAttachments
    from roost.projects.arguments import Arguments


@dataclass(frozen=True)
class Project:
    """A folder of Python code to send to devices, for `tasks.launch` and the option `project`.

    Attributes:
        folder: The folder, which has a pyproject.toml or a requirements.txt.
        signing_key: The ECDSA P-256 key to sign it with, for devices that trust this signer.
        approval_timeout_s: How long to wait until enough owners have approved it.
        args: The script's command-line arguments, after those in `[tool.roost]`.
        settings_file: The experiment file in use, which is not packed, or None.
    """

    folder: str | os.PathLike[str]
    signing_key: "EllipticCurvePrivateKey | None" = field(default=None, repr=False)
    approval_timeout_s: float = MAX_DEADLINE_S
    args: Sequence[str] = ()
    settings_file: Path | None = None

    def add_variable_arguments(self, hyperparams: Mapping[str, object]) -> dict[str, object]:
        """Return the hyperparameters with the values in `args` that the project lets vary."""
        from roost.client.projects import arguments, folder  # noqa: PLC0415 - slow

        settings = folder.read_project(Path(self.folder)).settings.model_dump()
        declared, values = arguments.declare_arguments(settings, self.args)
        return arguments.merge_hyperparams(declared, values, hyperparams)


@dataclass(frozen=True)
class PackedProject:
    """A project that is ready to be delivered.

    Attributes:
        name: The project's name.
        digest: The SHA-256 of its bundle.
        bundle: The archive.
        signature: Its signature in DER, or None.
        approval_timeout_s: How long to wait for the owners.
        uses_data_folder: Whether its code appears to call `fl.data_folder`.
        arguments: The arguments that an approval covers, or None.
        values: The request's hyperparameters, including the values of variable arguments.
        attachments: Its base models and large files, or None.
        left_out_warning: The warning about files that may be missing from it, or None.
    """

    name: str
    digest: str
    bundle: bytes = field(repr=False)
    signature: bytes | None
    approval_timeout_s: float
    uses_data_folder: bool
    arguments: "Arguments | None" = None
    values: Mapping[str, object] = field(default_factory=dict)
    attachments: "LocalAttachments | None" = None
    left_out_warning: str | None = None

    @property
    def image(self) -> str:
        """The image that runs this version on the devices that have approved it."""
        return PROGRAM_SCHEME + self.digest

    def __str__(self) -> str:
        """Return the name and the abbreviated digest."""
        return format_project(self.name, self.digest)


def names_folder(image: object) -> bool:
    """Return whether a user's image argument is a local folder."""
    return isinstance(image, str | os.PathLike) and os.path.isdir(image)  # noqa: PTH112 - any length


def pack_project(
    project: Project,
    datasets: Iterable[str],
    note: Notify,
    *,
    gpu: bool = False,
    must_train: bool = False,
    installed: Collection[str] = (),
    hyperparams: Mapping[str, object] | None = None,
    task_args: Sequence[str] = (),
) -> PackedProject:
    """Pack a project, and report its files.

    Args:
        project: The project.
        datasets: The mounts to request, besides those in the project's settings.
        note: Receives the list of files.
        gpu: Whether to request the GPUs, even if the project's settings do not.
        must_train: Whether to reject a project that does not use `roost.train`.
        installed: The digests that the devices can already run.
        hyperparams: The hyperparameters of a training request.
        task_args: The arguments of a task, which reach a script that has no launcher.

    Raises:
        UsageError: If the project is invalid, or its dependencies cannot be pinned.
    """
    from roost.client.projects import arguments as command_line  # noqa: PLC0415
    from roost.client.projects.folder import read_project  # noqa: PLC0415 - slow, and rarely needed
    from roost.client.projects.lock_file import choose_declaration, lock_dependencies  # noqa: PLC0415
    from roost.client.projects.requirements import Declaration, describe_omitted_extras  # noqa: PLC0415
    from roost.projects.bundle import Bundle  # noqa: PLC0415
    from roost.projects.manifest import ProjectManifest  # noqa: PLC0415

    folder = read_project(Path(project.folder), project.settings_file)
    if must_train and not folder.is_training:
        raise UsageError(
            f"no script in {project.folder} joins a round: add `import roost.train as fl`, and "
            "`with fl.round(model, samples=n):` around the training loop"
        )
    words = (*project.args, *(() if folder.is_training else task_args))
    arguments, values = command_line.declare_arguments(
        folder.settings.model_dump(), words, is_training=folder.is_training
    )
    values = command_line.merge_hyperparams(arguments, values, hyperparams or {})
    attachments = folder.collect_attachments(note)
    python = str(folder.pyproject.get("project", {}).get("requires-python", ""))

    def encode(declared: Declaration) -> bytes:
        lock = lock_dependencies(folder.path, declared, python, note)
        private = (*lock.private, *lock.source_only)
        requirements = replace(declared.dependencies, private=private).encode()
        manifest = ProjectManifest(
            name=folder.name,
            entry=folder.entry,
            launcher="roost.train" if folder.is_training else None,
            python=python or (">=3.11" if requirements else ""),
            requirements=requirements,
            pins=lock.pins,
            datasets=tuple(sorted({*datasets, *folder.settings.datasets})),
            network=folder.settings.network,
            gpu=gpu or folder.settings.gpu,
            arguments=arguments,
            attachments=attachments.manifest if attachments else None,
        )
        bundle = Bundle(manifest, folder.files).encode()
        # Stored: 0.3.0
        if lock.source_only and installed:  # That release sent no pins; its approvals stay valid.
            unpinned = {"pins": (), "requirements": declared.dependencies.encode()}
            earlier = Bundle(manifest.model_copy(update=unpinned), folder.files).encode()
            bundle = earlier if hashlib.sha256(earlier).hexdigest() in installed else bundle
        return bundle

    try:
        bundle = encode(
            choose_declaration(
                folder,
                python,
                lambda declared: hashlib.sha256(encode(declared)).hexdigest() in installed,
                note,
            )
        )
    except (OSError, ValueError) as error:
        reason = summarize_validation_error(error) if isinstance(error, ValidationError) else error
        raise UsageError(f"cannot pack {project.folder}: {reason}") from None
    digest, key = hashlib.sha256(bundle).hexdigest(), project.signing_key
    signed = (
        None if key is None else sign(key, ImageDigests(digest_to_sign(digest)), None).signature
    )
    packed = PackedProject(
        folder.name,
        digest,
        bundle,
        signed,
        project.approval_timeout_s,
        folder.uses_data_folder,
        arguments,
        values,
        attachments,
        folder.left_out_warning,
    )
    note(f"project {packed}: runs {folder.entry}")
    note(f"  image: {packed.image}")
    for line in (
        *folder.describe(),
        *describe_omitted_extras(folder),
        *command_line.describe_arguments(arguments),
        *(attachments.describe() if attachments else ()),
    ):
        note(f"  {line}")
    for warning in command_line.warn_unread_hyperparams(folder.files, arguments, values):
        NoticeReporter.of(note).warn(warning)
    return packed
