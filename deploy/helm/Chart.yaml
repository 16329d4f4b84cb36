apiVersion: v2
name: roost
description: A Roost server and its standbys, with an external PostgreSQL, object store and MQTT broker
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.27.0-0"
