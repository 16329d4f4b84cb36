// Which lines a family tree of versions needs, the newest version on top.

/** @import { Version } from "../types.js" */

/**
 * A version in the tree. Lanes count from 0, on the left.
 * @typedef {object} Knot
 * @property {Version} version
 * @property {number} lane its own
 * @property {number[]} above lanes whose lines come down to it: its children's
 * @property {boolean} hasParent whether a line goes on below it
 * @property {number[]} past lanes whose lines pass it by
 */

/**
 * Lay out versions, as `git log --graph` does with commits.
 * @param {Version[]} versions oldest first
 * @returns {Knot[]} newest first
 */
export function family(versions) {
  const known = new Set(versions.map(({ version }) => version));
  /** @type {(number | null)[]} for each lane: the version that its line leads to */
  const lanes = [];
  return versions.toReversed().map((version) => {
    const above = lanes.flatMap((wanted, lane) => (wanted === version.version ? [lane] : []));
    const free = lanes.indexOf(null);
    const lane = above[0] ?? (free < 0 ? lanes.length : free);
    for (const each of above) lanes[each] = null;
    const hasParent = version.parent !== null && version.parent < version.version && known.has(version.parent);
    const past = lanes.flatMap((wanted, each) => (wanted === null || each === lane ? [] : [each]));
    lanes[lane] = hasParent ? version.parent : null;
    return { version, lane, above, hasParent, past };
  });
}
