// Bundles both builds of the guests, with their purposes and the self-test's answer, which is computed here.

import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

import { parse } from "smol-toml";

import { runGuest } from "../src/guest/run.js";
import { runSelfTest } from "../src/guest/self_test.js";

const MODULE = "virtual:guest-builds";
const GUESTS = { trainer: "client-wasm/src/roost/client_wasm/fl-client", masks: "libs/tasks/src/roost/sums/masks" };
const CATALOG = new URL("../../../client-wasm/src/roost/client_wasm/purposes.toml", import.meta.url);
const SUFFIXES = { simd: ".wasm", scalar: ".scalar.wasm" };

/** @param {keyof typeof GUESTS} guest @param {keyof typeof SUFFIXES} build */
const pathOf = (guest, build) => fileURLToPath(new URL(`../../../${GUESTS[guest]}${SUFFIXES[build]}`, import.meta.url));

/** @param {keyof typeof SUFFIXES} build */
export const readBuild = (build) => ({ trainer: new Uint8Array(readFileSync(pathOf("trainer", build))), masks: new Uint8Array(readFileSync(pathOf("masks", build))) });

/** @param {Uint8Array} bytes */
export const digestOf = (bytes) => createHash("sha256").update(bytes).digest("hex");

/** Read the release's catalog of purposes. @returns {import("../src/types.js").Purpose[]} */
export function readPurposes() {
  return Object.entries(/** @type {Record<string, any>} */ (parse(readFileSync(CATALOG, "utf8")))).map(([name, purpose]) => ({
    name,
    level: purpose.level,
    title: purpose.title,
    leaves: purpose.leaves,
    digest: digestOf(readFileSync(new URL(purpose.guest, CATALOG))),
    // A phone enforces no conditions, so its owner is asked for a default purpose that has any.
    isDefault: purpose.is_default === true && purpose.sum_of === undefined && purpose.settings === undefined,
  }));
}

/** @param {keyof typeof SUFFIXES} build */
async function computeAnswer(build) {
  const { digest, failure } = await runSelfTest(readBuild(build), (request) => runGuest(request, { onStarted() {}, onProgress() {} }));
  if (digest === undefined) throw new Error(`the ${build} build cannot run the self-test: ${failure}`);
  return digest;
}

async function generateModule() {
  const answer = await computeAnswer("simd");
  if (answer !== (await computeAnswer("scalar"))) throw new Error("the guests' SIMD and scalar builds give different results; run `make guest`");
  const digests = Object.entries(readBuild("simd")).map(([guest, bytes]) => [guest, digestOf(bytes)]);
  const asset = (/** @type {Parameters<typeof pathOf>} */ ...file) => JSON.stringify(`${pathOf(...file)}?url`);
  return `
    import trainer from ${asset("trainer", "simd")};
    import masks from ${asset("masks", "simd")};
    import scalarTrainer from ${asset("trainer", "scalar")};
    import scalarMasks from ${asset("masks", "scalar")};
    export const urls = { simd: { trainer, masks }, scalar: { trainer: scalarTrainer, masks: scalarMasks } };
    export const digests = ${JSON.stringify(Object.fromEntries(digests))};
    export const purposes = ${JSON.stringify(readPurposes())};
    export const answer = "${answer}";`;
}

/** @returns {import("vite").Plugin} */
export const guestBuildsPlugin = () => ({
  name: "guest-builds",
  resolveId: (id) => (id === MODULE ? `\0${MODULE}` : null),
  load: (id) => (id === `\0${MODULE}` ? generateModule() : null),
});
