import { HelioError } from '../../util/errors.ts';
import type { FragmentClock } from './fragment-clock.ts';
import type { InboundMessage, IslandEffect, IslandEvent, IslandState, OrderedMessage, Welcome } from './state.ts';

/** Handlers for some kinds of a discriminated union. Each gets `Args`, then the value of its kind. */
export type Handlers<T extends { readonly kind: string }, Args extends readonly unknown[], Result> = {
  readonly [K in T['kind']]?: (...args: [...Args, T & { readonly kind: K }]) => Result;
};

export type Pull = OrderedMessage & { readonly kind: 'pull' };

/**
 * The transitions that an optional feature adds to the state machine. All handlers are pure. See `features/table.ts`.
 */
export interface FeatureTransitions {
  /** The coordinator messages and local events that only this feature handles. */
  readonly messages?: Handlers<InboundMessage, [IslandTransition], void>;
  readonly events?: Handlers<IslandEvent, [IslandTransition], void>;
  onConnected?(turn: IslandTransition): void;
  /** Called before the run's settings are accepted. Throws to refuse them. */
  onWelcome?(turn: IslandTransition, welcome: Welcome): void;
  onReady?(turn: IslandTransition): void;
  onStep?(turn: IslandTransition): void;
  /** A merge was applied, and the steps trained during it were kept for the next round. */
  onOverlapKept?(turn: IslandTransition): void;
  /** A merge was applied, and a new round begins. */
  onMergeApplied?(turn: IslandTransition): void;
  /** Validates the coordinator's request for an update. @returns extra fields for the `contribute` effect */
  onPull?(turn: IslandTransition, pull: Pull): Partial<IslandEffect & { readonly kind: 'contribute' }>;
}

/** The first handler for `kind`. @throws TypeError if no feature has registered one */
export function handlerFor<Handler>(tables: readonly (object | undefined)[], kind: string): Handler {
  const table = tables.find((each) => each !== undefined && Object.hasOwn(each, kind));
  if (table === undefined) throw new TypeError(`no island feature handles ${kind}`);
  return (table as Record<string, Handler>)[kind]!;
}

/** Accumulates the new state and the effects while one event is handled. */
export class IslandTransition {
  readonly effects: IslandEffect[] = [];
  readonly features: readonly FeatureTransitions[];
  state: IslandState;

  constructor(state: IslandState, features: readonly FeatureTransitions[] = []) {
    this.features = features;
    this.state = state;
  }

  update(change: Partial<IslandState>): void {
    this.state = { ...this.state, ...change };
  }

  clock(fragment: number, clock: FragmentClock): void {
    this.update({ clocks: this.state.clocks.with(fragment, clock) });
  }

  effect(effect: IslandEffect): void {
    this.effects.push(effect);
  }
}

export const noSuchFragment = (fragment: number): HelioError =>
  malformedMessage(`referred to fragment ${fragment}, which does not exist`);

export const malformedMessage = (did: string): HelioError =>
  new HelioError('HELIO-4004', `The coordinator ${did}.`, 'Both sides must run the same version of Heliotrope.');
