// Chooses the held-out windows of a time series (specs/datasets.md, DATASET-033).

const HELD_OUT_FRACTION = 0.1;

/** @typedef {{ start: number, end: number }} Run */

/** Return, for each class, its runs of rows that hold a window. @param {number[]} starts @param {number} span @param {number[]} labels @returns {Run[][]} */
function classRuns(starts, span, labels) {
  const classes = new Map();
  const since = new Int32Array(labels.length); // the row at which each row's label began
  labels.forEach((label, row) => (since[row] = label === labels[row - 1] ? since[row - 1] : row));
  for (const start of starts.filter((row) => since[row + span - 1] <= row && !Number.isNaN(labels[row]))) {
    const runs = classes.get(labels[start]) ?? [];
    if (runs.at(-1)?.end === start + span - 1) runs.at(-1).end++;
    else runs.push({ start, end: start + span });
    classes.set(labels[start], runs);
  }
  return [...classes.values()];
}

/** Return a class's last rows, leaving at least its first window for training. @param {Run[]} runs @param {number} span */
function endOfClass(runs, span) {
  let wanted = Math.max(span, Math.floor(HELD_OUT_FRACTION * runs.reduce((sum, { start, end }) => sum + end - start, 0)));
  const ends = [];
  for (const { start, end } of [{ ...runs[0], start: runs[0].start + span }, ...runs.slice(1)].reverse()) {
    if (Math.min(wanted, end - start) < span) break;
    ends.push({ start: Math.max(start, end - wanted), end });
    wanted -= end - start;
  }
  return ends;
}

/**
 * Divide windows into two sides that share no row.
 * @param {number[]} starts the first row of each window
 * @param {number} span the number of rows in a window and its forecast
 * @param {number[]} labels of all rows; NaN for none
 */
export function splitWindows(starts, span, labels) {
  const tail = Math.min(labels.length - Math.round(labels.length * HELD_OUT_FRACTION), starts.at(-1) ?? 0); // it holds a window
  const classes = classRuns(starts, span, labels);
  const ends = classes.flatMap((runs) => endOfClass(runs, span));
  const usesTail = ends.length === 0 || classes.every((runs) => runs[0].start + span <= tail && tail <= runs[runs.length - 1].end - span);
  const parts = new Int32Array(labels.length); // 0 for training rows
  (usesTail ? [{ start: tail, end: labels.length }] : ends).forEach(({ start, end }, n) => parts.fill(n + 1, start, end));
  const whole = starts.filter((start) => parts[start] === parts[start + span - 1]);
  return { training: whole.filter((start) => parts[start] === 0), heldOut: whole.filter((start) => parts[start] > 0) };
}
