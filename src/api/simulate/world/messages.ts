/** Protocol messages of a simulated coordinator, which has no keys, data or model files. */

import { fragmentCursorOf } from '../../../coordinator/core/schedule/schedule.ts';
import type { RunSettings, RunState } from '../../../coordinator/core/state.ts';
import { fallbackCodecs } from '../../../coordinator/features/slow-links/adaptive-compression.ts';
import { type Fragment, manifestOf } from '../../../exchange/outer/fragments/fragments.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../../../exchange/protocol/versions.ts';
import type { FragmentCursor, InboundMessage, Welcome } from '../../../island/core/state.ts';

/** The published decision vectors record this name and the handshake, so neither may change. */
const RUN = 'world';

export const simulatedHandshake = (leaseS: number): readonly InboundMessage[] => [
  { kind: 'challenge', protocol: PROTOCOL_VERSION, oldest: OLDEST_PROTOCOL, nonce: RUN, run: RUN },
  { kind: 'admitted', protocol: PROTOCOL_VERSION, capabilities: ['prompt-fields'], run: RUN, leaseS },
];

/** @param layout all fragments of the model @param sent indexes of the fragments that follow the welcome */
export const simulatedWelcome = (
  settings: RunSettings,
  layout: readonly Fragment[],
  sent: readonly number[],
): Welcome => ({
  kind: 'welcome',
  run: RUN,
  // The island's state machine reads the outer settings but not the strategy's name.
  job: { outer: { ...settings.outer, strategy: 'fedavg' }, model: {} } as unknown as Job,
  manifest: { ...manifestOf(layout), ...fallbackCodecs(settings) },
  hostKey: '',
  data: { kind: 'private' },
  shard: { index: 0, count: 1 },
  restore: null,
  fragments: [...sent],
  beginnings: [],
});

/** The message that precedes each fragment sent to an island. */
export const placeMessage = (
  settings: RunSettings,
  state: RunState,
  fragment: number,
  island: string,
): FragmentCursor => ({
  kind: 'place',
  ...fragmentCursorOf(settings, state, fragment, island),
});
