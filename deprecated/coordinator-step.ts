import type { RunSettings, RunState } from '../src/coordinator/core/state.ts';
import { Transition } from '../src/coordinator/core/transition.ts';
import { MERGE_FEATURES } from '../src/coordinator/state-machine.ts';

/** @deprecated Use `Transition`, which takes the features as an argument. */
export class Step extends Transition {
  constructor(settings: RunSettings, state: RunState, nowMs: number, mayMerge = true) {
    super(MERGE_FEATURES, settings, state, nowMs, mayMerge);
  }
}
