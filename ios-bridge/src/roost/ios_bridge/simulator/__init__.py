"""A simulated phone for tests and demonstrations.

``core`` implements the phone's behavior from specs/phone.md without clock or I/O. ``body`` models
battery level and temperature. ``client`` connects to a bridge over MQTT and HTTP. ``life`` runs
them together.
"""
