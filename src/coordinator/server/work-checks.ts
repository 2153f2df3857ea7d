import type { EncodedFragment } from '../../exchange/protocol/frame.ts';
import type { CoordinatorMessage, IslandMessage } from '../../exchange/protocol/messages.ts';
import type { Ranges } from '../../exchange/protocol/ranges.ts';
import type { AnswerPart } from '../../exchange/protocol/step-checks.ts';

/** Verifies sampled steps by recomputing them. Implemented by a host that pays for the work. */
export interface WorkChecks {
  /** Whether the islands with this invitation are rented. */
  isChecked(invitation: string | null): boolean;
  readonly steps: StepChecks;
}

/** Whether an island must commit to its steps. One whose checks the tenant has ended stays unverified. */
export const isVerified = (checks: WorkChecks | undefined, key: string, invitation: string | null): boolean =>
  checks?.isChecked(invitation) === true && !checks.steps.isExempt(key);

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
  isExempt(key: string): boolean;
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
    claims: { readonly version: number; readonly steps: number; readonly tokens: number; readonly hash: string },
    update: EncodedFragment,
  ): string | undefined;
  onMerged(contributions: readonly { island: string; key: string; steps: number; tokens: number }[]): void;
}
