"""Reproducible builds of WebAssembly guests from C.

Each directory with guests has a `build.py` that declares them and calls this module. The compiler
is the `ziglang` version pinned in the `guest` dependency group; other versions produce different
bytes. With an empty cache (ZIG_GLOBAL_CACHE_DIR), the first build also compiles libc (about 30 s).
"""

import argparse
import hashlib
import importlib.metadata
import os
import platform
import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]

FLAGS = (
    "-std=c23",
    "-O3",
    "-s",
    "-Wall",
    "-Wextra",
    "-Werror",
    # A fused multiply-add rounds once instead of twice: results would differ between machines.
    "-ffp-contract=off",
    "-fno-sanitize=all",
)
SCALAR_FLAGS = ("-target", "wasm32-wasi")
WASM_FLAGS = (*SCALAR_FLAGS, "-msimd128")
# Each baseline CPU has 128-bit SIMD, like Wasm.
NATIVE_FLAGS = {
    "x86_64": ("-target", "x86_64-linux-musl", "-mcpu=x86_64"),
    "aarch64": ("-target", "aarch64-linux-musl", "-mcpu=generic"),
}


class BuildError(Exception):
    """The build failed, or the committed guest does not match its source."""


def pinned_compiler() -> str:
    """Return the `ziglang` version that the repository's pyproject.toml pins."""
    groups = tomllib.loads((ROOT / "pyproject.toml").read_text())["dependency-groups"]
    requirement: str = groups["guest"][0]
    return requirement.removeprefix("ziglang==")


def check_compiler() -> None:
    """Raise `BuildError` unless the pinned compiler is the installed one."""
    pinned = pinned_compiler()
    try:
        installed = importlib.metadata.version("ziglang")
    except importlib.metadata.PackageNotFoundError:
        installed = "none"
    if installed != pinned:
        text = f"ziglang {pinned} is required, found {installed}; use `uv run --group guest`"
        raise BuildError(text)


def compile_c(folder: Path, arguments: Sequence[str], output: Path, mode: int = 0o644) -> None:
    """Compile C files into `output`, which is replaced only if the build succeeds.

    Args:
        folder: The compiler's working directory. File names are relative to it, so that no
            absolute path ends up in the output.
        arguments: Compiler flags and file names.
        output: The file to write.
        mode: The output file's permissions.

    Raises:
        BuildError: If the compiler is not the pinned version, or compilation fails.
    """
    check_compiler()
    output.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=output.parent) as staging:
        built = Path(staging) / output.name
        result = subprocess.run(  # noqa: S603 - the compiler and our own file names
            [sys.executable, "-m", "ziglang", "cc", *arguments, "-o", str(built)],
            cwd=folder,
            capture_output=True,
            text=True,
            check=False,
        )
        if result.returncode != 0:
            raise BuildError(result.stderr)
        built.chmod(mode)
        built.replace(output)


@dataclass(frozen=True)
class Guest:
    """A committed Wasm module, with a file beside it that records its digests."""

    source: Path
    """The directory that holds the guest's C files."""
    module: Path
    shared: tuple[Path, ...] = ()
    """C files of another guest that this one also compiles."""
    flags: tuple[str, ...] = WASM_FLAGS

    def without_simd(self) -> "Guest":
        """Return the build for engines without working SIMD, which computes the same bytes."""
        module = self.module.with_suffix(".scalar.wasm")
        return Guest(self.source, module, shared=self.shared, flags=SCALAR_FLAGS)

    @property
    def record(self) -> Path:
        """The file that records the digests of the module and of its source."""
        return self.module.with_name(self.module.name + ".sha256")

    def build(self, output: Path) -> str:
        """Build the module; return its SHA-256 in hexadecimal."""
        self._compile(self.flags, output, 0o644)
        return hashlib.sha256(output.read_bytes()).hexdigest()

    def build_native(self, output: Path) -> None:
        """Build a Linux program that finds in/, data/ and out/ in its working directory."""
        flags = NATIVE_FLAGS.get(platform.machine())
        if flags is None:
            message = f"no native flags for {platform.machine()}; add them to NATIVE_FLAGS"
            raise BuildError(message)
        self._compile((*flags, '-DGUEST_ROOT="."'), output, 0o755)

    def c_files(self) -> list[str]:
        """Return the files to compile, relative to `source`.

        The link order determines the module's bytes. It follows the file names, so that moving a
        file to another directory does not change the digest.
        """
        return [
            os.path.relpath(path, self.source)
            for files in (self.source.rglob("*.c"), self.shared)
            for path in sorted(files, key=lambda path: (path.name, path))
        ]

    def _compile(self, flags: Sequence[str], output: Path, mode: int) -> None:
        compile_c(self.source, [*FLAGS, *flags, *self.c_files(), "-lm"], output, mode)

    def _inputs(self) -> list[Path]:
        """Return the guest's files, the shared ones, and every header that those include."""
        files = {*filter(Path.is_file, self.source.rglob("*")), *self.shared}
        pending = list(files) if self.shared else []
        while pending:
            path = pending.pop()
            names = re.findall(r'^#include "(.+)"', path.read_text(encoding="utf-8"), re.MULTILINE)
            headers = {(path.parent / name).resolve() for name in names} - files
            files |= headers
            pending += headers
        return sorted(files)

    def source_digest(self) -> str:
        """Return a SHA-256 of the build inputs: source, flags and compiler version."""
        sha = hashlib.sha256(repr((FLAGS, self.flags, pinned_compiler())).encode())
        for path in self._inputs():
            sha.update(f"\0{path.name}\0".encode() + path.read_bytes())
        return sha.hexdigest()

    def recorded_digest(self) -> str:
        """Return the SHA-256 recorded by the last build."""
        return self.record.read_text().split()[0]

    def replace(self) -> str:
        """Rebuild the committed module, and update its digest in the record."""
        digest = self.build(self.module)
        self.record.write_text(
            f"{digest}  {self.module.name}\n{self.source_digest()}  its source\n"
        )
        return digest

    def check(self) -> None:
        """Raise `BuildError` unless the source builds exactly the checked-in files."""
        with tempfile.TemporaryDirectory() as folder:
            digest = self.build(Path(folder) / self.module.name)
        recorded = self.recorded_digest()
        present = hashlib.sha256(self.module.read_bytes()).hexdigest()
        if not digest == recorded == present:
            message = (
                f"{self.source.name}/ builds {digest}, {self.module.name} is {present}, "
                f"recorded is {recorded}"
            )
            raise BuildError(message)


def main(guest: Guest, *others: Guest) -> int:
    """Build or check the guests according to the command line; return the exit code.

    `--output` and `--native` apply only to the first guest.
    """
    parser = argparse.ArgumentParser(description=f"Build {guest.module.name} from C.")
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--check", action="store_true", help="compare with the checked-in guest")
    choice.add_argument("--output", type=Path, help="write the guest there instead")
    choice.add_argument("--native", type=Path, help="build a native program there instead")
    arguments = parser.parse_args()
    try:
        if arguments.check:
            for target in (guest, *others):
                target.check()
        elif arguments.native is not None:
            guest.build_native(arguments.native.resolve())
        elif arguments.output is not None:
            sys.stdout.write(f"{guest.build(arguments.output.resolve())}\n")
        else:
            sys.stdout.writelines(f"{target.replace()}\n" for target in (guest, *others))
    except BuildError as error:
        sys.stderr.write(f"error: {error}\n")
        return 1
    return 0
