// The landing view: alerts, running work and the result of the latest experiment.

import { useState } from "preact/hooks";

import { Alerts, alertsOf } from "./alerts.jsx";
import { encodeId, submit } from "./api/client.js";
import { ofKind, useOverview, useResource } from "./api/hooks.js";
import { ActionButton, Link, LoadingState, ProgressBar, Section, ShowMore, View } from "./components.jsx";
import { DeviceList } from "./fleet/devices.jsx";
import { InviteButton } from "./fleet/invite.jsx";
import { capitalize, fleetSummaryText, pluralize, roundName } from "./format.js";
import { ExperimentCard, RoundProgressList } from "./learning/experiment-card.jsx";
import { ExperimentTable } from "./learning/experiments.jsx";
import { GetStarted } from "./learning/get-started.jsx";
import { LastRound } from "./learning/rounds.jsx";
import { TaskRow } from "./tasks/task-components.jsx";

/** @import { Experiment, OverviewData, Page, Resource, Round, Task } from "./types.js" */

/** The number of items shown initially, so that the sections below stay in view. */
const INITIAL_ROWS = 3;

/** Return the running work, without rounds that belong to a running experiment. @param {OverviewData["running"]} running */
export const topLevelWork = (running) => running.filter((item) => !("k_of_n" in item) || !running.some((other) => "rounds_completed" in other && other.experiment_id === item.experiment_id));

/** Running work other than the experiments that have a card. @param {{ items: OverviewData["running"], now: OverviewData }} props */
function Running({ items, now }) {
  const [limit, setLimit] = useState(INITIAL_ROWS + 2);
  const row = (/** @type {Experiment | Round | Task} */ item) => {
    if ("task_id" in item) return <TaskRow key={item.task_id} task={item} />;
    if ("rounds_completed" in item) {
      const { experiment_id: id, far, rounds, rounds_completed: done } = item;
      return (
        <li key={id} class="row">
          <div><Link to={["experiments", id]} /><p class="quiet">{capitalize(far)}</p><ProgressBar value={done} max={rounds} label={`Rounds of ${id}`} /></div>
          <ActionButton label={`Stop ${id}`} action={() => submit(`experiments/${encodeId(id)}/stop`, { reason: "stopped" })}>Stop</ActionButton>
        </li>
      );
    }
    const { round_id: id } = item;
    return <li key={id} class="row"><div><Link to={["rounds", id]}>{capitalize(roundName(id))}</Link><RoundProgressList work={now.at_work[id]} /></div></li>;
  };
  return (
    <Section id="now" title="Running">
      <div class="card">
        <ul class="rows">{items.slice(0, limit).map(row)}</ul>
        <ShowMore shown={limit} total={items.length} noun="item" onMore={() => setLimit(limit + 50)} />
      </div>
    </Section>
  );
}

/** @param {{ now: OverviewData, experiments: Page<Experiment> }} props */
function Training({ now, experiments }) {
  const running = /** @type {Experiment[]} */ (now.running.filter((item) => "rounds_completed" in item));
  const cards = running.length > 0 ? running.slice(0, 2) : experiments.items.slice(0, 1);
  const hasCard = (/** @type {OverviewData["running"][number]} */ item) => !("task_id" in item) && cards.some(({ experiment_id: id }) => id === item.experiment_id);
  const others = topLevelWork(now.running).filter((item) => !hasCard(item));
  const earlier = experiments.items.filter((item) => item.ended_at !== null && !hasCard(item));
  return (
    <>
      {cards.map((item) => <ExperimentCard key={item.experiment_id} experiment={item} showName />)}
      {others.length > 0 && <Running items={others} now={now} />}
      {experiments.total === 0 && now.counts.rounds > 0 && <LastRound />}
      {experiments.total === 0 && now.counts.rounds === 0 && <Section id="begin" title="No experiments yet. Train your first model"><GetStarted /></Section>}
      {earlier.length > 0 && (
        <Section id="earlier" title="Earlier experiments" aside={<a href="#/experiments">{`Compare all ${experiments.total.toLocaleString("en")}`}</a>}>
          <div class="card"><ExperimentTable experiments={earlier.slice(0, INITIAL_ROWS)} /></div>
        </Section>
      )}
    </>
  );
}

export function Overview() {
  const resource = useOverview();
  /** @type {Resource<Page<Experiment>>} */
  const { data: experiments } = useResource("experiments?limit=5", ofKind("experiment", "model"));
  const { data: now } = resource;
  const alerts = alertsOf(now);
  if (now === null || experiments === null) return <View title="Overview"><LoadingState resource={resource} /></View>;
  const { proplets_online: online, proplets } = now.counts;
  return (
    <View title="Overview" aside={alerts.length === 0 && <p class="quiet well" data-well={online === proplets}>{fleetSummaryText(now.counts)}</p>}>
      {alerts.length > 0 && <Alerts alerts={alerts} />}
      <Training now={now} experiments={experiments} />
      <Section id="devices" title={`${online.toLocaleString("en")} of ${pluralize(proplets, "device")} online`} aside={<InviteButton />}>
        <DeviceList filters={{}} size={8} />
      </Section>
    </View>
  );
}
