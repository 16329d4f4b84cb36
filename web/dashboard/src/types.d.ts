// The API's response types, limited to the fields that the page uses.

export interface Proplet {
  waits: Wait | null;
  proplet: string;
  status: string;
  since: number | null;
  why?: string | null;
  drain: string | null;
  release?: string | null;
  trouble: string | null;
  last_trouble?: string | null;
  labels: Record<string, string>;
  owner_labels: Record<string, string>;
  operator_labels: Record<string, string>;
  mounts: string[];
  guarded: string[];
  programs: string[];
  running: number;
  load: number | null;
  memory_free_mb: number | null;
  memory_mb: number | null;
  battery: number | null;
  on_power: boolean | null;
  cpus: number | null;
  arch: string | null;
  device_model: string | null;
  os: string | null;
  limitations?: Record<string, string>;
  late?: number;
  recent_rounds?: number;
}

export interface Deployment extends Record<"desired" | "running" | "pending" | "unhealthy" | "offline" | "failed" | "stopped", number> {
  selector?: Record<string, string> | null;
  frozen?: boolean | null;
}

export interface Task {
  fault: string | null;
  requested_by: string | null;
  service: { restarts: number; health?: string | null } | null;
  deployment: Deployment | null;
  update: { state: "updating" | "completed" | "rolled_back"; devices: number; updated: number; message?: string | null } | null;
  waits: Wait | null;
  task_id: string;
  state: string;
  proplet: string | null;
  image: string | null;
  attempt: number;
  reason: string | null;
  message: string | null;
  exit_code: number | null;
  stdout_tail: string | null;
  stderr_tail: string | null;
  progress: Record<string, unknown> | null;
  time_left: string | null;
  durations: { queued_s: number; dispatched_s: number; running_s: number };
  outputs: { file: string; topic: string }[];
  round_id: string | null;
  devices: number | null;
  ended_at: number | null;
}

export interface Schedule {
  schedule_id: string;
  cron: string;
  zone: string;
  image: string;
  proplet: string | null;
  proplets: string | number | string[] | null;
  selector: Record<string, string> | null;
  paused: boolean;
  next_run: string | null;
  last_run: { planned: string; task_id: string; outcome: string | null; reason: string | null } | null;
  problem: string | null;
}

export interface Notice {
  level: string;
  text: string;
  devices: string[];
  more_devices: boolean;
}

export interface Failure {
  device: string;
  round_id: string | null;
  task_id: string | null;
  headline: string;
  detail: string;
}

export type Split = "held_out" | "test" | "training";

export interface ResultRow {
  version: number | null;
  round: number;
  device: string | null;
  split: Split;
  metric: string;
  value: number;
  samples: number | null;
}

export interface Results {
  rows: ResultRow[];
  devices: string[];
  metric: string | null;
  sites: { device: string; samples: number | null; federated: Record<string, number>; alone: Record<string, number>; best_alone: number | null; effect: string | null; verdict: string | null }[];
  comparison: string[];
  gap: string | null;
}

export interface Round {
  notices: Notice[];
  failure_summaries: Failure[];
  masked_updates: number;
  cached_traffic: number | null;
  traffic: number | null;
  round_id: string;
  state: string;
  experiment_id: string | null;
  message: string | null;
  reason: string | null;
  model_uri: string | null;
  k_of_n: number | null;
  reserve_told: string[];
  participants: number | null;
  updates: number;
  missing: string[];
  offline: string[];
  time_left_s: number | null;
  model_version: number | null;
  model_topic: string | null;
  worse_than: number | null;
  measure_on: "held_out" | "all" | null;
  duration_s: number | null;
  started_at: number | null;
  ended_at: number | null;
  verdicts?: Record<string, string>;
}

export interface Experiment {
  far: string;
  verdict: Verdict | null;
  metrics: Record<string, number>;
  notices: Notice[];
  failure_summaries: Failure[];
  waiting: { devices: Record<string, string>; ready: number; needed: number } | null;
  cached_traffic: number | null;
  best_accuracy: number | null;
  best_loss: number | null;
  result: { objective: string | null; best: { topic: string; value: number; round: number; metrics: Record<string, number>; population: { split: string; digest: string } } | null } | null;
  promotion: { outcome: string; text: string } | null;
  goal: string | null;
  goal_accuracy: number | null;
  best: { model: string; version: number; topic: string; round: number | null; accuracy: number | null; loss: number | null } | null;
  duration_s: number | null;
  traffic: number | null;
  cpu_s: number | null;
  epsilon?: number | null;
  settings: Record<string, string>;
  differs: Record<string, string>;
  leaves: DataEgress | null;
  measuring: boolean;
  experiment_id: string;
  state: string;
  rounds: number;
  rounds_completed: number;
  current_round: string | null;
  waits: boolean | null;
  model_topic: string | null;
  message: string | null;
  order: Record<string, any> | null;
  ended_at: number | null;
}

export interface Version {
  privacy?: { epsilon: number } | null;
  proposed_by?: string | null;
  version: number;
  topic: string;
  size: number;
  parent: number | null;
  publish_id: string;
  metrics: Record<string, number>;
  evaluation: Record<string, number>;
  test: Record<string, number>;
  architecture: string | null;
}

export interface Model {
  name: string;
  latest: number;
  objective: string | null;
  best: number | null;
  production: number | null;
  versions: Version[];
}

