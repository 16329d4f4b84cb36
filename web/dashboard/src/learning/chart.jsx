// A chart of learning curves, with an equivalent data table.

import { useEffect, useRef, useState } from "preact/hooks";

import { TableHead } from "../components.jsx";
import { SegmentedControl, Select } from "../fields.jsx";
import { capitalize, epsilonText, formatMetric, formatNumber, formatTicks } from "../format.js";
import { navigate, routeUrl } from "../route.js";
import { SPLITS, defaultMetric, linePath, metricColumn, metricNames, splitsOf, ticks } from "./axes.js";

/** @import { Curve, Split } from "../types.js" */
/** @typedef {string} Metric */
/** @typedef {{ id: string, curve: Curve }} Series */
/** @typedef {{ label: string, curve: Curve, values: (number | null)[], color: number, isDashed: boolean }} Line */

/** The number of curve colors. */
export const MAX_SERIES = 6;
const TOP = 10, BOTTOM = 24;
/** The minimum span of the accuracy axis. On a shorter one, a single sample would look like a drop. */
const MIN_ACCURACY_SPAN = 0.1;
/** Curves with at least this many points are drawn without markers. */
const MARKER_LIMIT = 60;
/** More metrics than this are offered in a list. */
const MAX_SEGMENTS = 3;

/** @param {Metric} metric */
const metricLabel = (metric) => (metric === "accuracy" ? "Accuracy" : metric === "loss" ? "Loss" : metric);

/** @param {(number | null)[] | undefined} values */
const nonNull = (values = []) => values.filter((value) => value !== null);

/** Track the size of an element. */
function useSize() {
  const ref = useRef(/** @type {HTMLDivElement | null} */ (null));
  const [size, setSize] = useState([0, 0]);
  useEffect(() => {
    const observer = new ResizeObserver(([{ contentRect }]) => setSize([contentRect.width, contentRect.height]));
    if (ref.current) observer.observe(ref.current);
    return () => observer.disconnect();
  }, []);
  return { ref, width: size[0], height: size[1] };
}

/**
 * Compute the axis ticks and the functions that map values to pixels.
 * @param {Series[]} series @param {Line[]} lines @param {Metric} metric @param {{ width: number, height: number, goal: number | null, upTo: number }} frame
 */
function computeAxes(series, lines, metric, { width, height, goal, upTo }) {
  const values = [...lines.flatMap((line) => nonNull(line.values)), ...nonNull([goal])];
  const spent = series.flatMap(({ curve }) => nonNull(curve.epsilon));
  const epsilons = spent.length > 0 ? ticks(0, Math.max(...spent), 4) : [];
  const high = Math.max(...values);
  const isEpsilonOnly = values.length === 0 && spent.length > 0; // next to a percent axis, epsilon would be read as accuracy
  const ys = isEpsilonOnly ? epsilons : values.length > 0 ? ticks(Math.min(...values, metric === "accuracy" ? Math.max(0, high - MIN_ACCURACY_SPAN) : high), high, 5) : ticks(0, 1, 5);
  const labels = isEpsilonOnly ? ys.map(() => "") : formatTicks(ys, metric);
  const [left, right] = [12 + 7 * Math.max(...labels.map(({ length }) => length)), width - (spent.length > 0 ? 48 : 16)];
  const rounds = series.flatMap(({ curve }) => curve.rounds);
  const first = rounds.length > 0 ? Math.min(...rounds) : 1, last = Math.max(first + 1, upTo, ...rounds);
  const verticalScale = (/** @type {number[]} */ steps) => (/** @type {number} */ value) => height - BOTTOM - ((value - steps[0]) / (steps[steps.length - 1] - steps[0])) * (height - BOTTOM - TOP);
  return {
    ys, labels, epsilons, left, right, rounds,
    xs: ticks(first, last, Math.max(2, width / 70), 1).filter((tick) => tick >= first && tick <= last),
    x: (/** @type {number} */ round) => left + ((round - first) / (last - first)) * (right - left),
    y: verticalScale(ys),
    spent: verticalScale(epsilons),
  };
}

