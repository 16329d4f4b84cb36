// Detects numbers that may mean "missing". The rules are those of roost.tables.parsing.sentinel_values.

const [TRACKED_VALUES, MIN_REPEATS, MIN_NEGATIVE_COUNT] = [10, 2, 10];
const [MIN_GAP_RATIO, FAR_CODE, FAR_MEAN, FAR_MINIMUM] = [1.5, 5, 3.5, 1.2];
const CODE = /^(?:9+|9*[78]|-\d+)$/;
const COMMON_SENTINELS = [-99, -999, -999.9, -9999, -99999];
const GROUP_SIZES = [0, 1, 2, 3];
/** The numbers of values to try cutting from the low and the high end, largest first. */
const CUTS = GROUP_SIZES.flatMap((below) => GROUP_SIZES.map((above) => [below, above]))
  .slice(1)
  .sort((one, other) => other[0] + other[1] - one[0] - one[1]);

/** @typedef {[value: number, times: number][]} Counts */

/** Count the first few distinct values. @param {Float64Array} sorted */
function countFirst(sorted) {
  /** @type {Counts} */
  const counts = [];
  for (const value of sorted) {
    const last = counts[counts.length - 1];
    if (last?.[0] === value) last[1]++;
    else if (counts.length === TRACKED_VALUES) break;
    else counts.push([value, 1]);
  }
  return counts;
}

/** Return the extreme values that a wide gap separates from the rest, or null. @param {Counts} low @param {Counts} high @param {number} rows */
function findGroups(low, high, rows) {
  for (const [below, above] of CUTS.filter((cut) => Math.max(...cut) < low.length)) {
    const [least, most] = [low[below][0], high[above][0]];
    const isApart = (/** @type {Counts} */ group) => {
      if (group.every(([, times]) => times < MIN_REPEATS)) return false;
      const [last] = group[group.length - 1];
      const [gap, range] = [Math.max(least - last, last - most), most - least];
      if (low.length === TRACKED_VALUES) return gap > MIN_GAP_RATIO * range && !group.some(([value, times]) => value === 0 && 2 * times > rows);
      const areCodes = group.every(([value]) => Math.abs(value) < 1e6 && CODE.test(String(Number(value.toPrecision(6))).replace(".", "")));
      const isWide = gap > range || (gap === range && last > 0);
      return areCodes && (gap > FAR_CODE * range || (isWide && [0, 1].includes(least)));
    };
    const groups = [low.slice(0, below), high.slice(0, above)].filter((group) => group.length > 0);
    if (least < most && groups.every(isApart)) return groups.flat();
  }
  return null;
}

/** Check whether the minimum is a zero far below the rest, or a frequent and only negative value. @param {Counts} low @param {Float64Array} sorted */
function isMinimumIsolated(low, sorted) {
  if (low.length < TRACKED_VALUES) return false;
  const [[least, times], [next, nextTimes]] = low;
  if (least !== 0) return least < 0 && next >= 0 && times >= Math.max(MIN_NEGATIVE_COUNT, 5 * nextTimes);
  const rest = sorted.subarray(times);
  const mean = rest.reduce((sum, value) => sum + value, 0) / rest.length;
  const deviation = Math.sqrt(rest.reduce((sum, value) => sum + (value - mean) ** 2, 0) / rest.length);
  return times <= rest.length && mean > FAR_MEAN * deviation && next > FAR_MINIMUM * deviation;
}

/** Return a column's likely sentinels. @param {import("./table_import.js").ParsedColumn} parsed */
export function findSentinels({ column: { kind }, values }) {
  if (kind !== "number" && kind !== "date") return [];
  const sorted = new Float64Array(values.filter((value) => !Number.isNaN(value))).sort();
  const low = countFirst(sorted);
  const candidates = findGroups(low, countFirst(sorted.slice().reverse()), sorted.length) ?? (isMinimumIsolated(low, sorted) ? [low[0]] : []);
  const repeated = candidates.filter(([, times]) => times >= MIN_REPEATS).map(([value]) => value);
  return kind === "number" && COMMON_SENTINELS.includes(sorted[0]) ? [...new Set([...repeated, sorted[0]])] : repeated;
}
