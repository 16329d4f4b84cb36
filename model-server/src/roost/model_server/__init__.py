"""The model server: an indexed, bounded store of immutable model versions, on disk and in MQTT."""
