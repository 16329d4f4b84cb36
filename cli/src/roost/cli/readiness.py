"""Tells when a Roost is ready: `python -m roost.cli.readiness`, run by `roost up`.

Offers the training guest, those of earlier releases, and everything in the state folder's images/
as blobs, again after every reconnect, because a broker may have forgotten them. Once the proplets
are there it tells the supervisor what a user can do next; and whenever the coordinator finds models
on which it starts no round, which on a busy machine may be later.
"""

import os
import queue
import sys
import time
from itertools import count
from pathlib import Path

from roost.chassis.quick_imports import quick_imports

with quick_imports():
    from roost.chassis.logs import configure, format_in_environment, get_logger
    from roost.chassis.ports import Token
    from roost.chassis.received import Received
    from roost.cli.errors import CliError, NoBroker, UsageProblem
    from roost.cli.processes import Patience
    from roost.cli.report import report
    from roost.cli.state import RELEASES
    from roost.client.connection import Wire, image_reference, read
    from roost.client.images import offer_image
    from roost.client.retained import all_rounds, model_index, online_proplets
    from roost.client_wasm import guest_digest, guest_path, released_guests
    from roost.protocol.round.messages import DEFAULT_MODEL_NAME, CoordinatorState
    from roost.protocol.round.topics import COORDINATOR_STATE
    from roost.site.phones import bridge_card, invite_phone, phones_state
    from roost.site.services import always_started
    from roost.wire.backoff import backoff

#: Environment: the folder of images, and the proplets to wait for, separated by commas.
IMAGES = "ROOST_DESK_IMAGES"
PROPLETS = "ROOST_DESK_PROPLETS"
#: Environment: the phone to invite once the bridge is there, if none was ever paired.
PHONE = "ROOST_DESK_PHONE"
#: Environment: the broker's folder, where the site vouches for that phone.
SITE = "ROOST_DESK_SITE"
_READY_WAIT_S = 60.0
_INVITED_MINUTES = 60.0
#: The first and the longest pause between attempts to connect.
_RETRY_S = (0.2, 5.0)
_SETTLE_S = 2.0
_LOOK_EVERY_S = 0.2
_SERVICES = {each.state.template: each.name for each in always_started() if each.state is not None}


def main() -> None:
    """Offer the images for as long as the process lives; wait for the broker if it is away."""
    configure("readiness", "info", format_in_environment())
    for tries in count(1):
        try:
            _serve()
        except NoBroker as problem:
            get_logger().warning("broker.unreachable", why=str(problem))
            time.sleep(backoff(tries, *_RETRY_S))
        except UsageProblem as problem:
            print(f"error: {problem}", file=sys.stderr)
            sys.exit(problem.exit_code)


def _serve() -> None:
    folder = Path(os.environ[IMAGES])
    expected = [name for name in os.environ[PROPLETS].split(",") if name]
    news: queue.SimpleQueue[Received | None] = queue.SimpleQueue()
    with Wire.connect(os.environ["ROOST_BROKER"]) as wire:
        wire.session.on_connected = lambda _generation: news.put(None)
        _offer_all(wire, folder)
        found = _ready(wire, expected)
        report(found)
        if phone := os.environ.get(PHONE):
            report({"event": "phones", **_invite(wire, phone)})
        told = found["unadopted"]
        assert isinstance(told, list)
        _watch(wire, news)
        while True:
            if (received := news.get()) is None:  # connected again
                _offer_all(wire, folder)
            else:
                told = _tell_unadopted(received, told)


def _offer_all(wire: Wire, folder: Path) -> None:
    log = get_logger()
    # `roost image push` may have put a copy of a released one into the folder, by the same name.
    files = {file.name: file for file in (*released_guests(), *sorted(folder.glob("*.wasm")))}
    for file in (guest_path(), *files.values()):
        try:
            manifest = offer_image(wire, file)
        except (CliError, OSError) as problem:  # the next reconnect tries again
            log.warning("image.not_offered", file=file.name, problem=str(problem))
        else:
            log.info("image.offered", file=file.name, image=image_reference(manifest.sha256))
    for package in sorted(folder.with_name(RELEASES).glob("[0-9a-f]*")):
        try:
            wire.offer(package)
        except (CliError, OSError) as problem:
            log.warning("package.not_offered", file=package.name, problem=str(problem))


