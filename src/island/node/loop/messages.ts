/**
 * The frames between a Python training loop and its island (`ml/pytorch/frames.ts`), over the island's standard input
 * and output. Both sides have the same version. `python/src/heliotrope/island/process.py` is the other side.
 */
import type { ErrorJson } from '../../../util/errors.ts';

export interface LoopOptions {
  readonly link: string;
  readonly name: string | null;
  /** The folder of the island's key, receipts and checkpoints. */
  readonly state: string | null;
  readonly evaluates: boolean;
  readonly threads: number;
  readonly device: string;
  readonly ranks: number;
  readonly reconnectTimeoutS: number;
  readonly stepTimeoutS: number;
  /** True for a user's loop. The loop of `heliotrope-island` builds the run's model, and gets its batches from here. */
  readonly hasOwnModel: boolean;
  readonly site: string | null;
  /** The site's own data. A user's loop reads them itself, and names them only for the privacy ledger. */
  readonly data: string | null;
  readonly quiet: boolean;
  /** Whether the loop trains with DP-SGD. */
  readonly addsNoise: boolean;
  readonly requiresMasking: boolean;
  /** The owner's consent to send a federation updates that neither masks nor noise protect. */
  readonly allowsUnmasked: boolean;
}

/** The loop is between two steps, and executes calls until the next `go`. Counts are since its last poll. */
export interface Poll {
  readonly kind: 'poll';
  readonly steps: number;
  readonly tokens: number;
  readonly skippedSteps: number;
  readonly computeS: number;
  /** These three are the latest values. The largest number stands for one that is not finite or not known. */
  readonly loss: number;
  readonly gradNorm: number;
  readonly learningRate: number;
  /** Every DP-SGD step so far; null without new steps. */
  readonly noisySteps: readonly (readonly [noise: number, rate: number, steps: number])[] | null;
  readonly saves: boolean;
  readonly usage: { readonly cpuS: number; readonly peakBytes: number };
}

export type BatchPart = 'training' | 'heldOut';

export type FromLoop =
  | { readonly kind: 'start'; readonly version: string; readonly options: LoopOptions }
  | Poll
  /** Without `value` or `error`, the result is the frame's payload. */
  | { readonly kind: 'reply'; readonly id: number; readonly value?: unknown; readonly error?: ErrorJson }
  /** A `read` that returned false has finished. */
  | { readonly kind: 'copied'; readonly fragment: number }
  | { readonly kind: 'batch'; readonly id: number; readonly part: BatchPart; readonly number: number }
  | { readonly kind: 'say'; readonly sentence: string }
  /** Another rank has failed. */
  | { readonly kind: 'failed'; readonly error: ErrorJson }
  | { readonly kind: 'leave'; readonly reason: string };

interface Invocation {
  readonly id: number;
  readonly method: string;
  readonly arguments: readonly unknown[];
}

export type ToLoop =
  /** Calls the loop between two steps. An argument `{ buffer: NAME }` stands for that array. */
  | ({ readonly kind: 'call' } & Invocation)
  /** Calls a rank's `SliceOwner` or, with null, rank 0's `Buffers` at once. A payload is the last argument. */
  | ({ readonly kind: 'background'; readonly rank: number | null } & Invocation)
  | { readonly kind: 'go'; readonly steps: number; readonly place: number }
  /** Asks for a poll after the current step. */
  | { readonly kind: 'interrupt' }
  /** With the header and payload of `batchFrame`. */
  | { readonly kind: 'batch'; readonly id: number }
  | {
      readonly kind: 'finished';
      readonly ending: string;
      readonly error?: ErrorJson & { readonly exit_status: number };
    };
