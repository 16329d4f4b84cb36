"""Lets all proplets of a test run share the machine code of Roost's own guests.

Tests start hundreds of proplets with empty caches, and each would compile the same guest. Only the
compiler's process is skipped; a proplet still downloads, checks and caches the image. Other images
are always compiled. See tests/support/environment.py, which creates the shared directory.

Python imports this module at startup, so it imports nothing that is not loaded already.
"""

import os
import sys

COMPILED_GUESTS = os.environ.get("TESTS_COMPILED_GUESTS", "")


def share_compiled_guests(module):
    """Patch `module_cache` to copy a guest's machine code if another process has compiled it."""
    from contextlib import suppress  # noqa: PLC0415
    from pathlib import Path  # noqa: PLC0415
    from shutil import copyfile  # noqa: PLC0415
    from uuid import uuid4  # noqa: PLC0415

    run_worker = module.ModuleCache.run_worker

    def run_or_copy(self, job, watch):
        if job["do"] != "compile":
            return run_worker(self, job, watch)
        # Only the directories of Roost's own guests exist. If anything fails, the compiler runs.
        folder = Path(COMPILED_GUESTS, module.file_sha256(Path(job["wasm"])))
        shared = folder / f"{module.engine_cache_key()}-{job['roomy']}"
        with suppress(OSError):
            copyfile(shared, job["out"])
            return module.WorkerResult({"kind": "exit", "code": 0}, status=0)
        result = run_worker(self, job, watch)
        if result.final_message is not None and result.final_message["kind"] == "exit":
            with suppress(OSError):
                copyfile(job["out"], folder / uuid4().hex).replace(shared)
        return result

    module.ModuleCache.run_worker = run_or_copy


class ModuleCacheFinder:
    """An import hook that patches the proplet's module cache once it is loaded."""

    def find_spec(self, name, path=None, _target=None):
        """Return the module cache's spec; leave all other modules to the next finder."""
        if name != "roost.proplet.guest.module_cache":
            return None
        from importlib.machinery import PathFinder  # noqa: PLC0415

        spec = PathFinder.find_spec(name, path)
        if spec is not None:
            execute = spec.loader.exec_module

            def execute_and_patch(module):
                execute(module)
                share_compiled_guests(module)

            spec.loader.exec_module = execute_and_patch
        return spec


if COMPILED_GUESTS:
    sys.meta_path.insert(0, ModuleCacheFinder())
