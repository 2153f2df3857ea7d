import type { EncodedFragment } from '../../protocol/frame.ts';
import type { CoordinatorMessage, IslandMessage } from '../../protocol/messages.ts';
import type { Ranges } from '../../protocol/ranges.ts';
import type { AnswerPart } from '../../protocol/step-checks.ts';
import type { SignedWork } from '../../protocol/work.ts';

/** Verifies work by recomputing it from the coordinator's inputs. Implemented by a host that pays for the work. */
export interface WorkChecks {
  /** Whether islands with this invitation are verified, and so must commit to each round's starting state. */
  isChecked(invitation: string | null): invitation is string;
  /** Whether to recompute this update. An island is not told when its update was checked and passed. */
  picks(work: WorkCandidate, invitation: string): boolean;
  check(work: SubmittedWork): void;
  /** How the island with this key has been verified so far. */
  methodOf?(key: string): CheckMethod | undefined;
  /** Verifies islands that have the capability `step-checks`. Without it, only rounds are recomputed. */
  readonly steps?: StepChecks | undefined;
  /** False if this run's rounds cannot be recomputed, so that islands without that capability are not verified. */
  readonly canRepeatRounds?: boolean | undefined;
  /** True if only versions with `step-checks` can or may train this run. A rented island without it is refused. */
  readonly requiresSteps?: boolean | undefined;
}

export type CheckMethod = 'steps' | 'rounds' | 'none';

/** How an island's work is verified. An island keeps its first method, so that it cannot change to a weaker one. */
export function checkMethodOf(
  checks: WorkChecks | undefined,
  { key, capabilities }: { readonly key: string; readonly capabilities: readonly string[] },
  invitation: string | null,
): CheckMethod {
  if (checks?.isChecked(invitation) !== true) return 'none';
  const known = checks.methodOf?.(key);
  if (known !== undefined) return known;
  if (checks.steps !== undefined && (checks.requiresSteps === true || capabilities.includes('step-checks')))
    return 'steps';
  return checks.canRepeatRounds === false ? 'none' : 'rounds';
}

export interface VerifiedIsland {
  readonly island: string;
  readonly key: string;
  readonly invitation: string;
  readonly shard: number;
}

/** The version from which an island trains, and the data that it is to read. */
export interface AssignedRound {
  readonly version: number;
  readonly runStep: number;
  readonly dataLead?: number;
  readonly ranges?: Ranges;
}

/** The coordinator's interface for step checks. */
export interface StepChecksHost {
  send(island: string, message: CoordinatorMessage): void;
  ban(island: string, reason: string): Promise<void>;
  /** The current global weights at these indices. */
  sample(indices: readonly number[]): Promise<Float32Array>;
  /** The tokens in all receipts, by island key. */
  mergedTokens(): Promise<ReadonlyMap<string, number>>;
}

/** The host's side of `protocol/step-checks.ts`. Payment follows an island's key, which several may share. */
export interface StepChecks {
  attach(host: StepChecksHost): void;
  onJoined(island: VerifiedIsland): void;
  /** A rented island has joined whose work cannot be verified. */
  onUnverified(key: string, island: string): void;
  onLeft(island: string): void;
  /** The current global weights are about to be sent to the island. */
  onPlace(island: string, place: AssignedRound): Promise<void>;
  onCommitments(island: string, message: IslandMessage & { readonly kind: 'commitments' }): void;
  onUnanswerable(island: string, id: string): void;
  acceptsAnswer(island: string, part: AnswerPart): boolean;
  onAnswerPart(island: string, part: AnswerPart, payload: Uint8Array): Promise<void>;
  /** @returns why the update must be left out @throws HelioError HELIO-4004 if it is malformed */
  inspect(
    island: string,
    claims: Pick<SubmittedWork, 'version' | 'steps' | 'tokens' | 'hash'>,
    update: EncodedFragment,
  ): string | undefined;
  onMerged(contributions: readonly { island: string; key: string; steps: number; tokens: number }[]): void;
}

export type WorkCandidate = Pick<SubmittedWork, 'key' | 'tokens'>;

/** A pending update, with everything needed to recompute it. */
export interface SubmittedWork {
  readonly island: string;
  readonly key: string;
  /** The island's self-reported device. */
  readonly device: string | undefined;
  readonly shard: { readonly index: number; readonly count: number };
  /** True if the island follows no ranges, and so reads its shard in its own order even where the run assigns work. */
  readonly readsFixedShard?: boolean;
  /** The global parameters that the round started from, with their version and run step. */
  readonly parameters: Promise<EncodedFragment>;
  readonly version: number;
  readonly runStep: number;
  readonly round: number;
  readonly steps: number;
  readonly tokens: number;
  readonly update: EncodedFragment;
  /** Content hash of the update, which the island has signed. */
  readonly hash: string;
  readonly work: SignedWork;
  /** Asks the island for the optimizer state from which it started the round. */
  readonly moments: () => Promise<OptimizerStateAnswer>;
  readonly refute: (reason: string) => void;
}

/** The optimizer state, `cut-off` if the connection closed, or `not-shown` if the island did not answer. */
export type OptimizerStateAnswer = Uint8Array | 'cut-off' | 'not-shown';
