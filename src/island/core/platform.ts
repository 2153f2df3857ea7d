import type { DataAccess } from '../../data/loading/data-access.ts';
import type { RoundBudget } from '../../exchange/privacy/ledger/site-ledger.ts';
import type { BaseOffer } from '../../exchange/protocol/base-offer.ts';
import type { EnergyReportMessage, UnreportedEnergy } from '../../exchange/protocol/energy.ts';
import type { EngineReport } from '../../exchange/protocol/engine-report.ts';
import type { GridPlan, SiteShare } from '../../exchange/protocol/forecast.ts';
import type { Packed, Transfer } from '../../exchange/protocol/frame.ts';
import type { Identity } from '../../exchange/protocol/identity.ts';
import type { IslandLocation } from '../../exchange/protocol/location.ts';
import type { CoordinatorMessage, IslandMessage } from '../../exchange/protocol/messages.ts';
import type { PublicProfile } from '../../exchange/protocol/public-profile.ts';
import type { Receipt } from '../../exchange/protocol/receipts.ts';
import type { Role } from '../../exchange/protocol/rl.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import type { UploadBegin } from '../../exchange/protocol/slices.ts';
import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import type { MemoryNeed, Provider } from '../../ml/engine/session.ts';
import type { NoticeCode } from '../../util/notices.ts';
import type { Terms } from './contract.ts';
import type { PausedStore } from './paused-store.ts';
import type { TrainingLoop } from './training-loop.ts';

/** Everything that an island session needs from the platform it runs on (Node or a browser). */

export interface IslandPlatform {
  readonly name: string;
  readonly identity: Identity;
  /** Null for an island that requests admission without an invitation. */
  readonly invitation: string | null;
  readonly software: string;
  readonly threads: number;
  /** The engine's device, and the operators that fall back to the CPU on it. */
  readonly engine: { readonly device: Provider; readonly onProcessor: readonly string[] };
  /** The engine that trains, once the trainer is prepared. */
  readonly engineReport?: EngineReport | undefined;
  /** PyTorch's device, if that engine trains. The host's tolerance in verification depends on the device. */
  readonly pyTorchDevice?: string | undefined;
  stateFolder(run: string): string;
  /** The data that the owner allows training on. Paths are absolute. */
  readonly data: DataAccess;
  /** Whether the island can evaluate the model on held-out data. */
  readonly evaluates: boolean;
  /** Whether the connection supports peer-to-peer exchange (butterfly). */
  readonly exchangesDirectly?: boolean;
  /** Whether the connection supports the sliced exchange. */
  readonly exchangesSlices?: boolean;
  /** Whether the island downloads the finished model if the host offers it. */
  readonly fetchesResult?: boolean | undefined;
  /** The owner's choice of role in reinforcement learning runs; undefined lets the host choose. */
  readonly role?: Role | undefined;
  /** Location, if the owner chooses to share it. */
  readonly place?: IslandLocation | undefined;
  /** The profile that the owner consents to show on a public page. */
  readonly publicProfile?: PublicProfile | undefined;
  /** Approved terms that the run must match; undefined if no approval is required. */
  readonly contract?: Terms | undefined;
  /** The privacy ledger of a site that trains on its own data. */
  readonly privacy?: SitePrivacy | undefined;
  /** Without this store, the host can verify only whole rounds. */
  answers?(run: string): AnswerStore;
  /** Without this store, the island uploads its optimizer state at every pause. */
  paused?(run: string): PausedStore;
  readonly openedSums?: OpenedSumsStore | undefined;
  /** The owner's rules for when to train; undefined to train at all times. */
  readonly rules?: OwnerRules | undefined;
  /** The owner's energy log, if there is one. */
  readonly books?: RunEnergyLog | undefined;
  /** Current upload bandwidth cap, if any. */
  readonly upBitsPerS?: number | null;
  /** Called on joining, with the network traffic that each round will cause. */
  welcomed?(bytes: ExchangeBytes): void;
  /** Absent if memory limits are unknown. @throws HelioError HELIO-2003 */
  requireMemory?(need: MemoryNeed): void;
  /** Called once, before the trainer is prepared. */
  readonly onJob?: ((job: Job, run: string) => void) | undefined;
  /** Readies the engine before the model is downloaded, which may take minutes. @throws HelioError if it cannot train */
  review?(preview: RunPreview): Promise<void>;
  /** After the review: gets what it can of the base without the host. @throws HelioError if the disk cannot hold it */
  fetchBase?(offer: BaseOffer): Promise<void>;
  /** Set if a training loop in another process takes the steps. */
  readonly loop?: TrainingLoop | undefined;
  /** The island's type. The coordinator gives a browser tab a longer heartbeat timeout than a process. */
  readonly kind: 'process' | 'tab' | 'cluster';
  keepReceipt(receipt: Receipt, signature: string, hostKey: string): void;
  /** Progress is also reported at the multiples of this step. */
  readonly loggingSteps?: number;
  nowMs(): number;
  cpuS(): number;
  peakMemoryBytes(): number;
  trace(span: Span): void;
  say(sentence: string, code?: NoticeCode): void;
}

/** Answers to the host's challenges, by their id. They survive a restart of the island. */
export interface AnswerStore {
  write(id: string, pieces: readonly Uint8Array[]): Promise<void>;
  sizes(): Promise<Map<string, number>>;
  /** @returns undefined if the answer is missing or truncated */
  read(id: string, begin: number, end: number): Promise<Uint8Array<ArrayBuffer> | undefined>;
  remove(id: string): Promise<void>;
}

