// A chart of learning curves, with an equivalent data table.

import { useEffect, useRef, useState } from "preact/hooks";

import { TableHead } from "../components.jsx";
import { SegmentedControl, Select } from "../fields.jsx";
import { epsilonText, formatNumber, formatPercent, formatTicks } from "../format.js";
import { navigate, routeUrl } from "../route.js";
import { defaultMetric, linePath, metricColumn, metricNames, ticks } from "./axes.js";

/** @import { Curve } from "../types.js" */
/** @typedef {string} Metric */
/** @typedef {{ id: string, curve: Curve }} Series */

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
 * @param {Series[]} series @param {Metric} metric @param {{ width: number, height: number, goal: number | null, upTo: number }} frame
 */
function computeAxes(series, metric, { width, height, goal, upTo }) {
  const values = [...series.flatMap(({ curve }) => [...nonNull(metricColumn(curve, metric)), ...(series.length === 1 ? nonNull(metricColumn(curve, metric, "training_")) : [])]), ...nonNull([goal])];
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

/** @param {{ series: Series[], metric: Metric, goal: number | null, upTo: number, label: string, at: number | null, onHover: (round: number | null) => void }} props */
function Plot({ series, metric, goal, upTo, label, at, onHover }) {
  const { ref, width, height } = useSize();
  const { xs, ys, labels, epsilons, left, right, rounds, x, y, spent } = computeAxes(series, metric, { width, height, goal, upTo });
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
          {series.map(({ id, curve }, color) => (
            <g key={id} data-color={color}>
              {series.length === 1 && <path class="training" d={line(curve, metricColumn(curve, metric, "training_"))} />}
              {epsilons.length > 0 && <path class="spent" d={line(curve, curve.epsilon, spent)} />}
              <path d={line(curve, metricColumn(curve, metric))} />
              {curve.rounds.length < MARKER_LIMIT && metricColumn(curve, metric).map((value, n) => value !== null && <circle key={n} cx={x(curve.rounds[n])} cy={y(value)} r="3" />)}
            </g>
          ))}
        </svg>
      )}
    </div>
  );
}

/** @param {number | null | undefined} value @param {Metric} metric */
const formatMetric = (value, metric) => (typeof value !== "number" ? "–" : metric === "accuracy" ? formatPercent(value) : formatNumber(value));

/** The curves as tables, for accessibility. @param {{ series: Series[], metric: Metric, noun: string }} props */
function DataTable({ series, metric, noun }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <details class="numbers" onToggle={({ currentTarget }) => setOpen(currentTarget.open)}>
      <summary>Data table</summary>
      {isOpen && series.map(({ id, curve }) => {
        const isPrivate = nonNull(curve.epsilon).length > 0;
        return (
          <table key={id}>
            <caption>{id}</caption>
            <TableHead names={[noun, "Held-out data", "Training data", ...(isPrivate ? ["Privacy budget spent (ε)"] : [])]} />
            <tbody>
              {curve.rounds.map((round, n) => (
                <tr key={round}><th scope="row">{round}</th><td>{formatMetric(metricColumn(curve, metric)[n], metric)}</td><td>{formatMetric(metricColumn(curve, metric, "training_")[n], metric)}</td>{isPrivate && <td>{nonNull([curve.epsilon?.[n] ?? null]).map(epsilonText)}</td>}</tr>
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
  const metric = picked ?? defaultMetric(curves);
  const Picker = names.length > MAX_SEGMENTS ? Select : SegmentedControl;
  const hoverValues = series.map(({ id, curve }) => {
    const n = curve.rounds.indexOf(at ?? -1), epsilon = curve.epsilon?.[n], value = metricColumn(curve, metric)[n];
    return `${series.length > 1 ? `${id} ` : ""}${typeof value === "number" ? formatMetric(value, metric) : "not evaluated"}${typeof epsilon === "number" ? `, ${epsilonText(epsilon)}` : ""}`;
  });
  const hasSingleSeries = (/** @type {"" | "training_"} */ split) => series.length === 1 && nonNull(metricColumn(curves[0], metric, split)).length > 0;
  const legend = (
    <>
      {series.length > 1 && series.map(({ id }, color) => <span key={id}><i data-color={color} /> {id}</span>)}
      {hasSingleSeries("") && <span><i data-color="0" /> held-out data</span>}
      {hasSingleSeries("training_") && <span><i data-color="0" class="dashed" /> training data</span>}
      {series.some(({ curve }) => nonNull(curve.epsilon).length > 0) && <span><i class="spent" /> privacy budget spent (ε)</span>}
    </>
  );
  const name = series.map(({ id }) => id).join(", ");
  return (
    <div class="curves">
      <Plot series={series} metric={metric} goal={metric === "accuracy" ? goal : null} upTo={upTo} label={`Learning curve of ${name}: ${metric} by ${noun.toLowerCase()}`} at={at} onHover={setAt} />
      <div class="below">
        <p class="hint quiet">{at === null ? <><span>{`${metricLabel(metric)} by ${noun.toLowerCase()}:`}</span>{legend}</> : `${noun} ${at}: ${hoverValues.join(" · ")}`}</p>
        {names.length > 1 && <Picker isLabelHidden label={`Metric to plot for ${name}`} name={`measure-${name}`} value={metric} options={names.map((option) => [option, metricLabel(option)])} onChange={setPicked} />}
      </div>
      <DataTable series={series} metric={metric} noun={noun} />
    </div>
  );
}
