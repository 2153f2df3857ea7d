import type { Hop } from '../../coordinator/core/download-time.ts';
import type { Event } from '../../coordinator/core/events.ts';
import type { FragmentCursor, Global, InboundMessage, Merged } from '../../island/core/state.ts';
import type { EncodedFragment } from '../../protocol/frame.ts';
import type { Connection } from './connection.ts';
import type { Passage } from './stream.ts';

/**
 * What a simulated coordinator and those that train for it know of each other. A member may be an island, or whoever stands for many: then it is a member here, and a coordinator to
 * others.
 */
export interface Member {
  readonly name: string;
  readonly connection: Downward;
  /** Where it exchanges with other islands itself: not behind a relay. */
  readonly direct?: DirectWay | undefined;
  /** The contribution that is on its way; others may wait behind it. */
  readonly sending: Sending | undefined;
  /** Something that it was sent is there. */
  take(sent: Sent): void;
  /** Its coordinator has closed the connection: it dials again. */
  cutOff(): void;
}

export interface DirectWay {
  readonly connection: Connection;
  /** Something is coming that it puts together of several pieces. @returns what is called with it */
  expect(): (sent: Sent) => void;
}

/** The way from a coordinator to a member. */
export interface Downward {
  /** @param payload what it is called where many are sent the same: behind a relay it comes once for all of them */
  sendDown(bytes: number, arrive: () => void, payload?: string): void;
  hops(): readonly Hop[];
  /** Of the member's own link, also behind a relay. */
  readonly upBitsPerS: number | null;
}

export interface Sending {
  readonly fragment: number;
  readonly round: number;
  readonly isOffered: boolean;
  readonly passage: Passage;
}

/** What a coordinator sends down. */
export type Sent =
  | { readonly kind: 'message'; readonly message: InboundMessage }
  | {
      readonly kind: 'welcome';
      readonly message: InboundMessage & { readonly kind: 'welcome' };
      readonly shard: number;
    }
  /** Fragments as they are now. */
  | { readonly kind: 'whole'; readonly fragments: readonly SentFragment<Omit<Global, keyof OwnPlace>>[] }
  | ({ readonly kind: 'merged' } & SentFragment<Merged>);

type OwnPlace = Pick<FragmentCursor, 'stepsUntilDue' | 'round'>;

interface SentFragment<Content> {
  readonly place: FragmentCursor;
  readonly content: Content;
  /** Its numbers, in a run that learns. */
  readonly parameters: Float32Array | undefined;
}

/** What those who dial a coordinator may tell it, once that has arrived. */
export interface Upstream {
  /** What the coordinator says to who connects. */
  readonly greeting: readonly InboundMessage[];
  dispatch(event: Event): void;
  /** @param encoded in a run that learns */
  contribute(contributed: Contributed, encoded: EncodedFragment | undefined): void;
}

export type Contributed = Omit<Event & { readonly kind: 'contributed' }, 'kind' | 'length'>;

/** A control message with its frame. */
export const MESSAGE_BYTES = 200;

/**
 * What travels with each update besides its numbers: up the head of its frame and reports of progress, down its head, the place in the run and a
 * receipt. Counted in a real run (`heliotrope train examples/table.yaml`), less a control message each way, which is counted by itself.
 */
export const BESIDE_UPDATE_BYTES = { up: 810, down: 690 } as const;

/** The run file, the list of tensors, and how data are prepared: counted there, too. */
export const WELCOME_BYTES = 3_000;
