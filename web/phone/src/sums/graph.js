// The parameters of a secure sum's mask graph (SUM-081). Test vectors shared with Python are in
// specs/vectors/sum_graphs.json.

/** The graphs of plan version 1: [maximum devices, mean neighbors, neighbors that must be present]. */
const FIXED_GRAPHS = [
  [64, 64, 1],
  [256, 42, 22],
  [2000, 64, 41],
];
const MAX_DEGREE = 400;
const DEVICES_PER_COLLUDER = 10;
const HONEST_NEIGHBORS = 2;
const EXPOSURE_BITS = 64n;
const DRAWS = 1n << 32n;

/** Return the graph of a version 1 plan. @param {number} size the number of devices */
export function fixedGraph(size) {
  const [, degree = 0, least_pairs = 0] = FIXED_GRAPHS.find(([max = 0]) => size <= max) ?? [];
  return { pair_chance: Math.min(1, degree / (size - 1)), least_pairs };
}

/**
 * Return the version 2 graph with the nearest allowed density that meets the privacy bound.
 * @param {number} size the number of devices
 * @param {number} probability the probability that two devices share a mask
 */
export function privateGraph(size, probability) {
  const fixed = fixedGraph(size);
  const pair_chance = Math.max(fixed.pair_chance, Math.min(probability, 1, MAX_DEGREE / (size - 1)));
  const colluders = BigInt(Math.floor(size / DEVICES_PER_COLLUDER));
  const hits = BigInt(Math.ceil(pair_chance * 2 ** 32));
  const outcomes = DRAWS ** colluders;
  let [tail, count, combinations] = [0n, colluders + 1n, 1n];
  // Find the most colluding neighbors that any device has, except with negligible probability.
  while ((BigInt(size) * tail) << EXPOSURE_BITS <= outcomes) {
    count -= 1n;
    tail += combinations * hits ** count * (DRAWS - hits) ** (colluders - count);
    combinations = (combinations * count) / (colluders - count + 1n);
  }
  return { pair_chance, least_pairs: Math.max(fixed.least_pairs, Number(count) + HONEST_NEIGHBORS) };
}
