"""Adapters that connect the bridge's core to MQTT, files and HTTP."""
