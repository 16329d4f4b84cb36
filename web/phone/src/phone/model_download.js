// Downloads the newest version of the invitation's model, outside any task (PHONE-069).

import { Bridge } from "./bridge.js";

/** @import { Client } from "../client.js" */

/** @param {Client} client */
export async function downloadModel(client) {
  const { engine, model, feed } = client;
  const credentials = client.requireCredentials();
  const { topic, ...file } = await new Bridge(credentials).feed();
  client.requireCredentials(); // store nothing after leaving
  const bytes = await engine.worker.use([file], (worker) => worker.load(file, credentials, "storage", (count) => feed.countDownloaded(count)));
  model.received = { sha256: file.sha256, bytes };
  if (await model.missingBytes(file)) throw new Error("Cannot store the model. Free some space on this device, then try again.");
  if (client.enrollment.credentials === credentials) await model.save({ uri: topic, sha256: file.sha256, guest: engine.trainer });
}
