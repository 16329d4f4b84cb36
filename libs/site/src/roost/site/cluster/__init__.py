"""A site on an external MQTT cluster, which asks the join server who may connect."""
