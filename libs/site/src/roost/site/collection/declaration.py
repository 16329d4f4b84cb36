"""An owner's declaration of a collection, and the files that belong to it."""

import secrets
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal

from pydantic import BaseModel, ConfigDict, Field, ValidationError
from roost.client.errors import UsageError
from roost.proplet.adapters.sidecars import SIDECAR_SUFFIX
from roost.protocol.task.field_types import TopicFilter
from roost.tables.collecting.proposal import ProposalRequest

DEFAULT_INTERVAL_S: Final = 300.0
FIRST_HOUR_INTERVAL_S: Final = 60.0


class CollectionDeclaration(BaseModel):
    """The topic to collect, and the options of its `Collector` and its `ProposalRequest`.

    Attributes:
        package: The package whose sidecar the proplet runs.
        session: The id of the session in which the broker queues readings.
        interval_s: The time between appends; None for the defaults.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False, defer_build=True)

    package: Literal["roost.site.collection"] = "roost.site.collection"
    session: str = Field(default_factory=lambda: secrets.token_hex(8))
    topic: TopicFilter
    label: str = ""
    predict: Literal["classes", "number"] | None = None
    leave_out: tuple[str, ...] = ()
    ranges: dict[str, tuple[float, float]] = Field(default_factory=dict)
    max_rows: int | None = Field(default=None, ge=0)
    interval_s: float | None = Field(default=None, gt=0, le=604_800)
    forecast: str = ""
    horizon: int | None = Field(default=None, gt=0)
    anomalies: bool = False
    window: int | None = Field(default=None, gt=0)
    inputs: tuple[str, ...] = ()

    @property
    def client_id(self) -> str:
        """The collector's client id at the local broker."""
        return f"roost-{self.session}"

    def to_request(self, publish: str = "") -> ProposalRequest:
        """Return the options for a proposal that passes its samples to the topic `publish`."""
        names = {
            "topic",
            "label",
            "predict",
            "leave_out",
            "ranges",
            "forecast",
            "horizon",
            "window",
            "inputs",
        }
        return ProposalRequest(**self.model_dump(include=names), publish=publish)

    def to_file(self) -> bytes:
        """Return the stored form."""
        return self.model_dump_json(indent=2).encode()


class CollectionStatus(BaseModel):
    """The sidecar's last report, with the reason for a connection or table problem."""

    session: str = ""
    is_subscribed: bool = False
    problem: str = ""


@dataclass(frozen=True)
class CollectionFiles:
    """The files for collecting into the dataset in `folder`. No task can mount them."""

    folder: Path

    @property
    def declaration(self) -> Path:
        """The `CollectionDeclaration`."""
        return self.folder.with_name(self.folder.name + SIDECAR_SUFFIX)

    @property
    def inbox(self) -> Path:
        """The pending and rejected readings."""
        return self.folder.with_name(f".{self.folder.name}.collection") / "inbox.db"

    @property
    def status(self) -> Path:
        """The `CollectionStatus`."""
        return self.inbox.with_name("status.json")

    @property
    def filters(self) -> Path:
        """The filters that the broker's session may hold, one on each line."""
        return self.inbox.with_name("filters")

    @property
    def last_connected(self) -> Path:
        """An empty file, modified when the sidecar was last known to receive fresh messages."""
        return self.inbox.with_name("connected")

    @property
    def lost_sessions(self) -> Path:
        """The `LostSessions`."""
        return self.inbox.with_name("lost_sessions.json")

    @property
    def stopped(self) -> Path:
        """The `CollectionDeclaration` of a stopped collection, for resuming it."""
        return self.inbox.with_name("stopped.json")

    @property
    def lock(self) -> Path:
        """The file that a running sidecar locks."""
        return self.inbox.with_name("lock")

    def read_stopped(self) -> CollectionDeclaration | None:
        """Return the options that were in effect at the last stop; None if they are unknown."""
        with suppress(FileNotFoundError, ValueError):
            return CollectionDeclaration.model_validate_json(self.stopped.read_bytes())
        return None

    def read_declaration(self) -> CollectionDeclaration | None:
        """Return the declaration, or None if there is none. Raise `UsageError` if it is invalid."""
        try:
            return CollectionDeclaration.model_validate_json(
                self.declaration.read_text("utf-8-sig")
            )
        except FileNotFoundError:
            return None
        except (ValidationError, UnicodeError) as error:
            raise UsageError(
                f"{self.declaration} is invalid; delete it, and repeat `roost data collect`"
            ) from error
