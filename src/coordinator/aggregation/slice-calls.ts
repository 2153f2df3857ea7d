/** The arguments and results of a `SliceWorker`'s methods. `unit` is a position in the worker's list of slices. */
import type { MergeRule } from '../../exchange/outer/merge.ts';
import type { SliceLayout } from '../../exchange/outer/slices.ts';
import type { EncodedFragment } from '../../exchange/protocol/frame.ts';
import type { AggregationSettings, Merged } from './aggregation.ts';

export type Payload = EncodedFragment['payload'];
export type Encoding = Pick<EncodedFragment, 'form' | 'codec'>;

export interface WorkerSetup {
  readonly layouts: readonly SliceLayout[];
  readonly settings: AggregationSettings;
  /** Outer steps taken, by unit. */
  readonly steps: readonly number[];
  /** Memory for pending updates; the rest spills to disk. */
  readonly bufferBytes: number;
  /** For a thread: where state other than θ is kept, in fragments of at least `minBytes`. */
  readonly disk: { readonly folder: string; readonly minBytes: number } | undefined;
}

/** A range of a blob. */
export interface StoredPayload {
  readonly blob: string;
  readonly offset: number;
  readonly bytes: number;
}

export interface TakeRequest extends Encoding {
  readonly unit: number;
  /** The name under which the worker keeps the payload. */
  readonly key: number;
  /** The payload, or an upload of `BlobStore.transfers` and its size. */
  readonly source: Payload | { readonly name: string; readonly bytes: number };
  readonly isHashed: boolean;
  readonly isStored: boolean;
}

export interface TakenSlice {
  readonly squares: number;
  /** The payload's SHA-256, if it was hashed or stored. */
  readonly hash?: string;
  readonly blob?: string;
}

/** One slice of an update. A worker that does not have `key` reads `stored`. */
export interface SliceUpdate extends Encoding {
  readonly island: string;
  readonly weight: number;
  /** The squared norm of the whole update. */
  readonly squares: number;
  readonly key?: number;
  readonly stored?: StoredPayload | undefined;
}

/** The forms in which a payload for islands is wanted. */
export interface Sending {
  readonly asBytes: boolean;
  readonly isHashed: boolean;
  readonly asBlob: boolean;
}

export interface SentPayload {
  readonly payload?: Payload;
  readonly hash?: string;
}

export interface StepRequest {
  readonly unit: number;
  /**
   * What to keep for the log. `nothing` means that it has the uploads. `uploads` and `delta` write one blob of a `MergeLog`, `whole-delta` writes Δ alone, and
   * `returned-delta` leaves that to the caller.
   */
  readonly log: 'nothing' | 'uploads' | 'delta' | 'whole-delta' | 'returned-delta';
  readonly sending: Sending;
}

export interface MergeRequest extends StepRequest {
  readonly updates: readonly SliceUpdate[];
  readonly rule: Partial<MergeRule> | undefined;
}

export interface MergedSlice extends SentPayload, Pick<Merged, 'agreement' | 'sliceAgreement' | 'isCopy' | 'within'> {
  readonly steps: number;
  /** The name of the blob for the log. */
  readonly logged?: string;
  readonly delta?: Payload;
}

/** The buffers of an argument or a result, which are transferred between threads. */
export function buffersIn(value: unknown): readonly ArrayBuffer[] {
  const { source, payload, delta } = (value ?? {}) as Partial<TakeRequest & MergedSlice>;
  return [value, source, payload, delta].flatMap((each) =>
    ArrayBuffer.isView(each) ? [each.buffer as ArrayBuffer] : [],
  );
}