def _ready(wire: Wire, expected: list[str]) -> dict[str, object]:
    """What there is, once every service has told its state, or none is loading any more."""
    start, patience = time.monotonic(), Patience(os.getppid(), _READY_WAIT_S)
    wire.subscribe(*_SERVICES)
    told: set[str] = set()
    while True:
        told |= _heard(wire, anyway=time.monotonic() - start > _SETTLE_S)
        online = online_proplets(wire)
        missing = [service for topic, service in _SERVICES.items() if topic not in told]
        missing += [name for name in expected if name not in online]
        if not missing or patience.is_over():
            break
    wire.unsubscribe(*_SERVICES)
    index = model_index(wire)
    line = index.models.get(DEFAULT_MODEL_NAME) if index else None
    newest = max(line.versions, key=lambda v: v.version) if line and line.versions else None
    return {
        "image": image_reference(guest_digest()),
        "proplets": online,
        "missing": missing,
        "model": newest.topic if newest else None,
        "architecture": newest.architecture if newest else None,
        "round_id": _unused({each.round_id for each in all_rounds(wire)}),
        "unadopted": _unadopted(wire),
    }


def _unadopted(wire: Wire) -> list[str]:
    """The models on which the coordinator starts no round, because it did not make them."""
    return _unadopted_in(wire.retained(COORDINATOR_STATE.template))


def _unadopted_in(received: Received | None) -> list[str]:
    state = read(COORDINATOR_STATE, received, CoordinatorState)
    return list(state.unadopted) if state is not None else []


def _watch(wire: Wire, news: queue.SimpleQueue[Received | None]) -> None:
    """Let what the coordinator says of itself be news, from now on."""

    def take(received: Received, token: Token) -> None:
        wire.session.ack(token)
        news.put(received)

    wire.session.subscribe(COORDINATOR_STATE.template, take)


def _tell_unadopted(received: Received, told: list[str]) -> list[str]:
    """Report models that were not told of; returns all that there are now."""
    names = _unadopted_in(received)
    if not set(names) <= set(told):
        report({"event": "unadopted", "models": names})
    return names


def _invite(wire: Wire, phone: str) -> dict[str, object]:
    """An invitation for the first phone; where there are some already, how many."""
    try:
        card = bridge_card(wire, _READY_WAIT_S)
        known = len(phones_state(wire).phones)
        if known:
            return {"url": card.url, "known": known}
        invited = invite_phone(
            wire,
            phone,
            Path(os.environ[SITE]),
            minutes=_INVITED_MINUTES,
            within_s=_READY_WAIT_S,
            timeout_s=_READY_WAIT_S,
        )
    except CliError as problem:
        return {"problem": str(problem)}
    return invited.as_json()


def _heard(wire: Wire, *, anyway: bool) -> set[str]:
    """The services' topics on which something came within a moment.

    What is retained may be from an earlier run: it counts if nothing newer came for a while, since
    such a service has a session in which the broker keeps orders for it. A coordinator that never
    had anything to tell may be silent.
    """
    topics = set()
    deadline = time.monotonic() + _LOOK_EVERY_S
    while (received := wire.next(deadline - time.monotonic())) is not None:
        if not received.retain:
            topics.add(received.topic)
    if anyway:
        topics |= {topic for topic in _SERVICES if wire.retained(topic) is not None}
        topics.add(COORDINATOR_STATE.template)
    return topics


def _unused(taken: set[object]) -> str:
    """The first of r-0001, r-0002 … that no known round has."""
    return next(name for n in count(1) if (name := f"r-{n:04d}") not in taken)


if __name__ == "__main__":
    main()
