"""The readiness reporter that `roost up` runs as `python -m roost.supervisor.readiness`.

It offers the built-in guests of this release and the previous one, and the state folder's images/,
as blobs, and does so again after each reconnect because the broker may have lost them. Once the
services and proplets are online, it reports to the supervisor. It also reports whenever the
coordinator finds models that it will not train, which can happen later on a busy machine.
"""

import os
import queue
import sys
import time
from itertools import count
from pathlib import Path

from roost.chassis.import_gc import gc_paused_for_imports

with gc_paused_for_imports():
    from roost.chassis.logs import configure, get_logger, log_format_from_env
    from roost.chassis.mqtt.outage_log import OutageLog
    from roost.chassis.ports import AckToken
    from roost.chassis.received_message import ReceivedMessage
    from roost.chassis.settings import BrokerSettings
    from roost.client.errors import NoBroker, RoostError, UsageError
    from roost.client.mqtt.connection import (
        BrokerConnection,
        broker_settings,
        decode_received,
        image_reference,
    )
    from roost.client.mqtt.reachability import is_port_open
    from roost.client.state.queries import list_rounds, model_index, online_proplets
    from roost.client.wasm_images import publish_image
    from roost.client_wasm import guest_digest
    from roost.client_wasm.images import guest_files
    from roost.protocol.round.messages import DEFAULT_MODEL_NAME, CoordinatorState
    from roost.protocol.round.topics import COORDINATOR_STATE
    from roost.site.phone_invitations import get_phones_state, invite_phone, wait_for_bridge
    from roost.site.process_info import StartupTimeout
    from roost.site.service_registry import always_started_services
    from roost.site.state_dir import RELEASES, StateDir
    from roost.supervisor.broker_watchdog import start_broker_watchdog
    from roost.supervisor.processes.report_pipe import report_to_supervisor
    from roost.wire.backoff import backoff

IMAGES_VARIABLE = "ROOST_DESK_IMAGES"
"""The environment variable that names the image folder."""
PROPLETS_VARIABLE = "ROOST_DESK_PROPLETS"
"""The environment variable that lists the proplets to wait for, separated by commas."""
PHONE_VARIABLE = "ROOST_DESK_PHONE"
"""The environment variable that names the phone to invite if none is paired yet."""
SITE_VARIABLE = "ROOST_DESK_SITE"
"""The environment variable that names the broker's folder, used to certify that phone."""
JOIN_VARIABLE = "ROOST_DESK_JOIN"
"""The environment variable with the HOST:PORT of the join server to wait for, if there is one."""
PROBE_VARIABLE = "ROOST_DESK_PROBE"
"""The environment variable that is set if the broker admitted nobody before the site started."""
PING_VARIABLE = "ROOST_DESK_PING"
"""The environment variable that lists the services that must respond, separated by commas."""
_READY_WAIT_S = 60.0
_INVITED_MINUTES = 60.0
_RETRY_S = (0.2, 5.0)
"""The initial and maximum delay between connection attempts."""
_SETTLE_S = 2.0
_POLL_S = 0.2
_SERVICES = {
    service.state.template: service.name
    for service in always_started_services()
    if service.state is not None
}


def main() -> None:
    """Offer local Wasm images to devices until exit, retrying while the broker is unreachable."""
    configure("readiness", "info", log_format_from_env())
    start_broker_watchdog(StateDir(Path(os.environ[IMAGES_VARIABLE]).parent).broker)
    try:
        _serve_with_retries(broker_settings(broker=os.environ["ROOST_BROKER"]))
    except UsageError as error:
        print(f"error: {error}", file=sys.stderr)
        sys.exit(error.exit_code)


def _serve_with_retries(settings: BrokerSettings) -> None:
    outages = OutageLog("readiness", f"{settings.host}:{settings.port}", time.monotonic)
    for tries in count(1):
        try:
            _serve(settings, outages)
        except NoBroker as error:
            # For a closed port, the error advises a person to run `roost up`.
            is_closed = settings.tunnel is None and not is_port_open(settings.host, settings.port)
            outages.record_failure(ConnectionError("nothing answers") if is_closed else error)
            time.sleep(backoff(tries, *_RETRY_S))


def _serve(settings: BrokerSettings, outages: OutageLog) -> None:
    folder = Path(os.environ[IMAGES_VARIABLE])
    expected = [name for name in os.environ[PROPLETS_VARIABLE].split(",") if name]
    events: queue.SimpleQueue[ReceivedMessage | None] = queue.SimpleQueue()
    with BrokerConnection.connect_as(settings) as connection:
        outages.record_success()
        connection.session.on_connected = lambda _generation: events.put(None)
        _offer_all(connection, folder)
        status = _wait_until_ready(connection, expected)
        if os.environ.get(PROBE_VARIABLE):
            status["broker_problems"] = _probe_broker(connection)
        report_to_supervisor(status)
        if phone := os.environ.get(PHONE_VARIABLE):
            report_to_supervisor({"event": "phones", **_invite(connection, phone)})
        reported = status["unadopted"]
        assert isinstance(reported, list)
        _watch(connection, events)
        while True:
            if (received := events.get()) is None:  # reconnected
                _offer_all(connection, folder)
            else:
                reported = _report_unadopted(received, reported)


def _probe_broker(connection: BrokerConnection) -> list[str]:
    from roost.site.broker.feature_probe import find_data_loss  # noqa: PLC0415 - only for a cluster

    return list(map(str, find_data_loss(connection)))


