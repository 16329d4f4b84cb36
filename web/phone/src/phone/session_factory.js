// Connects a session to the bridge and to the client's storage, data and sensors.

import { PLAN_VERSION } from "../sums/plan.js";
import { randomId } from "../sums/bytes.js";
import { TAKEN_OVER } from "../ui/messages.js";
import { Bridge } from "./bridge.js";
import { CommitteeMember } from "./committee_member.js";
import { MqttConnection } from "./mqtt_connection.js";
import { restartStalledTransfers } from "./request.js";
import { SecureAggregation } from "./secure_aggregation.js";
import { Session } from "./session.js";
import { TaskRunner } from "./task_runner.js";
import { version } from "../../../package.json";

/** @import { Client } from "../client.js" */
/** @import { Credentials, SumKeys } from "../types.js" */

/** @param {Client} client @param {Credentials} credentials @param {SumKeys | null} keys @returns {Session} */
export function makeSession(client, credentials, keys) {
  const { store, datasets, engine, model, permissions } = client;
  const bridge = new Bridge(credentials);
  const app = `${client.appName} ${version}${engine.build === "scalar" ? " (no SIMD)" : ""}`;
  const publicKeys = keys ? { ...keys.told, plan_version: PLAN_VERSION } : undefined;
  const deviceInfo = { boot_id: randomId(), app, mounts: datasets.mountNames, terms: permissions.terms, keys: publicKeys, ...client.identity };
  const runner = new TaskRunner({
    bridge,
    credentials,
    consents: permissions,
    crashGuard: client.crashGuard,
    store,
    now: Date.now,
    sums: new SecureAggregation(credentials.device, keys, store),
    mounts: async () => datasets.mounts,
    worker: engine.worker,
    post: (type, fields) => session.dispatch(type, fields),
    onProgress: (progress) => session.setProgress(progress),
    onFetched: (task, image, inputs) => model.recordGraph(task, image, inputs),
    onFinished: (task, outputs) => model.recordTask(task, outputs),
  });
  const session = new Session(deviceInfo, {
    now: Date.now,
    runner,
    open: (id, events) => new MqttConnection(credentials, id, events),
    answer: (request) => new CommitteeMember(credentials.device, keys, store).answer(request),
    drop: (key) => store.deleteResult(key),
    read: () => client.sensors.read(new Date()),
    isEnrolled: () => bridge.isEnrolled(),
    record: async (entry) => {
      await store.addHistoryEntry(entry);
      client.history = await store.history();
      client.emit();
    },
    setTimer: setTimeout.bind(window),
    clearTimer: clearTimeout.bind(window),
    onChange: () => client.emit(),
    onConnected: () => {
      restartStalledTransfers();
      engine.worker.restartStalledDownloads();
    },
    onQuestion: ({ subject, label }) => permissions.request(subject, label),
    onRemoved: () => client.handleRemoval(),
    onTakenOver: () => {
      client.notice = TAKEN_OVER;
      client.pause();
    },
  });
  return session;
}
