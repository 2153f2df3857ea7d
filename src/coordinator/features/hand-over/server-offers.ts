/** Sends the stored optimizer state to an island, for a hand-over or a warm start. */
import { contentHash } from '../../../exchange/protocol/hash.ts';
import { isDiscarded } from '../../core/faults/index.ts';
import { has } from '../../core/persistent-map.ts';
import type { RunState } from '../../core/state.ts';
import type { Peer } from '../../server/peer.ts';
import type { OptimizerStateStore, StoredState } from './server-state-store.ts';

/** The `large-model` limit of the table of feature combinations. The state of such a model has 1.2 GB. */
export const MAX_TRAINED_PARAMETERS = 150e6;

export const canHandOver = ({ capabilities, relay }: Peer): boolean =>
  capabilities.includes('hand-over') && relay === undefined;

/** Why no island may get the stored state. */
export function distrustOf(state: RunState, { model }: StoredState): string | undefined {
  if (isDiscarded(state, model.merges)) return 'the host has none';
  return has(state.banned, model.key) ? `${model.island} was banned` : undefined;
}

/** Sends the parts that a `load-optimizer` message has announced, as long as `isWanted`. */
export const sendState = (
  store: OptimizerStateStore,
  peer: Peer,
  stored: StoredState,
  transfer: number,
  isWanted: () => boolean,
): Promise<void> =>
  store.read(stored, async (payload, index) => {
    const content = { kind: 'optimizer', transfer, index, bytes: stored.model.bytes } as const;
    await peer.channel.transfer({ content, payload, hash: await contentHash(payload) });
    return isWanted();
  });
