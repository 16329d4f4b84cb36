"""A service context for wiring tests."""

import random
import threading

from roost.chassis.metrics import Metrics
from roost.chassis.mqtt.session import Session
from roost.chassis.service import ServiceContext
from roost.chassis.settings import ServiceSettings
from roost.chassis.transfer.fetcher import RetainedFetcher


def offline_context(settings: ServiceSettings, seed: int = 1) -> ServiceContext:
    """Return the context of a process that never connects, with a seeded random generator."""
    rng = random.Random(seed)
    session = Session(settings, "test", rng=rng, clean=True)
    return ServiceContext(
        session=session,
        fetcher=RetainedFetcher(session),
        metrics=Metrics(),
        clock=lambda: 0.0,
        rng=rng,
        post=lambda _event: None,
        subscribe_requests=lambda _filters: None,
        stopping=threading.Event(),
    )
