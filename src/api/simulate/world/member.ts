import type { Event } from '../../../coordinator/core/events.ts';
import type { Hop } from '../../../coordinator/core/schedule/download-time.ts';
import type { MeasuredLink } from '../../../coordinator/core/schedule/overlap.ts';
import type { EncodedFragment } from '../../../exchange/protocol/frame.ts';
import type { FragmentCursor, Global, InboundMessage, Merged, RoundTerms } from '../../../island/core/state.ts';
import type { Connection } from '../network/connection.ts';
import type { TransferProgress } from '../network/stream.ts';

/** The coordinator driver's view of an island, connected directly or through a relay. */
export interface Member {
  readonly name: string;
  readonly connection: Downward;
  /** The network path for transfers to peers; undefined for an island behind a relay. */
  readonly direct?: PeerPath | undefined;
  /** The upload in flight; others may be queued behind it. */
  readonly sending: SimulatedUpload | undefined;
  /** Delivers a message from the coordinator. */
  take(sent: DeliveredMessage): void;
  /** The coordinator closed the connection; the member reconnects. */
  cutOff(): void;
}

export interface PeerPath {
  readonly connection: Connection;
  /** Reserves an inbox slot for a payload that arrives in pieces. @returns the function that delivers it */
  expect(): (sent: DeliveredMessage) => void;
}

/** The path from the coordinator to a member. */
export interface Downward {
  /** @param payload identifies a broadcast, which a relay downloads only once for all its islands */
  sendDown(bytes: number, arrive: () => void, payload?: string): void;
  hops(): readonly Hop[];
  /** Upload bandwidth of the member's own link, even behind a relay. */
  readonly upBitsPerS: number | null;
  /** The coordinator's measurements of a direct link; undefined behind a relay. */
  readonly measured?: MeasuredLink;
}

export interface SimulatedUpload {
  readonly fragment: number;
  readonly round: number;
  readonly isOffered: boolean;
  readonly passage: TransferProgress;
}

/** A message from the coordinator. */
export type DeliveredMessage =
  | { readonly kind: 'message'; readonly message: InboundMessage }
  | {
      readonly kind: 'welcome';
      readonly message: InboundMessage & { readonly kind: 'welcome' };
      readonly shard: number;
    }
  /** The current global parameters. */
  | { readonly kind: 'whole'; readonly fragments: readonly SentFragment<Omit<Global, keyof RoundTerms>>[] }
  | ({ readonly kind: 'merged' } & SentFragment<Merged>);

interface SentFragment<Content> {
  readonly place: FragmentCursor;
  readonly content: Content;
  /** Present only if a model is trained. */
  readonly parameters: Float32Array | undefined;
}

/** An island's view of the coordinator or relay. Methods are called when a message arrives there. */
export interface Upstream {
  /** The handshake messages. */
  readonly greeting: readonly InboundMessage[];
  dispatch(event: Event): void;
  /** @param encoded present only if a model is trained */
  contribute(contributed: Contributed, encoded: EncodedFragment | undefined): void;
}

export type Contributed = Omit<Event & { readonly kind: 'contributed' }, 'kind' | 'length'>;

/** Size of a framed control message. */
export const MESSAGE_BYTES = 200;

/**
 * Overhead per update. Up: the frame header and progress reports. Down: the frame header, schedule position and
 * receipt. Measured with `heliotrope train examples/table.yaml`, minus one control message each way, which is counted
 * separately.
 */
export const UPDATE_OVERHEAD_BYTES = { up: 810, down: 690 } as const;

/** Size of the run file, tensor manifest and data preparation, measured in the same run. */
export const WELCOME_BYTES = 3_000;