/** A site's durable privacy budget. Each method throws HELIO-4012 rather than exceed the run's budget or a cap. */
export interface SitePrivacy {
  /** Whether the owner has capped ε. The site then sends no loss, because losses have no noise. */
  readonly isCapped: boolean;
  /** Called on every connection, because the host may change the run's settings in between. */
  requireAccountable(job: Job): void;
  /** Called once, before the data are loaded. */
  admit(run: string, job: Job): void;
  /** The rounds of site-level differential privacy that the site's data were in under other keys. */
  otherKeyRounds(run: string): number;
  /** Called before each upload, so that a run without noise is recorded too. */
  beforeUpload(run: string): void;
  /** Charges a round of site-level differential privacy before it is uploaded. */
  spendRound(run: string, rule: RoundBudget, round: number): void;
}

/** The secure sums of a run that a site helped to open. */
export interface OpenedSums {
  /** The latest round, by fragment and public key. */
  readonly rounds: Readonly<Record<string, number>>;
  /** The keys of the sites in the federated query that was opened. */
  readonly answering: string | null;
}

export interface OpenedSumsStore {
  read(run: string): OpenedSums | undefined;
  /** Returns once the record is durable. */
  write(run: string, opened: OpenedSums): void;
}

/** The current rules of the machine's owner. They override the run and are checked before every step. */
export interface OwnerRules {
  /** Why training is paused and until when; null while it is allowed. Any change produces a new object. */
  readonly rest: ExplainedStatus | null;
  /** Duty cycle while training, in (0, 1]. It limits power on devices without a hardware cap. */
  readonly dutyShare: number;
  /** Forecast of the energy available for training. Any change produces a new object. Undefined if not shared. */
  readonly share?: SiteShare | undefined;
  /** Sets the run's schedule for using grid power; null to follow only the site's own rules. */
  planned?(plan: GridPlan | null): void;
  stepped?(tokens: number, computeMs: number): void;
  /** @param changed called when the pause status or power budget changes */
  watch(changed: () => void): void;
}

/** The part of the owner's energy log that a run uses. */
export interface RunEnergyLog {
  /** Attributes the machine's energy use to this run from now on. */
  begin(run: string, island: string): void;
  trained(tokens: number): void;
  /** The energy report for the host; undefined before the run begins. `totals` is a new object after each change. */
  readonly handIn: EnergyReportMessage | undefined;
  /** The run's energy so far. `handIn` lags behind it by up to six hours, to hide the household's consumption. */
  readonly loggedWh?: number | undefined;
  /** Describes the part of `loggedWh` that `handIn` lacks. */
  readonly unreported?: UnreportedEnergy | undefined;
  /** Logs the energy used so far. @param rest the pause that starts now, or null when the island leaves the run */
  settle(rest: ExplainedStatus | null): void;
  /** Stops attributing energy use to the run. */
  end(): void;
}

/** A connection that reconnects itself. Messages sent while it is down are lost; the coordinator asks again. */
export interface CoordinatorConnection {
  send(message: IslandMessage): void;
  /** Sends the bytes from offset `from`. Resolves once they have left this process or the connection is lost. */
  transfer(packed: Packed, from: number): Promise<void>;
  /** Like `transfer`, if the manifest has `sliceElements`. */
  upload?(update: SlicedUpdate): Promise<void>;
  /**
   * The next incoming item, `'timeout'` after `timeoutMs`, or null once this side has closed the connection.
   * @throws HelioError if the coordinator stays unreachable or refuses the island
   */
  next(timeoutMs: number): Promise<Incoming | 'timeout' | null>;
  /** Makes a pending `next` return `'timeout'`. */
  wake(): void;
  /** Flushes pending data and disconnects for a long pause, without leaving the run, until `awaken` is called. */
  sleep(): void;
  awaken(): void;
  /** Downloads that were interrupted by a lost connection. */
  readonly beginnings: Resume['beginnings'];
  close(): void;
}
type Resume = IslandMessage & { readonly kind: 'resume' };
export type Incoming =
  | { readonly kind: 'connected' }
  | { readonly kind: 'lost' }
  | { readonly kind: 'told'; readonly message: CoordinatorMessage }
  /**
   * @property sinceMs arrival time of the first frame
   * @property slices in place of the payload: the number under which the codec has the slices of a merged fragment
   */
  | (Transfer & { readonly kind: 'received'; readonly sinceMs: number; readonly slices?: number });

/** An update whose slices resolve as they are encoded. */
export interface SlicedUpdate {
  readonly header: UploadBegin;
  readonly slices: readonly Promise<EncodedSlice>[];
  readonly signature: Promise<string>;
}

export interface EncodedSlice {
  readonly payload: Uint8Array | HeldSlice;
  readonly hash: string;
}

/** A slice that a rank of a training loop holds, and transfers itself. */
export interface HeldSlice {
  /** In bytes. */
  readonly length: number;
  /** Makes one request. @returns why it failed, with the response's status or 0; null if it succeeded */
  transfer(
    location: SliceLocation,
    signal: AbortSignal,
  ): Promise<{ readonly status: number; readonly why: string } | null>;
}

export interface SliceLocation {
  readonly origin: string;
  readonly path: string;
  /** The pinned certificate; null verifies against the system's CAs. */
  readonly fingerprint: string | null;
}

export interface Span {
  readonly lane: 'training' | 'exchange' | 'upload' | 'download';
  readonly name: string;
  readonly startMs: number;
  readonly endMs: number;
}

/** Bytes that an island uploads and downloads while every fragment is merged once. */
export interface ExchangeBytes {
  readonly upBytes: number;
  readonly downBytes: number;
}

/** A run as an island sees it before any download. */
export interface RunPreview {
  readonly job: Job;
  readonly role?: IslandPlatform['role'];
}