def _offer_all(connection: BrokerConnection, folder: Path) -> None:
    log = get_logger()
    for file in (*guest_files().values(), *sorted(folder.glob("*.wasm"))):
        try:
            manifest = publish_image(connection, file)
        except (RoostError, OSError) as error:  # Retried at the next reconnect.
            log.warning("image.not_offered", file=file.name, problem=str(error))
        else:
            log.info("image.offered", file=file.name, image=image_reference(manifest.digest))
    for package in sorted(folder.with_name(RELEASES).glob("[0-9a-f]*")):
        try:
            connection.upload_blob(package)
        except (RoostError, OSError) as error:
            log.warning("package.not_offered", file=package.name, problem=str(error))


def _wait_until_ready(connection: BrokerConnection, expected: list[str]) -> dict[str, object]:
    """Wait until all services and proplets are online or startup stalls; return the status."""
    start, timeout = time.monotonic(), StartupTimeout(os.getppid(), _READY_WAIT_S)
    connection.subscribe(*_SERVICES)
    seen: set[str] = set()
    silent = [name for name in os.environ.get(PING_VARIABLE, "").split(",") if name]
    join_host, _, join_port = os.environ.get(JOIN_VARIABLE, "").rpartition(":")
    while True:
        seen |= _live_topics(connection, accept_retained=time.monotonic() - start > _SETTLE_S)
        online = online_proplets(connection)
        missing = [service for topic, service in _SERVICES.items() if topic not in seen]
        missing += [name for name in expected if name not in online]
        if join_port and not is_port_open(join_host, int(join_port)):
            missing.append("join")
        if not missing and silent:  # A retained state may be from an earlier run.
            missing = silent = _find_silent_services(connection, silent)
        if not missing or timeout.has_expired():
            break
    connection.unsubscribe(*_SERVICES)
    index = model_index(connection)
    line = index.models.get(DEFAULT_MODEL_NAME) if index else None
    newest = max(line.versions, key=lambda v: v.version) if line and line.versions else None
    return {
        "image": image_reference(guest_digest()),
        "proplets": online,
        "missing": missing,
        "model": newest.topic if newest else None,
        "architecture": newest.architecture if newest else None,
        "round_id": _next_round_id({state.round_id for state in list_rounds(connection)}),
        "unadopted": _unadopted(connection),
    }


def _find_silent_services(connection: BrokerConnection, services: list[str]) -> list[str]:
    from roost.site.broker.external_broker_checks import ping_services  # noqa: PLC0415 - only with --detach

    responding = {reply.service for reply in ping_services(connection, services)}
    return [name for name in services if name not in responding]


def _unadopted(connection: BrokerConnection) -> list[str]:
    """Return the models that the coordinator will not train because it did not create them."""
    return _unadopted_in(connection.retained(COORDINATOR_STATE.template))


def _unadopted_in(received: ReceivedMessage | None) -> list[str]:
    state = decode_received(COORDINATOR_STATE, received, CoordinatorState)
    return list(state.unadopted) if state is not None else []


def _watch(connection: BrokerConnection, events: queue.SimpleQueue[ReceivedMessage | None]) -> None:
    """Forward the coordinator's state messages to the queue from now on."""

    def take(received: ReceivedMessage, token: AckToken) -> None:
        connection.session.ack(token)
        events.put(received)

    connection.session.subscribe(COORDINATOR_STATE.template, take)


def _report_unadopted(received: ReceivedMessage, reported: list[str]) -> list[str]:
    """Return the models that the coordinator has not adopted, and report them if any are new."""
    names = _unadopted_in(received)
    if not set(names) <= set(reported):
        report_to_supervisor({"event": "unadopted", "models": names})
    return names


def _invite(connection: BrokerConnection, phone: str) -> dict[str, object]:
    """Invite the first phone, or return the number of phones if some are already paired."""
    try:
        card = wait_for_bridge(connection, _READY_WAIT_S)
        known = len(get_phones_state(connection).phones)
        if known:
            return {"url": card.url, "known": known}
        invited = invite_phone(
            connection,
            phone,
            Path(os.environ[SITE_VARIABLE]),
            minutes=_INVITED_MINUTES,
            within_s=_READY_WAIT_S,
            timeout_s=_READY_WAIT_S,
        )
    except RoostError as error:
        return {"problem": str(error)}
    return invited.as_json()


def _live_topics(connection: BrokerConnection, *, accept_retained: bool) -> set[str]:
    """Return the service topics that receive a live message within a short interval.

    A retained state may be from an earlier run, so it only counts with `accept_retained`, after a
    settling time. That is safe because the broker queues requests in such a service's session. The
    coordinator then counts regardless, since it may never have had a state to publish.
    """
    topics = set()
    deadline = time.monotonic() + _POLL_S
    while (received := connection.next(deadline - time.monotonic())) is not None:
        if not received.retain:
            topics.add(received.topic)
    if accept_retained:
        topics |= {topic for topic in _SERVICES if connection.retained(topic) is not None}
        topics.add(COORDINATOR_STATE.template)
    return topics


def _next_round_id(taken: set[object]) -> str:
    """Return the first unused round ID in the sequence r-0001, r-0002 and so on."""
    return next(name for n in count(1) if (name := f"r-{n:04d}") not in taken)


if __name__ == "__main__":
    main()
