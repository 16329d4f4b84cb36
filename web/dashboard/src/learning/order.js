// Makes an order of what the form says.

/**
 * What the form holds; an empty text leaves the choice to Roost.
 * @typedef {object} Wish
 * @property {boolean} isExperiment or else one round
 * @property {string} name
 * @property {string} model topic of the base model
 * @property {string} data the name under which devices have what they learn from
 * @property {boolean} isNoisy whether devices train with noise
 * @property {string} epsilon how much the model may then tell of a single row
 * @property {string} rounds
 * @property {string[] | null} chosen devices; null: all that are online
 * @property {string} updates
 * @property {string} epochs
 * @property {string} lr
 * @property {string} batch
 * @property {string} timeout
 * @property {string} strategy how updates are averaged, as in the command line: fedadam:lr=0.02
 * @property {string} perRound how many devices each round invites
 * @property {string} accuracy at which it ends early
 * @property {string} patience rounds without a better version after which it ends early
 * @property {string} testOn the device that measures each version
 * @property {boolean} isSummed whether updates are masked for secure aggregation
 * @property {boolean} goesBack to the version before if a new one is much worse
 */

/** What an order says of one thing alone, or of who was there at its time. */
const OWN = ["v", "experiment_id", "round_id", "rounds", "participants", "participants_per_round", "k_of_n", "min_updates",
  "among", "at_least", "idle", "on_power", "cron", "zone", "within_s", "reserve", "reserve_after_s"];
/** What only an experiment has. */
const OF_EXPERIMENTS = ["choose", "until", "evaluate_every", "test_on", "max_staleness"];

/** What Roost chooses anew for each order with noise, by its rounds and rows. */
const WITH_NOISE = ["dp_sgd", "momentum", "holdout"];

/** What devices learn from unless an order names other data. */
const USUAL_DATA = "train";
const MODELS = "fl/models/", SHORT = `${MODELS}I8/`;

/** The version that an order begins with; it may name the short copy that devices fetch. @param {string} topic */
export const versionTopic = (topic) => topic.replace(SHORT, MODELS);

/** What the fields of averaging say in an order like this one. @param {Record<string, any>} order */
export function strategyText({ strategy = "", strategy_settings: settings }) {
  const said = Object.entries(settings ?? {}).map(([name, value]) => `${name}=${value}`);
  return said.length > 0 ? `${strategy}:${said.join(",")}` : strategy;
}

/** @param {Record<string, any>} order @param {string} text */
function setStrategy(order, text) {
  const [name, settings] = text.trim().split(":", 2);
  delete order.strategy;
  delete order.strategy_settings;
  if (name) order.strategy = name;
  if (settings) order.strategy_settings = Object.fromEntries(settings.split(",").map((each) => each.split("=")).map(([setting, value]) => [setting.trim(), Number(value)]));
}

/** Set a number; an empty text takes it out. @param {Record<string, any>} place @param {string} name @param {string} text */
function set(place, name, text) {
  if (text === "") delete place[name];
  else place[name] = Number(text);
}

/** @param {Record<string, any>} order @param {Wish} wish */
function setPrivacy(order, { isSummed, isNoisy, epsilon }) {
  if (isSummed) order.update_type = "sum";
  else if (order.update_type === "sum") delete order.update_type;
  if (!isNoisy) return;
  order.epsilon = Number(epsilon);
  if (!order.task_wasm_image?.includes("program:")) delete order.task_wasm_image; // an earlier training guest knows no noise
}

/** @param {Wish} wish @param {Record<string, any> | undefined} before hyperparameters that are taken over */
function training({ data, epochs, lr, batch, isNoisy }, before) {
  const found = { ...before };
  if (isNoisy || found.dp_sgd) for (const name of WITH_NOISE) delete found[name];
  if (data !== (found.dataset ?? USUAL_DATA)) found.dataset = data;
  set(found, "epochs", epochs);
  set(found, "lr", lr);
  set(found, "batch_size", batch);
  return found;
}

/**
 * @param {Wish} wish
 * @param {Record<string, any> | null} like an order whose other fields are taken over
 */
export function filled(wish, like) {
  const order = Object.fromEntries(Object.entries(like ?? {}).filter(([name]) => !OWN.includes(name)));
  if (wish.name) order[wish.isExperiment ? "experiment_id" : "round_id"] = wish.name;
  if (wish.model) order.model_uri = like?.model_uri?.startsWith(SHORT) ? wish.model.replace(MODELS, SHORT) : wish.model;
  if (wish.isExperiment) set(order, "rounds", wish.rounds);
  if (wish.chosen !== null) order.participants = wish.chosen;
  set(order, "k_of_n", wish.updates);
  setStrategy(order, wish.strategy);
  setPrivacy(order, wish);
  if (wish.goesBack) order.on_worse = "rollback";
  else if (order.on_worse === "rollback") delete order.on_worse;
  if (wish.isExperiment) {
    set(order, "participants_per_round", wish.perRound);
    order.until = { ...order.until };
    set(order.until, "accuracy", wish.accuracy);
    set(order.until, "patience", wish.patience);
    if (Object.keys(order.until).length === 0) delete order.until;
    delete order.test_on;
    if (wish.testOn) order.test_on = wish.testOn;
  } else for (const name of OF_EXPERIMENTS) delete order[name];
  set(order, "timeout_s", wish.timeout);
  order.hyperparams = training(wish, order.hyperparams);
  return order;
}

/** What the form holds until somebody changes it. @param {Record<string, any> | null} like @returns {Wish} */
export function firstWish(like) {
  const { model_uri: model = "", rounds = 10, hyperparams = {}, timeout_s: timeout = "", until, test_on: testOn, on_worse: worse } = like ?? {};
  const { dataset: data = USUAL_DATA, dp_sgd: noise } = hyperparams;
  const { epochs = "", lr = "", batch_size: batch = "" } = noise ? {} : hyperparams; // with noise Roost chooses these
  return {
    isExperiment: true, name: "", model: versionTopic(model), data, rounds: String(rounds), chosen: null, updates: "",
    epochs: String(epochs), lr: String(lr), batch: String(batch), timeout: String(timeout), isNoisy: !!noise, epsilon: String(noise?.epsilon ?? 3),
    strategy: strategyText(like ?? {}), perRound: "", accuracy: String(until?.accuracy ?? ""), patience: String(until?.patience ?? ""),
    testOn: testOn ?? "", goesBack: worse === "rollback", isSummed: like?.update_type === "sum",
  };
}

/** What goes with a version to whoever trains it further: how it was trained, and how privately. @param {Record<string, any>} order that made it */
export function inherited({ hyperparams, task_wasm_image: image, update_type: type }) {
  return { hyperparams, ...(image?.includes("program:") && { task_wasm_image: image }), ...(type === "sum" && { update_type: type }) };
}

/** What leaves a device that learns, and who can read it. @param {{ isSummed: boolean }} wish */
export const whoReads = ({ isSummed }) =>
  `The rows of the data stay on each device. ${isSummed ? "Each update is masked, and this server unmasks their sum. Its operator can still isolate one device by adding devices or repeating a sum." : "What each one has learned goes to this server, which can read it."}`;

/** The next in a row of names, such as fruit-3. @param {string} about @param {string[]} known */
export function nextName(about, known) {
  const stem = `${about.replace(/^global_model$/, "run").slice(0, 56)}-`;
  const numbers = known.filter((id) => id.startsWith(stem)).map((id) => id.slice(stem.length)).filter((rest) => /^\d{1,6}$/.test(rest));
  return `${stem}${1 + Math.max(0, ...numbers.map(Number))}`;
}
