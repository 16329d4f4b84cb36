// Types shared between modules. The protocol types are specified in specs/phone.md.

declare global {
  /** Workers only. */
  class FileReaderSync {
    readAsArrayBuffer(blob: Blob): ArrayBuffer;
  }
  interface Navigator {
    /** iOS only: whether the page runs as a Home Screen app. */
    readonly standalone?: boolean;
  }
}

export type AttemptKey = [taskId: string, attempt: number];
export type FileParts = { stable: { sha256: string; ranges: [offset: number, length: number][] }; rest: string };
export type PhoneFile = { name: string; sha256: string; size: number; parts?: FileParts };
export type Limits = { memory_mb: number; wall_s: number | null; out_mb: number; stdout_mb: number; auto?: boolean };
export type PhoneSum = {
  file: string;
  id: string;
  at_least: number;
  limit: number | null;
  plan: PhoneFile;
  program: PhoneFile;
};
export type PhoneTask = {
  task_id: string;
  attempt: number;
  remaining_s: number;
  image: PhoneFile;
  args: string[];
  env: Record<string, string>;
  inputs: PhoneFile[];
  outputs: string[];
  /** An output that leaves the phone only masked. */
  sum?: PhoneSum;
  mounts: string[];
  limits: Limits;
};
export type Order = { order_id: string; task: PhoneTask | null; pause: string | null; bridgeVerdict: BridgeVerdict | null; questions?: ConsentQuestion[] };
export type ConsentQuestion = { subject: string; label?: string };
/** A request for consent, as stored. `level` is that of a purpose when the owner answered. */
export type ConsentEntry = ConsentQuestion & { state: "pending" | "approved" | "rejected" | "withdrawn"; level?: number };
/** A use of the samples by one of Roost's guests. A default purpose needs no consent beyond the enrollment. */
export type Purpose = { name: string; level: number; title: string; leaves: string; digest: string; isDefault: boolean };
export type PhoneTerms = { readers: string[]; purposes: Record<string, number>; consents: Record<string, string> };
/** The purposes that limit a guest, or null if none does, and the subjects of the consents on which its run relies. */
export type Admission = { purposes: string | null; agreed: string[] };
export type Reading = {
  battery?: number;
  on_power?: boolean;
  said_s?: number;
  low_power?: boolean;
  metered?: boolean;
  thermal?: string;
  local_minute?: number;
};
export type SensorState = Record<string, { value: any; atMs: number; sinceMs: number }>;
export type Verdict = { readiness: string; why: string; low: boolean };
export type BridgeVerdict = { readiness: string; why: string };
export type Resources = { cpus: number; memory_mb: number; arch: string };
/** Public keys, in hexadecimal. */
export type PhoneKeys = { sign: string; agree: string; signature: string; plan_version?: number };
/** Non-extractable private keys, with their public keys in `told`. Stored in IndexedDB. */
export type SumKeys = { sign: CryptoKey; agree: CryptoKey; told: PhoneKeys; atMs: number; before?: SumKeys | undefined };
export type SummingDevice = PhoneKeys & { id: string; leaves?: boolean; card?: object | null };
export type PhoneAsk = {
  sum_id: string;
  agree?: { plan: string; present: number[] } | null;
  open?: { plan: string; present: number[]; signatures: Record<string, string>; boxes: string[]; page?: number | null } | null;
};
export type PhoneAnswer = { sum_id: string; agreed?: object; opened?: object };
export type SumPlan = {
  v: number;
  sum_id: string;
  devices: SummingDevice[];
  members: number[];
  need: number;
  at_least: number;
  limit: number | null;
  pair_chance: number;
  least_pairs: number;
};
export type DeviceInfo = {
  boot_id: string;
  app: string;
  mounts: string[];
  terms?: PhoneTerms;
  resources?: Resources;
  keys?: PhoneKeys;
  device_model?: string;
  os?: string;
};

