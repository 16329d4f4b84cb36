// Detects that training has ended for the model of the phone's last experiment (PHONE-069).

import { BackoffPoll } from "./backoff_poll.js";
import { request } from "./request.js";

/** @import { Timers } from "./backoff_poll.js" */

/**
 * Return the model of an experiment's task. A single round has none, because the coordinator cannot know what follows it.
 * @param {Record<string, string>} env
 */
export function experimentModel(env) {
  return env.ROUND_ID?.includes(":") ? /([^/]+)_v\d+$/.exec(env.MODEL_URI ?? "")?.[1] : undefined;
}

export class TrainingEnd {
  /** @param {Timers & { bridge: () => { url: string, headers: Record<string, string> }, onChange: () => void }} deps */
  constructor(deps) {
    /** @type {string | undefined} */
    this.model = undefined;
    this.hasEnded = false;
    this.poll = new BackoffPoll(deps, async (isCurrent) => {
      const { url, headers } = deps.bridge();
      const { active } = await (await request(`${url}/activity/${this.model}`, { method: "POST", headers })).json();
      if (!isCurrent() || this.hasEnded === (active === false)) return;
      this.hasEnded = active === false;
      deps.onChange();
    });
  }

  /** Follow a model, or stop. @param {string | undefined} model */
  follow(model) {
    if (model === this.model) return;
    [this.model, this.hasEnded] = [model, false];
    this.poll.stop();
    if (model !== undefined) this.poll.start();
  }
}
