"""Carry Roost tasks, their results and MQTT messages over Apache Kafka.

    task_delegation  a proplet program that delegates its tasks to a worker behind Kafka
    worker           that worker, which runs a command for each task and sends the result
    mqtt_forwarder   copies MQTT messages into a Kafka topic

All three use the ``record_log`` port, which ``kafka`` implements.
"""
