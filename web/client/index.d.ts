/** The task that an invitation describes. Every text comes from its sender, so never insert one as HTML. */
export interface Invitation {
  organizer?: string;
  purpose?: string;
  model?: string;
  kind?: "image" | "text" | "series" | "table" | "drawing" | "demo";
  dataset?: string;
  labels: string[];
  /** The input columns of a table or a series. */
  columns: string[];
  /** A table's target column. */
  target?: string;
  /** The size of the first round's download. */
  downloadBytes?: number;
  /** The size of each later round's download. */
  roundBytes?: number;
  /** The memory that a large model adds to the tab while it trains, without its samples and activations. */
  memoryBytes?: number;
}

/** A text or a photo. A classifier needs the label. */
export type Sample = { text: string; label?: string } | { image: Blob; label?: string };

export interface Prediction {
  /** A class, a next word or a formatted value. */
  text: string;
  /** The probability from 0 to 1, or null for a value. */
  confidence: number | null;
  /** Warnings to show, present if the text was truncated or contained the model's padding token. */
  notes?: string[];
}

/** A request to use the samples for more than Roost's own training. Its text quotes the sender, so never insert it as HTML. */
export interface Consent {
  /** The name of one of Roost's purposes, such as `auc`, or another program's `sha256:HEX`. */
  subject: string;
  state: "pending" | "approved" | "rejected" | "withdrawn";
  /** A short English name of the subject. */
  title: string;
  /** An English explanation of who asks, and of what could leave the device. */
  text: string;
}

export type Phase =
  | "uninvited" | "invited" | "removed" | "ready" | "paused" | "connecting" | "away" | "standby" | "waiting"
  | "fetching" | "working" | "sending" | "sent" | "failed" | "resting";

export interface Status {
  phase: Phase;
  /** An English description of the phase, with the cause of a failure. */
  message: string;
  /** The running task's progress from 0 to 1, or null if it is unknown. */
  progress: number | null;
  /** The topic of the model version that `predict` uses, or null if none has arrived. */
  model: string | null;
  /** Whether training has ended for the model of this device's last experiment. A later experiment resets it. */
  hasEnded: boolean;
  /** The size of a newer version that waits for `updateModel`, or null. */
  updateBytes: number | null;
}

export interface RoostClient {
  /** The invitation's details, available before joining; null if it has none. */
  readonly invitation: Invitation | null;
  readonly status: Status;
  /** The stored texts and photos. `url` is a data URL of a photo's small copy. */
  readonly samples: { id: number; label: string; text?: string; url?: string }[];
  /** Use up the invitation and enroll this browser. Do nothing if it is enrolled. */
  join(): Promise<void>;
  /** Store texts or photos on this device and offer them to rounds. If one is invalid, none is stored. */
  addSamples(samples: Sample[]): Promise<void>;
  deleteSamples(ids: number[]): Promise<void>;
  /** Whether the samples are from an enrollment that its site ended. No task reads them until the user agrees, or deletes them. */
  readonly hasEarlierSamples: boolean;
  /** Record that the user lets the current organizer train on the earlier samples. */
  useEarlierSamples(): Promise<void>;
  /** The requests of this enrollment, newest first. Their tasks are refused until the user agrees. */
  readonly consents: Consent[];
  /** Record the user's answer to a request. `false` also withdraws an earlier consent, and stops its task. */
  setConsent(subject: string, isAllowed: boolean): Promise<void>;
  /** Take part in rounds while the page is visible, until `pause`. Resolve once it has started to connect. */
  train(): Promise<void>;
  /** Report the charger's state in a browser that cannot read it, such as Safari. Hiding the page resets it. */
  setCharging(isCharging: boolean): void;
  /** Store whether tasks may start on mobile data or with Data Saver. By default they wait, if the browser reports either. */
  allowMeteredNetwork(isAllowed: boolean): Promise<void>;
  pause(): void;
  /** Warnings about the samples, such as the number of texts that the last round truncated. They may quote a sample. */
  readonly sampleNotes: string[];
  /** Download the newest version of the invitation's model. Versions up to 2 MB arrive automatically during `train`. */
  updateModel(): Promise<void>;
  /** Run the model on a text, a photo, or readings with one row per line. The most likely result comes first. */
  predict(input: string | Blob): Promise<Prediction[]>;
  /** Unenroll, and delete everything that is stored on this device. An unreachable bridge is told when the network returns. */
  leave(): Promise<void>;
  /** Call a listener after every change. Return a function that removes it. */
  onChange(listener: (subject: "status" | "data" | "model") => void): () => void;
}

/**
 * Open this origin's client. Further calls return the same one.
 * @param link An invitation link. An enrolled browser needs none.
 */
export function open(link?: string): Promise<RoostClient>;

/** The browser is too old, lacks a feature or fails the self-test. */
export class UnsupportedBrowserError extends Error {}
/** The bridge is unreachable or busy; the call can be repeated. */
export class BridgeUnavailableError extends Error {}
/** The bridge rejected the request. */
export class RequestRejectedError extends Error {
  /** The reason code, such as `unknown_token` or `origin_not_allowed`. */
  refusal: string;
}
