import type { BandwidthLimiter } from '../../exchange/net/bandwidth-limiter.ts';
import type { JoinCodeServer } from '../../exchange/net/join-code-routes.ts';
import type { Traffic } from '../../exchange/net/traffic-counter.ts';
import type { BaseOffer } from '../../exchange/protocol/base-offer.ts';
import type { WebFile } from '../../exchange/protocol/delivery.ts';
import type { Payload } from '../../exchange/protocol/frame.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import type { WorkerAggregation } from '../aggregation/worker-aggregation.ts';
import type { RunRecord } from '../core/events.ts';
import type { TrainingProgress } from '../core/faults/index.ts';
import type { ValidatedModel } from '../core/faults/state.ts';
import type { RunSettings, RunState } from '../core/state.ts';
import type { BlobStore } from '../store/blobs.ts';
import type { RunStore } from '../store/run-store.ts';
import type { DataSource } from './data-source.ts';
import type { JoinRequest } from './join-requests.ts';
import type { Machine } from './peer.ts';
import type { RlTask } from './rl-task.ts';
import type { WorkChecks } from './work-checks.ts';

/** Everything that a `RunServer` needs: the run, its tensors, its stores, and callbacks. */
export interface ServerOptions {
  readonly run: string;
  /** Aliases for the run in URL paths, such as its folder name. */
  readonly names?: readonly string[];
  readonly job: Job;
  /** Training data to serve to islands; undefined if islands use their own. */
  readonly data?: DataSource | undefined;
  /** Public URLs of the same data, if the run file lists any. */
  readonly dataFiles?: readonly WebFile[] | undefined;
  /** The preprocessing settings as JSON and, for adapter training, the frozen base weights as safetensors. */
  readonly preparation: string;
  readonly base: Payload | null;
  /** Describes `base`, once it is hashed. Without it, the first island to join waits for the hash. */
  readonly baseOffer?: Promise<BaseOffer> | undefined;
  /** If `base` is a checkpoint of four or eight bits: its 16-bit form, for islands without `published-base`. */
  readonly expandedBase?: { readonly payload: Payload; offer(): Promise<BaseOffer> } | undefined;
  readonly settings: RunSettings;
  readonly state: RunState;
  /** Training time so far of a resumed run; undefined for a new one. */
  readonly recoveredMs: number | undefined;
  readonly aggregation: WorkerAggregation;
  readonly store: RunStore;
  readonly blobs: BlobStore;
  readonly keepCheckpoints: number;
  /** Timeout for an admitted island's `resume` message. */
  readonly resumeMs?: number;
  /** Traffic per island from earlier processes of this run. */
  readonly earlierTraffic?: ReadonlyMap<string, Traffic> | undefined;
  /** Earlier traffic with relays and unknown names. */
  readonly earlierOthers?: Traffic | undefined;
  readonly earlierMachines?: ReadonlyMap<string, Machine> | undefined;
  /** Called for an unexpected error that affects one connection. */
  readonly onFault?: (error: unknown, place: string) => void;
  /** Called once for each feature of the run that an island which has joined cannot use. */
  readonly onNotice?: (sentence: string) => void;
  /** CPU seconds over all of the run's coordinator processes; defaults to this process's. */
  readonly hostCpuS?: () => number;
  /** The upload bandwidth limiter, shared by all runs of the process. */
  readonly up?: BandwidthLimiter | undefined;
  /** Whether all islands are on this machine, so that traffic uses no network energy. */
  readonly isLocal?: boolean;
  /** The host's public key, and a function that signs invitations and receipts with its secret key. */
  readonly hostKey: string;
  readonly sign: (text: string) => Promise<string>;
  /** Whether a validly signed invitation is refused although the state does not list it as revoked. */
  readonly isVoided?: ((invitation: string) => boolean) | undefined;
  /** The host's token for the HTTP API. */
  readonly adminToken: string;
  readonly version: string;
  /** Returns the time of a monotonic clock in ms; `nowS` returns Unix time. */
  readonly nowMs: () => number;
  readonly nowS: () => number;
  /** Returns an unpredictable integer below a bound; defaults to `crypto.randomInt`. */
  readonly randomInt?: (below: number) => number;
  /** The store check for `/readyz`. @returns the problem, or null */
  readonly ready?: () => Promise<string | null>;
  /** Exchanges the run's join code for invitations, if it has a code. */
  readonly codes?: JoinCodeServer | undefined;
  /** Verifies paid islands' work by recomputation. */
  readonly checks?: WorkChecks | undefined;
  /** Resolves when every check has its verdict. `signal` is aborted if the run stops or trains again first. */
  readonly finishChecks?: ((signal: AbortSignal) => Promise<void>) | undefined;
  /** The prompts and the reward, if the run is reinforcement learning. */
  readonly rl?: RlTask | undefined;
  /** Called when an island without an invitation asks to join; answer with `RunServer.answerJoinRequest`. */
  readonly onJoinRequest: (request: JoinRequest) => void;
  /** Called for every history record. `traffic` returns an island's bytes so far. */
  readonly onRecord: (record: RunRecord, traffic: (island: string) => Traffic) => void;
  /** Stores the model that the run keeps if it diverges. */
  readonly bestModel?: {
    saveCandidate(merges: number, progress?: TrainingProgress): Promise<void>;
    rankCandidate(model: ValidatedModel, fallback?: ValidatedModel | null): Promise<void>;
  };
  /** The current weights' result on a federation's reference validation set; null if it is not finite. */
  readonly validateOnHost?: () => Promise<{ readonly loss: number; readonly accuracy?: number | undefined } | null>;
  /** Rolls the run back after a loss spike. @returns false if no weights are saved to which it could return */
  readonly recover?: () => Promise<boolean>;
  /** Saves the current tensors. @returns their blob hashes, by part */
  readonly onSave: () => Promise<Readonly<Record<string, string>>>;
}