export type Stage = "resting" | "working" | "uploading" | "ended";
export type Report = { task_id: string; attempt: number; status: string; [name: string]: any };
export type Job = { task: PhoneTask; untilMs: number; stage: Stage; report: Report | null };
export type Handset = {
  model: DeviceInfo;
  connectionId: string | null;
  sensorState: SensorState;
  reading: Reading;
  readMs: number;
  low: boolean;
  orderId: string | null;
  pause: string | null;
  bridgeVerdict: BridgeVerdict | null;
  job: Job | null;
};
export type Usage = { wall_s: number; memory_mb: number; out_bytes: number };
export type EndEvent = {
  reason: string | null;
  message?: string;
  message_code?: string;
  exit_code?: number;
  stderr_tail?: string;
  usage?: Usage;
};
export type PhoneEvent = { type: string; at_ms: number; key?: AttemptKey; [name: string]: any };
export type Effect =
  | { say: "PhoneState" | "PhoneReport" | "PhoneAsleep"; value: Record<string, any> }
  | { work: AttemptKey; wall_ms: number }
  | { halt: AttemptKey }
  | { hand_in: AttemptKey }
  | { drop: AttemptKey };

export type Bytes = Uint8Array<ArrayBuffer>;
export type NamedBytes = { name: string; bytes: Bytes };
/** A file that a guest reads, given by one of: its bytes, its chunks, or the digest under which the Worker finds it. */
export type GuestFile = { name: string; bytes?: Bytes; chunks?: (Bytes | Blob)[]; sha256?: string };
export type Mount = { name: string; files: GuestFile[] };
/** A mount whose files may depend on the previews of the task's inputs. */
export type MountSource = Mount | { name: string; prepare: (inputs: NamedBytes[]) => Promise<GuestFile[]> };
export type GuestRun = {
  image: Bytes;
  name: string;
  args: string[];
  env: Record<string, string>;
  inputs: GuestFile[];
  mounts: Mount[];
  outputs: string[];
  limits: Limits;
  /** The files of /cache; if absent, the guest has no such directory. */
  cache?: NamedBytes[];
};
/** Where a file is needed. Unless that is the page, the page gets its preview: a small file, or the header of a large one. */
export type LoadTarget = "page" | "guest" | "storage";
export type WorkerRequest = GuestRun | { load: PhoneFile; credentials: Credentials; target: LoadTarget } | { preview: string };
/** The digests of the guests that were built with the page, and their replacements if SIMD failed the self-test. */
export type EngineSettings = { ownGuests: string[]; scalarBuilds: Record<string, Bytes> | null };
export type GuestResult = { end: EndEvent; outputs: NamedBytes[]; cache?: NamedBytes[]; privateCause?: string };
export type StoredResult = GuestResult & { progress: Progress | null; untilMs: number; agreed?: string[] };
export type Progress = Record<string, any>;

export type Credentials = { device: string; secret: string; prefix: string; url: string };
export type FeedEntry = PhoneFile & { topic: string };
export type Column = { name: string; kind: string; unit?: string; words?: string[] };
/** `numbers` lists the class values used in `y`. If it is absent, `y` holds class indexes. */
export type Output = { name: string; kind: string; unit?: string; classes?: string[]; numbers?: number[] };
/**
 * Tables have `columns`, `output` and the names of `empty` columns. Tables stored by older pages have only `names`, and
 * drawings have none of these. Missing values are NaN, and categories are stored as indexes.
 */
export type Samples = {
  x: Float32Array<ArrayBuffer> | Float64Array<ArrayBuffer>;
  y: number[];
  features: number;
  names?: string[];
  columns?: Column[];
  output?: Output;
  empty?: string[];
};
export type HistoryEntry = {
  id: string;
  title: string;
  atMs: number;
  outcome: "sent" | "failed" | "dropped";
  reason: string | null;
  /** The cause of a failure. */
  detail?: string;
  progress: Progress | null;
  bytes: number;
  fetched?: number;
  isMasked?: boolean;
  /** Whether the round requested differential privacy. */
  isPrivate?: boolean;
  /** The model's name, if the task belonged to an experiment. */
  model?: string;
  wallS: number;
};
