"""The broker-free driver: the real coordinator and model server in this process."""
