"""What `roost phone` needs of a machine: guests in Wasmtime, phones' credentials on disk."""

from __future__ import annotations

import json
import os
import platform
import random
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from roost.cli.errors import CliError, WaitedTooLong
from roost.ios_bridge.simulator.client import BridgeAway, Credentials, NotWanted, pair
from roost.ios_bridge.simulator.core.states import Model
from roost.ios_bridge.simulator.life import Habits, Life
from roost.ios_bridge.simulator.ports import OnProgress, Run, RunEnd, Stop
from roost.proplet.guest import GuestRun, ModuleCache, Stopper, run_guest
from roost.protocol.phone.messages import PhonesState
from roost.protocol.phone.topics import PHONES
from roost.protocol.task.outcome import Outcome
from roost.protocol.task.presence import Resources
from roost.protocol.task.report import FailureReason
from roost.site.paths import SitePaths
from roost.site.phones import bridge_card, invite_phone, phones_state

if TYPE_CHECKING:
    from roost.cli.options import Call
    from roost.client.connection import Wire

_CACHE_BYTES = 512 * 1024 * 1024
_SIMULATOR = "roost simulator 0.1"


class WasmtimeRunner:
    """Runs the guests of simulated phones as a proplet does."""

    def __init__(self, cache: Path) -> None:
        """Keep compiled modules in a folder."""
        self._modules = ModuleCache(cache, _CACHE_BYTES)

    def run(self, run: Run, stop: Stop, on_progress: OnProgress) -> RunEnd:
        """Run a guest to its end."""
        task, stopper = run.task, Stopper()
        stop.when(stopper.stop)
        limits = task.limits
        wanted = GuestRun(
            image=run.image,
            digest=task.image.sha256,
            program=task.image.name,
            args=task.args,
            env=task.env,
            inputs=run.inputs,
            out=run.folder / "out",
            stdout=run.folder / "stdout",
            mounts=run.mounts,
            memory_mb=limits.memory_mb,
            wall_s=min(limits.wall_s or run.wall_s, run.wall_s),
            out_mb=limits.out_mb,
            stdout_mb=limits.stdout_mb,
        )
        end = run_guest(wanted, self._modules, stopper=stopper, on_progress=on_progress)
        outputs = {name: place for name in task.outputs if (place := _output(wanted, name))}
        reason, message = end.reason, end.message
        if reason is None and len(outputs) < len(task.outputs):
            missing = ", ".join(name for name in task.outputs if name not in outputs)
            reason = FailureReason.OUTPUT_MISSING
            message = f"it ended well, but wrote neither {missing} nor anything to stdout"
        outcome = Outcome(reason, message, end.exit_code, end.stderr_tail, end.usage)
        return RunEnd(outcome, outputs, end.stopped)


def _output(run: GuestRun, name: str) -> Path | None:
    """Where an output lies: below /out, or standard output if there is no such file."""
    place = run.out / name
    if place.is_file() and not place.is_symlink():
        return place
    printed = run.stdout.is_file() and run.stdout.stat().st_size > 0
    return run.stdout if printed else None


def simulated_phone(
    call: Call,
    wire: Wire,
    device: str,
    habits: Habits,
    mounts: Callable[[], Mapping[str, Path]],
    rng: random.Random,
    ca_file: Path | None = None,
    on_taken: Callable[[], None] = lambda: None,
) -> Life:
    """Make a simulated phone, paired before or now.

    Args:
        call: Where its state lies.
        wire: To invite it.
        device: Its name.
        habits: What it goes through.
        mounts: Its data, by name.
        rng: Decides when it sleeps and loses the network.
        ca_file: The authority of the bridge's certificate; default: the site's, if there is one.
        on_taken: Called when another program has become this phone, which then stays away.

    Raises:
        CliError: it cannot be paired.
    """
    folder = call.state.root / "phones" / device
    folder.mkdir(parents=True, exist_ok=True)
    who = _credentials(call, wire, device, folder, ca_file or _site_authority(call))
    runner = WasmtimeRunner(call.state.root / "phones" / "cache")
    resources = Resources(cpus=1, memory_mb=1024, arch=platform.machine())
    model = Model(_SIMULATOR, f"{rng.getrandbits(64):016x}", resources, tuple(mounts()))
    return Life(who, model, habits, folder, mounts, runner, rng, on_taken)


def _hint(problem: Exception) -> str:
    """What to do where the bridge's certificate is not trusted."""
    distrusted = "CERTIFICATE_VERIFY_FAILED" in str(problem)
    return "; name the authority of its certificate with --ca" if distrusted else ""


def _site_authority(call: Call) -> Path | None:
    """The authority that `roost up --listen --phones` has its certificate from."""
    authority = SitePaths(call.state.broker).authority
    return authority if authority.is_file() else None


def _credentials(
    call: Call, wire: Wire, device: str, folder: Path, ca_file: Path | None
) -> Credentials:
    """What the phone was given, now or when it was simulated before."""
    url = bridge_card(wire, call.known_within_s).url or ""
    kept = folder / "credentials.json"
    known = any(line.device == device for line in phones_state(wire).phones)
    if known and kept.is_file():
        found = json.loads(kept.read_text(encoding="utf-8"))
        return Credentials(url, found["device"], found["secret"], found["prefix"], ca_file)
    if known:
        raise CliError(
            f"{device} is paired, and its password is not in {folder}: revoke it with "
            f"`roost phone revoke {device}{call.at}`"
        )
    try:
        invited = invite_phone(
            wire,
            device,
            call.state.broker,
            minutes=1,
            within_s=call.known_within_s,
            timeout_s=call.timeout_s,
        )
        who = pair(url, invited.token, ca_file)
    except (BridgeAway, NotWanted) as problem:
        raise CliError(f"{device} could not be paired: {problem}{_hint(problem)}") from problem
    handle = os.open(kept, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(handle, "w", encoding="utf-8") as file:
        kept_fields = ("url", "device", "secret", "prefix")
        json.dump({name: getattr(who, name) for name in kept_fields}, file)
    return who


def await_awake(wire: Wire, devices: set[str], timeout_s: float) -> None:
    """Wait until phones are awake.

    Raises:
        WaitedTooLong: one of them is not.
    """
    ends = time.monotonic() + timeout_s
    wire.subscribe(PHONES.template)
    try:
        while True:
            received = wire.next(ends - time.monotonic())
            if received is None:
                raise WaitedTooLong("the phones did not wake", timeout_s=timeout_s)
            state = PhonesState.decode(received.payload)
            if devices <= {each.device for each in state.phones if each.presence == "awake"}:
                return
    finally:
        wire.unsubscribe(PHONES.template)
