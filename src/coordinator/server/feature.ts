import type { Content, Packed, Transfer } from '../../exchange/protocol/frame.ts';
import type { CoordinatorMessage, IslandMessage } from '../../exchange/protocol/messages.ts';
import type { MergeResult } from '../aggregation/worker-aggregation.ts';
import type { Effect, RunRecord } from '../core/events.ts';
import type { Island } from '../core/state.ts';
import type { Hello, Peer } from './peer.ts';
import type { AssignedRound } from './work-checks.ts';

type Kind<Union, K> = Union & { readonly kind: K };

export type UpdateHeader = Kind<Content, 'contribution'>;

export interface UploadHandler<Header> {
  maxBytes(header: Header): number;
  /** Whether to buffer an upload that is starting. Otherwise it is skipped. */
  accepts(peer: Peer, header: Header): boolean;
  receive(peer: Peer, island: string, header: Header, transfer: Transfer): Promise<void> | void;
}

/** Sends a payload by another route. @returns false if this peer needs the regular transfer */
export type AlternativeRoute = (peer: Peer) => boolean;

/**
 * The I/O side of an optional feature. `server-features.ts` lists the features; `server/` imports none of them. Where a
 * hook returns a value, the first feature that returns one is used.
 */
export interface ServerFeature {
  /** Handlers for islands' messages. They run before the server's own; an error refuses the connection. */
  readonly messages?: {
    readonly [K in IslandMessage['kind']]?: (peer: Peer, island: string, message: Kind<IslandMessage, K>) => unknown;
  };
  readonly uploads?: { readonly [K in Content['kind']]?: UploadHandler<Kind<Content, K>> };
  /** Handlers for the feature's own effects. Later effects wait for a returned promise. */
  readonly effects?: { readonly [K in Effect['kind']]?: (effect: Kind<Effect, K>) => Promise<void> | void };

  /** Handles a message from a peer that need not be an island. @returns true if the feature handled it */
  intercept?(peer: Peer, message: IslandMessage): boolean;
  /** Whether the feature accepts uploads from this peer although it is not an island, as from a relay. */
  owns?(peer: Peer): boolean;
  /** Sees an authenticated island before it is admitted. Throws to refuse it. */
  inspectHello?(peer: Peer, hello: Hello, isVerified: boolean): void;
  welcome?(
    message: Kind<CoordinatorMessage, 'welcome'>,
    peer: Peer,
    island: Island,
  ): Kind<CoordinatorMessage, 'welcome'>;
  /** Keeps an island that is ready from training until the promise resolves. */
  holdReady?(peer: Peer): Promise<void> | undefined;
  /** Replaces a request for an update. */
  pull?(message: Kind<CoordinatorMessage, 'pull'>, peer: Peer): Kind<CoordinatorMessage, 'pull'> | undefined;

  /** In a verified run: an island gets, or has kept, a fragment's current version. A returned promise is awaited. */
  onPlace?(peer: Peer, island: string, place: AssignedRound): Promise<void> | undefined;

  /** Sees an update before it is stored. @returns a reason to reject it, or a function to call once it is accepted */
  inspectUpdate?(
    peer: Peer,
    island: string,
    header: UpdateHeader,
    transfer: Transfer,
  ): string | (() => void) | undefined;
  /** Stores a masked update. @returns false if it is obsolete */
  storeMasked?(island: string, header: UpdateHeader, transfer: Transfer): Promise<boolean>;
  /** Computes a merge in place of the plain weighted average. */
  merge?(effect: Kind<Effect, 'merge'>): Promise<MergeResult> | undefined;
  /** Lets the feature deliver a merge result by another route, such as between peers. */
  routeResult?(effect: Kind<Effect, 'merge'>, packed: Packed): Promise<AlternativeRoute | undefined> | undefined;
  /** Lets the feature deliver a full model fragment by another route, such as between peers. */
  routeFragment?(peer: Peer, packed: Packed, fragment: number, version: number): Promise<AlternativeRoute | undefined>;
  /** Overrides how a payload is sent to a peer. @returns true if the feature handled the transfer */
  send?(peer: Peer, packed: Packed): boolean;
  /** A payload that a peer may request by hash. */
  payloadOf?(hash: string): Packed | undefined;

  /** Whether {@link onMerged} needs the payload. It is otherwise empty if all receivers get slices. */
  needsWholeResult?(): boolean;

  /** A merge is committed, and about to be broadcast. */
  onMerged?(packed: Packed, result: MergeResult): void;
  onAdmitted?(peer: Peer): void;
  onIslandLeft?(island: string): void;
  onSocketClosed?(peer: Peer): void;
  onRecord?(record: RunRecord): void;
  onRunEnded?(effect: Kind<Effect, 'end'>): void;
  /** Called four times a second. */
  tick?(): void;
  close?(): void;
}

export function firstFeatureResult<T>(
  features: readonly ServerFeature[],
  call: (feature: ServerFeature) => T | undefined,
): T | undefined {
  for (const feature of features) {
    const result = call(feature);
    if (result !== undefined) return result;
  }
  return undefined;
}
