import type { Effect, Event } from '../../../src/coordinator/core/events.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import type { RunSettings, RunState } from '../../../src/coordinator/core/state.ts';
import { transition } from '../../../src/coordinator/state-machine.ts';

/** Feeds the coordinator's state machine scripted events in virtual time, with a tick every second. */
export class Driver {
  readonly settings: RunSettings;
  readonly effects: Effect[] = [];
  state: RunState;
  nowMs = 0;
  onEffect: (effect: Effect) => void = () => {};

  constructor(settings: RunSettings, state = initialState(settings)) {
    this.settings = settings;
    this.state = state;
  }

  take(event: Event): void {
    const { state, effects } = transition(this.settings, this.state, event, this.nowMs);
    this.state = state;
    this.effects.push(...effects);
    for (const effect of effects) this.onEffect(effect);
  }

  connect(island: string): void {
    this.take({ kind: 'joined', island, key: `key of ${island}`, invitation: null, holds: [] });
  }

  join(island: string): void {
    this.connect(island);
    this.take({ kind: 'ready', island, restored: null });
  }

  tick(seconds = 1): void {
    for (let i = 0; i < seconds; i++) {
      this.nowMs += 1_000;
      this.take({ kind: 'tick' });
    }
  }
}
