"""The gateway, which serves a site's public URL on one port (specs/public-url.md).

It grants no access itself: each of its destinations authenticates every client, wherever the
connection comes from.
"""
