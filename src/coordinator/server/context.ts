import type { Event, RunRecord } from '../core/events.ts';
import type { RunState } from '../core/state.ts';
import type { EffectExecutor } from './effect-executor.ts';
import type { ServerOptions } from './options.ts';
import type { Peer } from './peer.ts';
import type { Peers } from './peers.ts';
import type { Receipts } from './receipts.ts';
import type { UpdateReceiver } from './update-receiver.ts';

/** The parts of a `RunServer` that features may use. */
export interface FeatureContext {
  readonly options: ServerOptions;
  readonly peers: Peers;
  readonly receipts: Receipts;
  readonly effects: EffectExecutor;
  readonly updates: UpdateReceiver;
  readonly state: () => RunState;
  /** Feeds an event to the state machine. */
  readonly take: (event: Event) => void;
  readonly peer: (island: string) => Peer | undefined;
  readonly record: (record: RunRecord) => void;
  readonly refuse: (peer: Peer, error: unknown) => void;
  /** Marks a peer as authenticated, which lifts the limits that apply to unauthenticated connections. */
  readonly letIn: (peer: Peer) => void;
}
