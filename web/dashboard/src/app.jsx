// The page layout, and the mapping from routes to views.

import { useEffect, useRef, useState } from "preact/hooks";

import { alertsOf } from "./alerts.jsx";
import { useLive, useOverview, useResource } from "./api/hooks.js";
import { EmptyState, ErrorMessage, View } from "./components.jsx";
import { DevicesView } from "./fleet/devices.jsx";
import { lazy } from "./lazy.jsx";
import { ExperimentsView } from "./learning/experiments.jsx";
import { GetStarted } from "./learning/get-started.jsx";
import { ModelView, ModelsView } from "./learning/models.jsx";
import { RoundView, RoundsView } from "./learning/rounds.jsx";
import { StartButton } from "./learning/start.jsx";
import { VersionView } from "./learning/version.jsx";
import { Login, LogoutButton } from "./login.jsx";
import { Overview, topLevelWork } from "./overview.jsx";
import { parseRoute } from "./route.js";
import { SearchField, SearchView } from "./search.jsx";

/** @import { OverviewData } from "./types.js" */
/** @typedef {ReturnType<typeof parseRoute>} Route */

// Views that the overview does not depend on are loaded on demand.
const DatasetView = lazy(async () => (await import("./data/dataset.jsx")).DatasetView);
const DatasetsView = lazy(async () => (await import("./data/datasets.jsx")).DatasetsView);
const DeviceView = lazy(async () => (await import("./fleet/device.jsx")).DeviceView);
const ServiceView = lazy(async () => (await import("./fleet/services.jsx")).ServiceView);
const CompareView = lazy(async () => (await import("./learning/compare.jsx")).CompareView);
const ExperimentView = lazy(async () => (await import("./learning/experiment.jsx")).ExperimentView);
const ScheduleView = lazy(async () => (await import("./tasks/schedules.jsx")).ScheduleView);
const TaskView = lazy(async () => (await import("./tasks/tasks.jsx")).TaskView);
const TasksView = lazy(async () => (await import("./tasks/tasks.jsx")).TasksView);

const NO_BROKER = "The connection to the broker is lost. The dashboard will resume automatically; run `roost doctor` to diagnose the problem.";

/** Each tab and the routes that belong to it. A tab links to its first route. */
const TABS = Object.entries({
  Overview: [""], Experiments: ["experiments", "compare", "rounds"], Models: ["models", "begin"], Data: ["data"], Devices: ["devices"], Tasks: ["tasks", "services", "schedules"],
});

/** @param {URLSearchParams} query */
const searchText = (query) => query.get("q") ?? "";

/** @param {string[]} ids */
const renderModel = ([name, version]) => (version === undefined ? <ModelView name={name} /> : <VersionView name={name} version={version} />);

/** @param {Route} route */
function renderView({ place, ids, query }) {
  const [id] = ids;
  switch (id === undefined ? place : `${place}/`) {
    case "": return <Overview />;
    case "begin": return <View title="New model"><GetStarted /></View>;
    case "experiments": return <ExperimentsView query={query} />;
    case "experiments/": return <ExperimentView id={id} />;
    case "compare/": return <CompareView ids={ids} />;
    case "rounds": return <RoundsView query={query} />;
    case "rounds/": return <RoundView id={id} />;
    case "models": return <ModelsView />;
    case "models/": return renderModel(ids);
    case "data": return <DatasetsView />;
    case "data/": return <DatasetView name={id} />;
    case "search": return <SearchView text={searchText(query)} />;
    default: return renderFleetView(place, id, query);
  }
}

/** @param {string} place @param {string} id undefined for a list @param {URLSearchParams} query */
function renderFleetView(place, id, query) {
  switch (id === undefined ? place : `${place}/`) {
    case "devices": return <DevicesView query={query} />;
    case "devices/": return <DeviceView name={id} />;
    case "services/": return <ServiceView id={id} />;
    case "tasks": case "services": case "schedules": return <TasksView query={query} />;
    case "tasks/": return <TaskView id={id} />;
    case "schedules/": return <ScheduleView name={id} />;
    default: return <View title="Page not found"><EmptyState><a href="#/">Go to the overview</a></EmptyState></View>;
  }
}

/** Return the current route. On navigation, scroll to the top and move the focus there for screen readers. */
function useRoute() {
  const [route, setRoute] = useState(() => parseRoute(location.hash));
  const shown = useRef(route.path);
  useEffect(() => {
    const onHashChange = () => setRoute(parseRoute(location.hash));
    addEventListener("hashchange", onHashChange);
    return () => removeEventListener("hashchange", onHashChange);
  }, []);
  useEffect(() => {
    if (shown.current === route.path) return;
    shown.current = route.path;
    if (route.place !== "search") document.querySelector("main")?.focus();
    scrollTo(0, 0);
  }, [route.path]);
  return route;
}

const Logo = () => (
  <svg class="bird" viewBox="0 0 64 64" aria-hidden="true">
    <path d="M6 52h52" class="perch" />
    <path d="M14 50 C14 30 22 18 36 18 C44 18 48 23 49 27 L57 30 L49 33 C48 43 40 50 30 50 Z" />
  </svg>
);

/** @param {{ now: OverviewData | null, route: Route }} props */
function Header({ now, route }) {
  const running = topLevelWork(now?.running ?? []).length;
  const alerts = alertsOf(now);
  const isViewer = useResource("session").data?.may_order === false;
  return (
    <header class="top">
      <a class="brand" href="#/"><Logo /><span>Roost</span></a>
      <nav aria-label="Main navigation">
        {TABS.map(([name, sections]) => (
          <a key={name} href={`#/${sections[0]}`} aria-current={sections.includes(route.place) ? "page" : undefined} data-testid={`to-${name.toLowerCase()}`}>
            {name}
            {sections[0] === "" && alerts.length > 0 && <i class="alarm" role="img" aria-label="needs attention" />}
          </a>
        ))}
      </nav>
      <SearchField text={route.place === "search" ? searchText(route.query) : null} />
      <p class="unseen" role="status">{now && (running > 0 ? `${running} running` : "Nothing is running")}</p>
      {isViewer ? <p class="quiet">Read-only</p> : <StartButton class="go" id="start">Start<span> an experiment</span></StartButton>}
      <LogoutButton />
    </header>
  );
}

export function App() {
  const { data: now, problem, status } = useOverview();
  const isLive = useLive();
  const route = useRoute();
  if (status === 401) return <main><Login /></main>;
  const connectionError = (isLive ? "" : problem) || (now?.broker.connected === false ? NO_BROKER : "");
  return (
    <>
      <Header now={now} route={route} />
      <main tabIndex={-1} data-away={connectionError !== ""}>
        {connectionError !== "" && <div class="card away"><div class="row"><ErrorMessage text={`${connectionError}${now ? " Showing the last known state." : ""}`} /></div></div>}
        <div key={route.path}>{renderView(route)}</div>
      </main>
    </>
  );
}
