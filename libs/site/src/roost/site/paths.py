"""The file layout of a broker directory."""

from dataclasses import dataclass
from pathlib import Path

CLUSTER_KEY = "cluster.key"
_TEAMS = "teams"


@dataclass(frozen=True)
class SitePaths:
    """Paths of the files in a broker directory. `root` must be absolute."""

    root: Path

    @property
    def team(self) -> Path:
        """The file in a team's directory from which the team's ACL is generated."""
        return self.root / "team.json"

    @property
    def is_team(self) -> bool:
        """Whether this is a team's directory inside a site's directory."""
        return self.root.parent.name == _TEAMS and self.team.exists()

    @property
    def site_root(self) -> Path:
        """The site's directory. Teams share its broker, addresses and certificates."""
        return self.root.parents[1] if self.is_team else self.root

    @property
    def teams(self) -> Path:
        """The directory with one subdirectory per team."""
        return self.root / _TEAMS

    @property
    def site(self) -> Path:
        """The file with the site settings, from which the broker's other files are generated."""
        return self.site_root / "site.json"

    @property
    def users(self) -> Path:
        """The list of broker users."""
        return self.root / "users.json"

    @property
    def user_changes(self) -> Path:
        """The record of added and revoked users and devices."""
        return self.root / "user-changes.jsonl"

    @property
    def service_topics(self) -> Path:
        """The topics that the current and earlier versions of each service may use."""
        return self.root / "service-topics.json"

    @property
    def config(self) -> Path:
        """Mosquitto's configuration."""
        return self.site_root / "mosquitto.conf"

    @property
    def acl(self) -> Path:
        """The access control list."""
        return self.root / "acl"

    @property
    def accounts(self) -> Path:
        """The generated password hashes and permissions of a site on a cluster."""
        return self.root / "accounts.json"

    @property
    def cluster_key(self) -> Path:
        """The key from which the secrets shared with a cluster's nodes are derived."""
        return self.site_root / CLUSTER_KEY

    @property
    def cluster_settings(self) -> Path:
        """The directory with the generated settings of a cluster's nodes and load balancer."""
        return self.site_root / "cluster"

    @property
    def store(self) -> Path:
        """The directory where Mosquitto writes retained messages, sessions and its pid."""
        return self.site_root / "store"

    @property
    def pid(self) -> Path:
        """The pid file that Mosquitto writes."""
        return self.store / "mosquitto.pid"

    @property
    def ca_file(self) -> Path:
        """The CA certificates that clients trust, with the current one first."""
        return self.site_root / "ca.pem"

    @property
    def ca_key(self) -> Path:
        """The CA's private key. Directories set up by earlier releases keep its old location."""
        earlier = self.site_root / "ca-key.pem"
        return earlier if earlier.exists() else self.ca_key_dir / "ca-key.pem"

    @property
    def ca_key_dir(self) -> Path:
        """The directory of the CA's key, kept separate so that servers need no access to it."""
        return self.site_root / "authority"

    @property
    def certificate(self) -> Path:
        """The broker's certificate, followed by the chain to earlier CAs."""
        return self.site_root / "server.pem"

    @property
    def certificate_key(self) -> Path:
        """The private key of the broker's certificate."""
        return self.site_root / "server-key.pem"

    @property
    def cross_certificates(self) -> Path:
        """Newer CAs cross-signed by older ones, newest first."""
        return self.site_root / "links.pem"

    @property
    def previous_cas(self) -> Path:
        """The self-signed certificates of earlier CAs, newest first."""
        return self.site_root / "ancestors.pem"

    @property
    def invites(self) -> Path:
        """The directory with one file per invitation."""
        return self.root / "invites"

    @property
    def registrar(self) -> Path:
        """The registrar that signs devices' key certificates. Mosquitto cannot read it."""
        return self.site_root / "invites" / "registrar"

    @property
    def bridge_folder(self) -> Path:
        """The phone bridge's state directory, if it is in the same state folder."""
        return self.root.parent / "ios-bridge"

    def passwords(self, listener: str) -> Path:
        """Return the password file of the `everyone`, `devices` or `people` listener."""
        return self.root / f"{listener}.passwd"

    def settings(self, kind: str, name: str) -> Path:
        """Return the path of a user's environment file. `kind` is `services` or `people`."""
        return self.root / kind / f"{name}.env"
