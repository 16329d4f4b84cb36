"""The embedded MQTT broker, for one machine that has no Mosquitto.

It serves MQTT 3.1, 3.1.1 and 5 on loopback, from memory. Only `__main__` uses sockets and a clock.
Section numbers in this package refer to the MQTT 5.0 specification.
"""