/** @param {{ series: Series[], lines: Line[], metric: Metric, goal: number | null, upTo: number, label: string, at: number | null, onHover: (round: number | null) => void }} props */
function Plot({ series, lines, metric, goal, upTo, label, at, onHover }) {
  const { ref, width, height } = useSize();
  const { xs, ys, labels, epsilons, left, right, rounds, x, y, spent } = computeAxes(series, lines, metric, { width, height, goal, upTo });
  const line = (/** @type {Curve} */ curve, /** @type {(number | null)[]} */ values = [], up = y) => linePath(curve.rounds, values, curve.breaks, (a, b) => `${x(a).toFixed(1)} ${up(b).toFixed(1)}`);
  const hover = (/** @type {PointerEvent} */ { clientX }) => {
    const distance = (/** @type {number} */ round) => Math.abs(x(round) + (ref.current?.getBoundingClientRect().left ?? 0) - clientX);
    onHover(rounds.length > 0 ? rounds.reduce((a, b) => (distance(b) < distance(a) ? b : a)) : null);
  };
  const pick = (/** @type {MouseEvent} */ event) => {
    const [{ curve }] = series, id = curve.round_ids[curve.rounds.indexOf(at ?? -1)];
    if (id && series.length === 1 && /** @type {PointerEvent} */ (event).pointerType === "mouse") navigate(routeUrl("rounds", id));
  };
  return (
    <div class="chart" ref={ref} role="img" aria-label={label} onPointerMove={hover} onPointerDown={hover} onPointerLeave={({ pointerType }) => pointerType === "mouse" && onHover(null)} onClick={pick}>
      {width > 0 && (
        <svg>
          {ys.map((tick, n) => <g key={tick}><line x1={left} x2={right} y1={y(tick)} y2={y(tick)} /><text x={left - 8} y={y(tick) + 4} text-anchor="end">{labels[n]}</text></g>)}
          {xs.map((tick) => <text key={tick} x={x(tick)} y={height - 4} text-anchor="middle">{tick.toLocaleString("en")}</text>)}
          {epsilons.map((tick) => <text key={tick} class="spent" x={right + 8} y={spent(tick) + 4}>{`ε ${formatNumber(tick)}`}</text>)}
          {goal !== null && <><line class="goal" x1={left} x2={right} y1={y(goal)} y2={y(goal)} /><text x={left + 4} y={y(goal) + 14}>goal</text></>}
          {at !== null && <line class="cursor" x1={x(at)} x2={x(at)} y1={TOP} y2={height - BOTTOM} />}
          {epsilons.length > 0 && series.map(({ id, curve }) => <path key={id} class="spent" d={line(curve, curve.epsilon, spent)} />)}
          {lines.map(({ label: name, curve, values, color, isDashed }) => (
            <g key={name} data-color={color}>
              <path class={isDashed ? "training" : undefined} d={line(curve, values)} />
              {!isDashed && curve.rounds.length < MARKER_LIMIT && values.map((value, n) => value !== null && <circle key={n} cx={x(curve.rounds[n])} cy={y(value)} r="3" />)}
            </g>
          ))}
        </svg>
      )}
    </div>
  );
}

/** Return a line for each split of a single curve, or for one split of each curve. @param {Series[]} series @param {Metric} metric @param {Split[]} splits @param {Split} shared @returns {Line[]} */
function linesOf(series, metric, splits, shared) {
  if (series.length > 1) return series.map(({ id, curve }, color) => ({ label: id, curve, values: metricColumn(curve, metric, shared), color, isDashed: false }));
  const [{ curve }] = series;
  return splits.map((split) => ({ label: `${SPLITS[split].label} data`, curve, values: metricColumn(curve, metric, split), color: Number(split === "test"), isDashed: split === "training" && splits.length > 1 }));
}

