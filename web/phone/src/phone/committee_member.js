// Committee member for secure aggregation, used when few other devices take part (SUM-012, SUM-046). It signs the set
// of contributing devices, then reveals its shares. The server retries until it gets a response.

import { concat } from "../guest/output.js";
import { fromHex, hex } from "../sums/bytes.js";
import { keysForPlan, sha256, sign } from "../sums/keys.js";
import { revealShares } from "../sums/masks.js";
import { VerificationError, readPlan, contributorStatement, findUnmaskingRisk } from "../sums/plan.js";

/** @import { PhoneAnswer, PhoneAsk, SumKeys, SumPlan } from "../types.js" */
/** @import { Store } from "./store.js" */

export class CommitteeMember {
  /**
   * @param {string} device this phone
   * @param {SumKeys | null} keys
   * @param {Pick<Store, "get" | "file" | "bindOnce">} store
   */
  constructor(device, keys, store) {
    this.device = device;
    this.keys = keys;
    this.store = store;
  }

  /**
   * Respond to a committee request with a signature, shares or a refusal.
   * @param {PhoneAsk} ask
   * @returns {Promise<PhoneAnswer>}
   */
  async answer({ sum_id, agree, open }) {
    const response = { v: 1, sum_id };
    if (agree) return { ...response, agreed: await catchRefusal(() => this.agree(sum_id, agree)) };
    return { ...response, ...(open && { opened: await catchRefusal(() => this.open(sum_id, open)) }) };
  }

  /** @param {string} sumId @param {NonNullable<PhoneAsk["agree"]>} wish */
  async agree(sumId, { plan: digest, present }) {
    const text = contributorStatement(fromHex(digest), present);
    const risk = await findUnmaskingRisk(await this.plan(sumId, digest), fromHex(digest), present);
    if (risk !== null) throw new VerificationError(risk);
    if (!(await this.store.bindOnce(`agree ${digest}`, hex(await sha256(text))))) {
      throw new VerificationError("already signed a different device list for this sum");
    }
    return { signature: await sign(/** @type {SumKeys} */ (this.keys).sign, text) };
  }

  /** @param {string} sumId @param {NonNullable<PhoneAsk["open"]>} wish */
  async open(sumId, { plan: digest, present, signatures, boxes, page = null }) {
    const plan = await this.plan(sumId, digest);
    const index = plan.devices.findIndex(({ id }) => id === this.device);
    const sealedBoxes = boxes.map(fromHex);
    const { agree } = keysForPlan(/** @type {SumKeys} */ (this.keys), plan, this.device);
    const shares = await revealShares(plan, fromHex(digest), index, agree, present, signatures, sealedBoxes, page);
    const text = concat([contributorStatement(fromHex(digest), present), ...sealedBoxes]);
    if (!(await this.store.bindOnce(`open ${digest}`, hex(await sha256(text))))) {
      throw new VerificationError("already decrypted different shares for this sum");
    }
    return { shares: hex(shares), ...(page !== null && { page }) };
  }

  /**
   * Load the plan of a sum that this phone contributed to. The plan was verified at that time.
   * @param {string} sumId
   * @param {string} digest
   * @returns {Promise<SumPlan>}
   */
  async plan(sumId, digest) {
    const isKnown = this.keys !== null && (await this.store.get(`once sum ${sumId}`)) === digest;
    const text = isKnown ? await this.store.file(digest) : undefined;
    if (text === undefined) throw new VerificationError("this phone did not submit an input to this sum");
    return readPlan(text);
  }
}

/**
 * @template T
 * @param {() => Promise<T>} action
 * @returns {Promise<T | { refused: string }>}
 */
async function catchRefusal(action) {
  try {
    return await action();
  } catch (error) {
    if (error instanceof VerificationError) return { refused: error.message };
    throw error;
  }
}
