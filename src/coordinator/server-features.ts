import { butterflyFeature } from './features/butterfly/server.ts';
import { combinationsFeature } from './features/combinations/server.ts';
import { type EnergyFeature, energyFeature } from './features/energy/server.ts';
import { type HandOverControl, handOverFeature } from './features/hand-over/server.ts';
import { relayFeature } from './features/relay/server.ts';
import type { Relays } from './features/relay/server-connections.ts';
import { rlFeature } from './features/rl/server.ts';
import { type RestartableMachine, type RollbackControl, rollbackFeature } from './features/rollback/server.ts';
import { secaggFeature } from './features/secagg/server.ts';
import { slowLinksFeature } from './features/slow-links/server.ts';
import { stepChecksFeature } from './features/verification/server.ts';
import type { FeatureContext } from './server/context.ts';
import type { ServerFeature } from './server/feature.ts';

export interface ServerFeatures {
  readonly all: readonly ServerFeature[];
  readonly relays: Relays;
  readonly energy: EnergyFeature;
  readonly handOver: HandOverControl | undefined;
  readonly rollback: RollbackControl;
}

/** The table through which the server dispatches messages, uploads and effects. Register a new feature here. */
export function createServerFeatures(context: FeatureContext, machine: () => RestartableMachine): ServerFeatures {
  const relay = relayFeature(context);
  const energy = energyFeature(context);
  const handOver = handOverFeature(context);
  const rollback = rollbackFeature(context, machine, () => relay.relays.disconnect());
  const all = [
    secaggFeature(context),
    butterflyFeature(context),
    // The relay feature must precede `slowLinksFeature`, which reads the link reports that the relay feature stores.
    relay,
    slowLinksFeature(context),
    rollback,
    // Sees every update only if it precedes `stepChecksFeature`, which returns a verdict.
    handOver,
    stepChecksFeature(context),
    energy,
    rlFeature(context),
    combinationsFeature(context),
  ];
  return { all, relays: relay.relays, energy, handOver: handOver.control, rollback: rollback.control };
}