/** The curves as tables, for accessibility. @param {{ series: Series[], metric: Metric, noun: string }} props */
function DataTable({ series, metric, noun }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <details class="numbers" onToggle={({ currentTarget }) => setOpen(currentTarget.open)}>
      <summary>Data table</summary>
      {isOpen && series.map(({ id, curve }) => {
        const splits = splitsOf([curve], metric);
        const isPrivate = nonNull(curve.epsilon).length > 0;
        return (
          <table key={id}>
            <caption>{id}</caption>
            <TableHead names={[noun, ...splits.map((split) => `${capitalize(SPLITS[split].label)} data`), ...(isPrivate ? ["Privacy budget spent (ε)"] : [])]} />
            <tbody>
              {curve.rounds.map((round, n) => (
                <tr key={round}><th scope="row">{round}</th>{splits.map((split) => <td key={split}>{formatMetric(metricColumn(curve, metric, split)[n], metric)}</td>)}{isPrivate && <td>{nonNull([curve.epsilon?.[n] ?? null]).map(epsilonText)}</td>}</tr>
              ))}
            </tbody>
          </table>
        );
      })}
    </details>
  );
}

/**
 * @param {{ series: Series[], noun?: string, goal?: number | null, upTo?: number }} props
 *   noun: what the x-axis counts; goal: the target accuracy; upTo: the minimum extent of the x-axis
 */
export function Chart({ series, noun = "Round", goal = null, upTo = 0 }) {
  const [picked, setPicked] = useState(/** @type {Metric | null} */ (null));
  const [at, setAt] = useState(/** @type {number | null} */ (null));
  const curves = series.map(({ curve }) => curve), names = metricNames(curves);
  const [pickedSplit, setSplit] = useState("");
  const isPrivate = curves.some((curve) => nonNull(curve.epsilon).length > 0);
  if (names.length === 0 && !isPrivate) return null;
  const metric = names.find((option) => option === picked) ?? defaultMetric(curves);
  const splits = splitsOf(curves, metric), split = splits.find((option) => option === pickedSplit) ?? splits[0] ?? "held_out";
  const lines = linesOf(series, metric, splits, split);
  const Picker = names.length > MAX_SEGMENTS ? Select : SegmentedControl;
  const hoverValues = [
    ...lines.map(({ label, curve, values }) => `${label} ${formatMetric(values[curve.rounds.indexOf(at ?? -1)], metric)}`),
    ...nonNull(curves.map((curve) => curve.epsilon?.[curve.rounds.indexOf(at ?? -1)] ?? null)).map(epsilonText),
  ];
  const legend = (
    <>
      {names.length > 0 && <span>{`${metricLabel(metric)}${series.length > 1 ? ` on ${SPLITS[split].label} data` : ""} by ${noun.toLowerCase()}:`}</span>}
      {lines.map(({ label, color, isDashed }) => <span key={label}><i data-color={color} class={isDashed ? "dashed" : undefined} /> {label}</span>)}
      {isPrivate && <span><i class="spent" /> privacy budget spent (ε)</span>}
    </>
  );
  const name = series.map(({ id }) => id).join(", ");
  return (
    <div class="curves">
      <Plot series={series} lines={lines} metric={metric} goal={metric === "accuracy" ? goal : null} upTo={upTo} label={`Learning curve of ${name}: ${metric} by ${noun.toLowerCase()}`} at={at} onHover={setAt} />
      <div class="below">
        <p class="hint quiet">{at === null ? legend : `${noun} ${at}: ${hoverValues.join(" · ")}`}</p>
        {series.length > 1 && splits.length > 1 && <SegmentedControl label={`Split to plot for ${name}`} name={`split-${name}`} value={split} options={splits.map((option) => [option, capitalize(SPLITS[option].label)])} onChange={setSplit} />}
        {names.length > 1 && <Picker isLabelHidden label={`Metric to plot for ${name}`} name={`measure-${name}`} value={metric} options={names.map((option) => [option, metricLabel(option)])} onChange={setPicked} />}
      </div>
      <DataTable series={series} metric={metric} noun={noun} />
    </div>
  );
}
