"""A site's network-facing broker: its certificates, users, ACL and configuration.

Everything is stored in one directory, which only `roost broker setup` writes:

    site.json          source of the generated files: addresses, ports, prefix, workloads
    users.json         users, with their roles and password hashes
    service-topics.json   the topics that stay permitted while services are updated
    user-changes.jsonl    when users and devices were added and revoked
    ca.pem             certificate of the site's own CA, or of an external one
    authority/ca-key.pem    the CA's private key, if the site has its own CA
    server.pem  server-key.pem
    store/             files that Mosquitto writes
    mosquitto.conf  devices.passwd  people.passwd  everyone.passwd  acl
    services/NAME.env  people/NAME.env    connection settings, including passwords
    links.pem          newer CAs, cross-signed by older ones
    invites/           one file per invitation, named after the hash of its token
    teams/NAME/        team.json, and the team's users, ACL, settings and invitations
"""
