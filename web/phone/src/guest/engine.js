// Chooses the guests' build that this browser computes correctly, and owns the Worker that uses it (PHONE-065).

import { answer, digests, urls } from "virtual:guest-builds";

import { BridgeUnavailableError, UnsupportedBrowserError } from "../phone/errors.js";
import { Predictor } from "./predictor.js";
import { runSelfTest } from "./self_test.js";
import GuestWorker from "./worker.js?worker&inline";
import { WorkerClient } from "./worker_client.js";

/** @import { Bytes } from "../types.js" */

const ownGuests = Object.values(digests);
const WRONG_RESULTS = "This browser failed Roost’s arithmetic self-test, so it cannot take part. Update the system, then try again.";

/** @param {string} url */
async function download(url) {
  const response = await fetch(url);
  if (!response.ok) throw new Error(`${url}: ${response.status}`);
  return new Uint8Array(await response.arrayBuffer());
}

/** Create a Worker from the inlined script, which needs no network. */
const makeWorker = () => new GuestWorker();

export class Engine {
  constructor() {
    /** @type {"simd" | "scalar" | null} null until a build has passed the self-test */
    this.build = null;
    /** @type {Record<string, Bytes> | null} the scalar builds, by the digest of the guest that each replaces */
    this.scalarBuilds = null;
    /** @type {Bytes | undefined} the training guest that passed */
    this.trainer = undefined;
    /** @type {Promise<void> | null} */
    this.checking = null;
    this.worker = new WorkerClient(makeWorker, () => this.settings());
  }

  /** Run the self-test, unless it has passed. Throw UnsupportedBrowserError if both builds fail it. */
  check() {
    return (this.checking ??= this.chooseBuild().catch((error) => {
      this.checking = null;
      throw error instanceof UnsupportedBrowserError ? error : new BridgeUnavailableError(`cannot run the self-test: ${error.message}`);
    }));
  }

  async chooseBuild() {
    const runner = new Predictor(new WorkerClient(makeWorker, () => ({ ownGuests, scalarBuilds: null })));
    /** @type {Awaited<ReturnType<typeof runSelfTest>>} */
    let result = {};
    try {
      for (const build of /** @type {const} */ (["simd", "scalar"])) {
        const [trainer, masks] = await Promise.all([download(urls[build].trainer), download(urls[build].masks)]);
        // Faulty SIMD can also hang or crash the Worker.
        result = await runSelfTest({ trainer, masks }, (request) => runner.run(request)).catch((error) => (build === "simd" ? {} : Promise.reject(error)));
        if (result.digest !== answer) continue;
        if (build === "scalar") this.scalarBuilds = { [digests.trainer]: trainer, [digests.masks]: masks };
        [this.build, this.trainer] = [build, trainer];
        return;
      }
    } finally {
      runner.worker.close();
    }
    throw new UnsupportedBrowserError(result.failure ? `This browser cannot run Roost’s self-test: ${result.failure}` : WRONG_RESULTS);
  }

  settings() {
    if (this.build === null) throw new Error("this browser has not passed the self-test yet");
    return { ownGuests, scalarBuilds: this.scalarBuilds };
  }
}
