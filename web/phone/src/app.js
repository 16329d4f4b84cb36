// The page's controller: connects user actions to the client, and the client's state to the views.

import { Client } from "./client.js";
import { errorText, parseToken } from "./phone/invitation.js";
import { Persistence } from "./phone/persistence.js";
import { shortcutFields } from "./phone/readings_password.js";
import { WakeLock, isOldIos } from "./phone/wake_lock.js";
import { ConsentView } from "./ui/consent_view.js";
import { DatasetPicker } from "./ui/dataset_picker.js";
import { byId } from "./ui/dom.js";
import { EarlierSamplesView } from "./ui/earlier_samples_view.js";
import { InvitationView } from "./ui/invitation_view.js";
import { bindLeaveDialog } from "./ui/leave_dialog.js";
import { PredictionPanel } from "./ui/prediction_panel.js";
import { bindCopyButtons, showShortcut } from "./ui/shortcut.js";
import { View } from "./ui/view.js";
import { version } from "../../package.json";

/** @import { Store } from "./phone/store.js" */

// A site's public URL serves the page at /phone/.
const BRIDGE_URL = new URL(".", location.href).href.slice(0, -1);
const ALREADY_ENROLLED = "This device still has its earlier enrollment. To accept the new invitation, leave first, then open its link again.";

export class App {
  /** @param {Store} store */
  constructor(store) {
    const client = (this.client = new Client(store, "roost page", BRIDGE_URL));
    this.view = new View();
    this.view.main.dataset.version = version;
    this.invitationView = new InvitationView();
    this.consentView = new ConsentView((subject, isAllowed) => this.attempt(() => client.setConsent(subject, isAllowed)));
    this.earlierSamplesView = new EarlierSamplesView(client, (action) => this.attempt(action));
    this.wake = new WakeLock(() => this.show());
    this.persistence = new Persistence(() => this.show());
    this.predictionPanel = new PredictionPanel(client);
    this.datasetPicker = new DatasetPicker(client.datasets, client.media, () => client.model, () => client.invitation);
    this.isBusy = false;
    this.wasRemoved = false;
    this.problem = "";
  }

  /** Load the stored state and the invitation, and attach the event listeners. */
  async init() {
    await this.client.load();
    this.wasRemoved = this.client.enrollment.isRemoved;
    await this.useOwnLink();
    this.listen();
    this.update("model");
    this.persistence.check();
  }

  listen() {
    const { client } = this;
    client.onChange((subject) => this.update(subject));
    byId("start").addEventListener("click", () => this.start());
    byId("pause").addEventListener("click", () => client.pause());
    for (const type of ["click", "visibilitychange"]) document.addEventListener(type, () => client.state.isAwake && this.wake.acquire());
    byId("power").addEventListener("change", (event) => client.setCharging(/** @type {HTMLInputElement} */ (event.target).checked));
    byId("metered").addEventListener("change", (event) => this.attempt(() => client.allowMeteredNetwork(/** @type {HTMLInputElement} */ (event.target).checked)));
    byId("invitation").addEventListener("submit", (event) => {
      event.preventDefault();
      this.attempt(() => client.enrollment.useLink(/** @type {HTMLInputElement} */ (byId("link")).value));
    });
    bindLeaveDialog(() => {
      history.replaceState(null, "", location.pathname); // so that opening the same link again is noticed
      this.attempt(() => client.leave());
    });
    bindCopyButtons();
    addEventListener("hashchange", () => this.useOwnLink());
    // A page restored from the back/forward cache may have lost its database connection and its tab lock.
    addEventListener("pageshow", (/** @type {PageTransitionEvent} */ event) => event.persisted && location.reload());
  }

  /** Run an action, and show its result or its error. @param {() => Promise<unknown>} action */
  async attempt(action) {
    this.problem = "";
    await action().catch((error) => (this.problem = errorText(error)));
    this.show();
  }

  /** Read the invitation in the page's URL, if there is one. */
  async useOwnLink() {
    const [token, { enrollment }] = [parseToken(location.hash), this.client];
    if (token === null) return;
    await this.attempt(async () => {
      if (await enrollment.isInvitedAgain(token)) throw new Error(ALREADY_ENROLLED);
      await enrollment.useLink(location.hash);
    });
  }

  /** Handle the Start button: pair if necessary, keep the screen on, and connect. */
  async start() {
    if (this.isBusy) return;
    const { client } = this;
    this.isBusy = true;
    this.wake.acquire(); // before any await: browsers require a user gesture
    await this.attempt(async () => {
      const { pending } = client.enrollment;
      if (pending?.isRead === false) {
        await client.enrollment.read();
        if (client.invitation !== null) return; // the user has not seen it yet
      }
      await client.join();
      if (pending !== null) history.replaceState(null, "", location.pathname); // remove the used token from the URL
      scrollTo(0, 0);
      this.persistence.request();
      await client.train();
    });
    this.isBusy = false;
    this.update("status");
  }

  /** @param {import("./client.js").Subject} subject */
  update(subject) {
    const { isTraining, enrollment: { isRemoved } } = this.client;
    if (this.wake.isWanted && !isTraining && !this.isBusy) this.wake.release();
    if (isRemoved && !this.wasRemoved) this.useOwnLink();
    this.wasRemoved = isRemoved;
    this.show();
    if (subject === "model") this.predictionPanel.showModel();
    if (subject === "status") return;
    this.datasetPicker.show();
    this.predictionPanel.graphForm.show();
  }

  show() {
    const { state, sensors, notice, history, invitation, enrollment: { credentials } } = this.client;
    this.view.show({
      ...state,
      deviceName: credentials?.device ?? "",
      problem: this.problem || notice,
      reading: sensors.read(new Date()),
      hasBattery: sensors.battery !== null,
      isPlugged: sensors.manualPower === true,
      allowsMetered: sensors.allowsMetered,
      wake: this.wake.state,
      isSecure: isSecureContext,
      isInstalled: navigator.standalone === true || matchMedia("(display-mode: standalone)").matches,
      isOldIos: isOldIos(),
      persistence: this.persistence.state,
      history,
    });
    this.invitationView.show(invitation);
    this.consentView.show(this.client.consents);
    this.earlierSamplesView.show();
    this.predictionPanel.showUpdate();
    if (credentials !== null) showShortcut(shortcutFields(credentials, BRIDGE_URL));
  }
}
