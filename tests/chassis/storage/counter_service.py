"""A service that stores each message once, and publishes how many it has."""

import sys
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from roost.chassis.core import Connected, Decision, StateView
from roost.chassis.effects import Publish
from roost.chassis.errors import InsufficientSpaceError
from roost.chassis.service import ServiceComponents, ServiceContext, load_settings, serve
from roost.chassis.settings import StatefulServiceSettings
from roost.wire.blob import Manifest


@dataclass(frozen=True)
class Word:
    """A received message."""

    text: str


class Core:
    """The service's core."""

    kinds = {"word": Word}  # noqa: RUF012
    volatile = frozenset[str]()
    effects = ()

    def handle(self, event: Any, view: StateView) -> Decision:
        """Store a word, and publish the count after each word and each connection."""
        if not isinstance(event, Word | Connected):
            return Decision()
        puts = {("word", event.text): event} if isinstance(event, Word) else {}
        count = len({*view.all("word"), *(id_ for _, id_ in puts)})
        return Decision(puts, (Publish("count", str(count).encode(), retain=True),))


def build(context: ServiceContext) -> ServiceComponents:
    """Assemble the service. A number starts a download of that size, which may fail."""

    def decode(received: Any, _at: float) -> Word:
        if received.payload.isdigit():
            manifest = Manifest(owner="o", sha256="0" * 64, size=int(received.payload))
            download = context.fetcher.partials.open(manifest, settings.state_dir / "blob")
            with suppress(OSError, InsufficientSpaceError), download as file:
                file.write(bytes(manifest.size))
        return Word(received.payload.decode())

    return ServiceComponents(Core(), decode, ["word"])


if __name__ == "__main__":
    settings = load_settings(StatefulServiceSettings)
    sys.exit(serve("counter", settings, build))
