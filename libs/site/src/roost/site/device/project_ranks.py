"""Running an approved project under torchrun, on a device with several GPUs (PROJ-007)."""

import re
from typing import Final

from roost.client.errors import UsageError
from roost.site.device.project_approvals import Version

_DISTRIBUTED: Final = re.compile(
    rb"^[^#\n]*\b(init_process_group|Accelerator|\w*TrainingArguments|SFTConfig)\(", re.MULTILINE
)


def choose_runner(version: Version, ranks: int | None, earlier: tuple[str, ...]) -> tuple[str, ...]:
    """Return Python's arguments for a number of ranks: none for 0, and `earlier` for None.

    Raises:
        UsageError: If the project's ranks would not cooperate.
    """
    torchrun = ("-m", "torch.distributed.run", "--nproc-per-node", str(ranks))
    runner = earlier if ranks is None else torchrun if ranks else ()
    if runner and not any(
        _DISTRIBUTED.search(text)
        for name, text in version.read().files.items()
        if name.endswith(".py")
    ):
        raise UsageError(
            f"{version} does not call torch.distributed.init_process_group(), so its ranks would "
            "only repeat each other's work; approve it with --ranks 0"
        )
    return runner
