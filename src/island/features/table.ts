import type { IslandFeature } from '../core/session/feature.ts';
import type { IslandEffect, IslandEvent, IslandState } from '../core/state.ts';
import { onEvent } from '../core/state-machine.ts';
import { IslandTransition } from '../core/transition.ts';
import { butterflyFeature } from './butterfly/feature.ts';
import { energyFeature } from './energy/feature.ts';
import { handOverFeature } from './hand-over/feature.ts';
import { relayFeature } from './relay/feature.ts';
import { rlFeature } from './rl/feature.ts';
import { secaggFeature } from './secagg/feature.ts';
import { slowLinksFeature } from './slow-links/feature.ts';
import { receiptsFeature, stepChecksFeature } from './verification/feature.ts';

/**
 * The island's optional features. The state machine and the session call their hooks in this order. Each
 * `feature.ts` must also work in a browser and in the simulator, so it imports nothing from Node.
 */
export const ISLAND_FEATURES: readonly IslandFeature[] = [
  relayFeature,
  butterflyFeature,
  secaggFeature,
  slowLinksFeature,
  receiptsFeature,
  stepChecksFeature,
  handOverFeature,
  energyFeature,
  rlFeature,
];

/**
 * One transition of the island's state machine, with all features.
 *
 * @throws HelioError HELIO-4003 if the coordinator refuses the island, HELIO-4004 if it violates the protocol
 */
export function transitionIsland(
  state: IslandState,
  event: IslandEvent,
): { readonly state: IslandState; readonly effects: readonly IslandEffect[] } {
  const turn = new IslandTransition(state, ISLAND_FEATURES);
  onEvent(turn, event);
  return { state: turn.state, effects: turn.effects };
}
