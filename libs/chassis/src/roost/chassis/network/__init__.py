"""Outgoing connections to a site: direct, or through its public URL and an HTTP proxy.

The idle proplet imports this package, so it must not import Pydantic, asyncio or the logger.
"""
