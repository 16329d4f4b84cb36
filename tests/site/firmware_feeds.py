"""An office's readings, in the shapes that common firmware publishes.

Each generator yields the messages of one step of five minutes, or the retained ones for step -1.
The shapes follow each project's documentation and source; the values are synthetic.
"""

import json
import random
from datetime import UTC, datetime
from typing import NamedTuple
from zoneinfo import ZoneInfo

from roost.tables.collecting.message_values import Message

DENVER = ZoneInfo("America/Denver")
START = datetime(2027, 1, 4, 14, tzinfo=UTC).timestamp()
STEP_S = 300


def is_busy(step):
    return step % 23 >= 14


class _Office(NamedTuple):
    """One step. `co2` is above 700 exactly if the office is busy, so a row proves its label."""

    step: int
    name: str = "room1"
    zone: object = DENVER
    start: float = START

    @property
    def busy(self):
        return is_busy(self.step)

    @property
    def has_changed(self):
        return self.step == 0 or self.busy != is_busy(self.step - 1)

    @property
    def at(self):
        return self.start + STEP_S * self.step

    @property
    def co2(self):
        return self.noise(450, 60) + 400 * self.busy

    @property
    def heat(self):
        return self.noise(200, 19) / 10

    @property
    def watts(self):
        return self.noise(5, 7) + 80 * self.busy

    @property
    def local(self):
        return datetime.fromtimestamp(self.at, self.zone).isoformat()[:19]

    @property
    def utc(self):
        return datetime.fromtimestamp(self.at, UTC).isoformat()[:19] + "Z"

    def noise(self, base, spread):
        return base + random.Random(f"{self.step} {base}").randrange(spread)


def publish(firmware, steps, *, is_replay=False, **office):
    """Yield a firmware's messages. A replay delivers them within seconds, a year later."""
    for step in steps:
        now = _Office(step, **office)
        for index, (topic, value) in enumerate(firmware(now)):
            payload = value if isinstance(value, str) else json.dumps(value)
            at = now.start + 3e7 + step / 100 if is_replay else now.at + index / 10
            yield Message(topic, payload.encode(), at, is_retained=step < 0)


