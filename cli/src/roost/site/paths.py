"""Where the files of a broker's folder are."""

from dataclasses import dataclass
from pathlib import Path

_TEAMS = "teams"


@dataclass(frozen=True)
class SitePaths:
    """The files of a broker's folder; `root` is absolute."""

    root: Path

    @property
    def team(self) -> Path:
        """In the folder of a team: what its rights are generated from."""
        return self.root / "team.json"

    @property
    def of_team(self) -> bool:
        """Whether this is the folder of a team, within that of its site."""
        return self.root.parent.name == _TEAMS and self.team.exists()

    @property
    def shared(self) -> Path:
        """The site's folder: its teams have the same broker, addresses and certificates."""
        return self.root.parents[1] if self.of_team else self.root

    @property
    def teams(self) -> Path:
        """One folder a team."""
        return self.root / _TEAMS

    @property
    def site(self) -> Path:
        """What the rest is generated from."""
        return self.shared / "site.json"

    @property
    def users(self) -> Path:
        """Who may connect."""
        return self.root / "users.json"

    @property
    def config(self) -> Path:
        """Mosquitto's configuration."""
        return self.shared / "mosquitto.conf"

    @property
    def acl(self) -> Path:
        """Who may read and write what."""
        return self.root / "acl"

    @property
    def store(self) -> Path:
        """What mosquitto writes itself: retained messages, sessions, its pid."""
        return self.shared / "store"

    @property
    def pid(self) -> Path:
        """Written by mosquitto."""
        return self.store / "mosquitto.pid"

    @property
    def authority(self) -> Path:
        """The certificates that clients trust: the present authority's first."""
        return self.shared / "ca.pem"

    @property
    def authority_key(self) -> Path:
        """What signs; a folder that was set up earlier keeps it where it was."""
        earlier = self.shared / "ca-key.pem"
        return earlier if earlier.exists() else self.vault / "ca-key.pem"

    @property
    def vault(self) -> Path:
        """Where the authority's key is: whoever serves the rest need not see it."""
        return self.shared / "authority"

    @property
    def certificate(self) -> Path:
        """What the broker shows, with what stands between it and an earlier authority."""
        return self.shared / "server.pem"

    @property
    def certificate_key(self) -> Path:
        """Its key."""
        return self.shared / "server-key.pem"

    @property
    def links(self) -> Path:
        """Newer authorities as signed by older ones, newest first."""
        return self.shared / "links.pem"

    @property
    def ancestors(self) -> Path:
        """Earlier authorities as they signed themselves, newest first."""
        return self.shared / "ancestors.pem"

    @property
    def invites(self) -> Path:
        """One file an invitation."""
        return self.root / "invites"

    @property
    def registrar(self) -> Path:
        """What signs devices' cards; mosquitto does not see it."""
        return self.shared / "invites" / "registrar"

    def passwords(self, of: str) -> Path:
        """The password file of a listener: `everyone`, `devices` or `people`."""
        return self.root / f"{of}.passwd"

    def settings(self, kind: str, name: str) -> Path:
        """The environment of one who connects: kind is `services` or `people`."""
        return self.root / kind / f"{name}.env"