export interface ServingPage extends Page<ServingDevice> {
  why: string | null;
  services: string[];
}

export interface ServingDevice {
  fault: string | null;
  is_serving: boolean;
  device: string;
  task_id: string;
  version: number | null;
  next_version: number | null;
  is_online: boolean;
  rollback: string | null;
  message: string | null;
  why: string | null;
  answers: number | null;
  errors: number | null;
  outside_schema: number | null;
}

export interface Alert {
  code: string | null;
  since: number | null;
  what: string;
  why: string;
  cure: string;
  kind: string | null;
  id: string | null;
}

export interface OverviewData {
  at_work: Record<string, RoundProgress>;
  running: (Experiment | Round | Task)[];
  needs_a_hand: Alert[];
  counts: { proplets_online: number; proplets: number; tasks_running: number; rounds: number };
  broker: { connected: boolean };
}

type Column = (number | null)[];

export interface Curve {
  samples: Column;
  breaks: number[];
  epsilon?: Column;
  rounds: number[];
  round_ids: (string | null)[];
  test_metrics: Record<string, Column>;
  metrics: Record<string, Column>;
  training_metrics: Record<string, Column>;
  objective: string | null;
  models?: (string | null)[];
}

export interface Bar {
  state: string;
  from: number;
  to: number | null;
}

export interface Lane {
  done: number | null;
  text: string | null;
  waits: Wait | null;
  proplet: string;
  verdict: string | null;
  rounds_late?: number;
  evaluation?: Record<string, number>;
  bars: Bar[];
}

export interface Timeline {
  from: number;
  to: number | null;
  kth: { proplet: string; at: number } | null;
  devices: Lane[];
}

export interface Page<T> {
  items: T[];
  total: number;
  next: string | null;
}

export interface Change {
  kind: string;
  id: string;
  item: any;
}

/** The state of a loaded resource. `status` is the HTTP status of the last request, or 0 if there was no response. */
export interface Resource<T> {
  path: string | null;
  data: T | null;
  problem: string;
  status: number;
}

export interface Wait {
  reason: string;
  text: string;
  cure: string;
  since: number | null;
}

export interface Verdict {
  tone: string;
  headline: string;
  detail: string;
}

export interface DataEgress {
  stays: string[];
  leaves: string[];
  readers: string;
  caution: string | null;
}

export interface RoundProgress {
  done: number;
  text: string;
  more: number;
  devices: { proplet: string; done: number | null; text: string; waits: Wait | null }[];
}

export interface DeviceHistory {
  leaves: DataEgress;
  summary: string;
  rounds: { round_id: string; at: number | null; text: string; counted: boolean; took_s: number | null; cpu_s: number | null; sent: number | null }[];
  events: { at: number; text: string }[];
  load: [number, number][];
}

export interface VersionDetails {
  version: number;
  is_best: boolean;
  size: number;
  quality: string | null;
  promise: string | null;
  made: string;
  round_id: string | null;
  experiment_id: string | null;
  devices: string[];
  ancestors: { text: string; version: number | null; experiment_id: string | null }[];
}

export interface ModelSignature {
  classes: string[];
  takes: "digit" | "row" | "numbers" | "image" | "text" | "series" | null;
  input_shape: number[] | null;
  parameters: number;
  layers: number[] | null;
  tensors: { name: string; shape: number[] }[];
  inputs: { name: string; kind: string; unit: string; words: string[]; example: string }[];
  label: string | null;
}

export interface Prediction {
  value: string | number;
  certainty: number | null;
  positive_class: string | null;
  threshold: number | null;
  probability: number | null;
  probabilities: Record<string, number>;
  outputs: Record<string, number[]>;
  unit: string;
  notes: string[];
}

export interface Datasets {
  local: string[];
  items: { name: string; proplets: string[] }[];
  table_bytes: number;
  command: string;
}

export interface Table {
  name: string;
  rows: number | null;
  columns: { name: string; kind: string; unit: string; values: string; left_out: string | null; can_be_label: boolean }[];
  label: string | null;
  predict: "classes" | "number" | null;
  questions: { text: string; answers: { text: string; query: string }[] }[];
  notes: string[];
  command: string;
}

export interface Refusal {
  devices: string[];
  reason: string;
}

export interface Cohort {
  devices: string[];
  offline: string[];
  where: string[];
  people: number;
  rows: number;
  min_count: number;
}

export interface Analysis<Tables> {
  cohort: Cohort;
  tables: Tables;
  notes: string[];
}

export interface NumericSummary {
  column: string;
  kind: string;
  unit: string;
  count: number | null;
  missing: number | null;
  mean: number | null;
  std: number | null;
  "25%"?: number | null;
  "50%"?: number | null;
  "75%"?: number | null;
  error?: number | null;
  withheld: boolean;
}

export interface CategoryCount {
  column: string;
  level: string;
  count: number | null;
  percent: number | null;
}

export interface Bin {
  low: number | null;
  high: number | null;
  count: number | null;
  percent: number | null;
  merged: boolean;
}

export type Description = Analysis<{ numeric: NumericSummary[]; categories: CategoryCount[] }>;
export type Histogram = Analysis<{ bins: Bin[] | CategoryCount[] }>;

export interface Program {
  name: string;
  image: string;
}

export interface Label {
  label: string;
  proplets: number;
  online: number;
}

export interface SearchResult {
  kind: string;
  id: string;
  status: string | null;
  label: string | null;
}