def zigbee2mqtt(now):
    """A motion sensor on a coin cell reports changes and once an hour. Each message is logged."""
    if now.step < 0:
        schema = {f"option_{n}": {"type": "number", "default": n} for n in range(200)}
        yield "zigbee2mqtt/bridge/state", {"state": "online"}
        yield "zigbee2mqtt/bridge/info", {"config": {"mqtt": {"user": "z"}}, "schema": schema}
        yield "zigbee2mqtt/bridge/devices", [{"network_address": 0, "type": "Coordinator"}]
        yield f"zigbee2mqtt/{now.name}_air/availability", {"state": "online"}
        return
    radio = {"linkquality": now.noise(60, 90), "last_seen": now.utc}
    cell = {"battery": 100, "voltage": 3025 - 10 * (now.step // 20), "power_outage_count": 3}
    update = {"update": {"state": "idle", "installed_version": 17, "latest_version": 17}}
    states = {
        "motion": {"occupancy": now.busy, "motion_sensitivity": "medium", **cell},
        "wall": {"temperature": now.heat, "humidity": now.noise(40, 9), **cell},
        "air": {"co2": now.co2, "co2_calibration": 0, **update},
    }
    if not (now.has_changed or now.step % 12 == 0):
        del states["motion"]
    for sensor, state in states.items():
        topic = f"zigbee2mqtt/{now.name}_{sensor}"
        line = f"z2m:mqtt: MQTT publish: topic '{topic}', payload '{json.dumps(state)}'"
        yield "zigbee2mqtt/bridge/logging", {"level": "info", "message": line}
        yield topic, state | radio
    if now.step % 2:
        process = {"uptime_sec": 300 * now.step, "memory_used_mb": now.noise(90, 9)}
        yield "zigbee2mqtt/bridge/health", {"process": process, "mqtt": {"queued": 0}}
    if now.has_changed:
        yield "zigbee2mqtt/lamp/set", {"brightness": 254 * now.busy}


def zigbee2mqtt_attributes(now):
    """With `output: attribute`, each key of a sensor has its own topic."""
    for topic, value in zigbee2mqtt(now):
        if "linkquality" in value:
            yield from (
                (f"{topic}/{key}", str(v).lower()) for key, v in value.items() if key != "update"
            )


def tasmota(now):
    """Two sensors have local times without a zone. A camera's labels state UTC, an hour late."""
    if now.step < 0:
        yield f"tele/{now.name}_air/LWT", "Online"
        return
    wifi = {"AP": 1, "SSId": "iot", "Channel": 6, "Mode": "11n", "RSSI": now.noise(60, 9)}
    state = {"Time": now.local, "Uptime": f"0T{now.step // 12 % 24:02}:{now.step % 12 * 5:02}:00"}
    state |= {"UptimeSec": 300 * now.step, "Heap": now.noise(24, 3), "SleepMode": "Dynamic"}
    state |= {"Sleep": 50, "LoadAvg": now.noise(19, 2), "MqttCount": 1, "Wifi": wifi}
    energy = {"TotalStartTime": "2026-08-10T09:12:00", "Total": 41.7, "Yesterday": 1.9, "Today": 0}
    energy |= {"Power": now.watts, "Voltage": now.noise(228, 5), "Current": now.watts / 230}
    air = {"CarbonDioxide": now.co2, "Temperature": now.heat}
    yield f"tele/{now.name}_plug/STATE", state | {"POWER": "ON"}
    yield f"tele/{now.name}_plug/SENSOR", {"Time": now.local, "ENERGY": energy}
    yield f"tele/{now.name}_air/STATE", state
    yield f"tele/{now.name}_air/SENSOR", {"Time": now.local, "SCD40": air, "TempUnit": "C"}
    if now.step >= 12:
        old = now._replace(step=now.step - 12)
        yield "tele/camera/RESULT", {"Time": old.utc, "occupied": old.busy}


def esphome(now):
    """Each value has a topic, a binary sensor reports changes, and the log repeats the readings."""
    if now.step < 0:
        yield f"{now.name}/status", "online"
        yield f"{now.name}/sensor/esphome_version/state", "2026.10.1 Oct 20 2026, 10:02:11"
        yield f"{now.name}/number/target_temperature/state", "21"
        return
    if now.has_changed:
        yield f"{now.name}/binary_sensor/occupied/state", "ON" if now.busy else "OFF"
    values = {"wifi_signal": -now.noise(60, 9), "uptime": 300 * now.step, "light": 0}
    for name, value in (values | {"temperature": now.heat, "co2": now.co2}).items():
        yield f"{now.name}/sensor/{name}/state", str(value)
        yield f"{now.name}/debug", f"\x1b[0;36m[D][sensor:093]: '{name}': Got {value:.5f}\x1b[0m"


def shelly_gen1(now):
    """A plug repeats each value on its own topic, and a door sensor wakes for a change."""
    plug, door = f"shellies/shellyplug-s-{now.name}", f"shellies/shellydw2-{now.name}"
    if now.step < 0:
        yield f"{plug}/online", "true"
        return
    if now.step == 1:
        about = {"id": plug[9:], "model": "SHPLG-S", "ip": "192.0.2.7", "new_fw": False}
        yield "shellies/announce", about
        yield f"{plug}/online", "true"
        system = {"ram_total": 52064, "ram_free": 39664, "fs_size": 233681, "fs_free": 166664}
        system |= {"uptime": 9, "serial": 1, "cfg_changed_cnt": 0, "has_update": False}
        yield f"{plug}/info", system | {"cloud": {"enabled": False}, "mqtt": {"connected": True}}
    if now.has_changed:
        yield f"{door}/sensor/state", "open" if now.busy else "close"
        yield f"{door}/sensor/battery", "98"
        yield f"{door}/sensor/act_reasons", ["sensor"]
    yield f"{plug}/relay/0", "on"
    yield f"{plug}/relay/0/energy", str(9000 + 40 * now.step + now.noise(0, 30))
    yield f"{plug}/temperature", str(now.heat)
    yield f"{plug}/relay/0/power", str(now.watts)


def shelly_gen1_input(now):
    """A relay repeats its input in each burst, before its power."""
    if now.step >= 0:
        yield f"shellies/shelly1pm-{now.name}/input/0", str(int(now.busy))
        yield f"shellies/shelly1pm-{now.name}/input_event/0", {"event": "", "event_cnt": 0}
        yield f"shellies/shelly1pm-{now.name}/relay/0/power", str(now.watts)


def shelly_motion(now):
    """A motion sensor with its own clock reports regularly, shortly before a plug."""
    if now.step >= 0:
        status = {"motion": now.busy, "timestamp": int(now.at) - 20, "active": True, "bat": 90}
        yield f"shellies/shellymotion2-{now.name}/status", status
        yield f"shellies/shellyplug-s-{now.name}/relay/0/power", str(now.watts)


def shelly_gen2(now, *, has_status=True):
    """Notifications have only what changed. Optional status topics repeat whole components."""
    base = f"shellies/shellyplus1pm-{now.name}"

    def notify(component, change):
        params = {"ts": now.at + 0.02, component: {"id": 0, **change}}
        frame = {"src": base[9:], "dst": f"{base}/events", "method": "NotifyStatus"}
        return f"{base}/events/rpc", frame | {"params": params}

    if now.step < 0:
        yield f"{base}/online", "true"
        return
    energy = {"total": 2690.7 + now.step, "by_minute": [now.watts, 0, 0], "minute_ts": int(now.at)}
    if now.has_changed:
        yield notify("input:0", {"state": now.busy})
    yield notify("switch:0", {"apower": now.watts, "current": now.watts / 230})
    yield notify("switch:0", {"aenergy": energy})
    if now.step % 5 == 0:
        yield notify(
            "sys", {"uptime": 300 * now.step, "ram_free": now.noise(9000, 99), "cfg_rev": 9}
        )
        yield notify("cloud", {"connected": False})
    if not has_status:
        return
    if now.has_changed:
        yield f"{base}/status/input:0", {"id": 0, "state": now.busy}
    switch = {"id": 0, "source": "init", "output": True, "apower": now.watts, "aenergy": energy}
    switch |= {"voltage": now.noise(228, 5), "current": now.watts / 230}
    yield f"{base}/status/switch:0", switch | {"counts": {"on_time": 241680, "switch_on": 192}}
    system = {"mac": "A8032AB1", "restart_required": False, "time": now.local[11:16], "cfg_rev": 9}
    system |= {"unixtime": int(now.at), "uptime": 300 * now.step, "ram_size": 220060}
    yield (
        f"{base}/status/sys",
        system | {"ram_free": now.noise(9000, 99), "fs_free": 7, "kvs_rev": 0},
    )
    yield f"{base}/debug/log", f"{base[9:]} {now.step} {now.at} 1|rpc.c:230 Shelly.GetStatus"


def shelly_gen2_events(now):
    return shelly_gen2(now, has_status=False)


def things_stack(now):
    """Each uplink wraps its decoded payload in the radio's metadata. A desk sensor is the label."""

    def uplink(device, decoded):
        gateway = {"gateway_ids": {"gateway_id": "roof"}, "rssi": -now.noise(60, 40), "snr": 9.2}
        gateway |= {"timestamp": now.noise(0, 2**32), "location": {"latitude": 39.7}}
        rate = {"lora": {"bandwidth": 125000, "spreading_factor": now.noise(7, 3)}}
        settings = {"data_rate": rate, "frequency": str(868100000 + 200000 * now.noise(0, 3))}
        body = {"f_port": 2, "f_cnt": now.step, "frm_payload": f"AQ{now.co2}==", "confirmed": True}
        body |= {"decoded_payload": decoded, "rx_metadata": [gateway], "settings": settings}
        body |= {"received_at": now.utc, "consumed_airtime": "0.061696s"}
        ids = {"device_id": f"{now.name}-{device}", "dev_addr": "260BABCD"}
        frame = {"end_device_ids": ids, "correlation_ids": [f"as:up:{now.step}"]}
        frame |= {"received_at": now.utc[:-1] + ".935284891Z", "uplink_message": body}
        return f"v3/office@ttn/devices/{now.name}-{device}/up", frame

    if now.step >= 0:
        if now.has_changed:
            yield uplink("desk", {"occupied": int(now.busy), "BatV": 3.6})
        yield uplink("air", {"co2": now.co2, "temperature": now.heat, "vdd": now.noise(3600, 9)})
