import { dataLeadOf } from '../../../../src/island/core/rounds.ts';
import { type IslandEffect, type IslandState, newIsland } from '../../../../src/island/core/state.ts';
import type { World } from '../../world.ts';

/** The batches whose gradients an island's weights hold beyond the merged model, and those in its last snapshot. */
interface Weights {
  state: IslandState;
  local: number[];
  snapshot: number[];
}

/**
 * Follows batches as a trainer's tensors would: from the position that each step reads, through snapshots, uploads and
 * loaded models, into the committed merges. It never reads the coordinator's leases.
 */
export class BatchCounter {
  /** The batches in the model, by their number in the data order. */
  merged: { readonly island: string; readonly batch: number }[] = [];
  /** Steps that overlapped a merge and were kept, and updates that entered a later merge than their own. */
  carried = 0;
  late = 0;
  readonly #weights = new Map<string, Weights>();
  readonly #uploads = new Map<string, { readonly version: number; readonly batches: readonly number[] }>();

  constructor(world: World) {
    world.heard = (name, event, effects) => {
      const own = this.#weights.get(name) ?? { state: newIsland, local: [], snapshot: [] };
      this.#weights.set(name, own);
      if (event.kind === 'stepped') own.local.push(own.state.place + dataLeadOf(own.state));
      for (const effect of effects) this.#perform(name, own, effect);
      own.state = world.islands.find((island) => island.name === name)!.state;
    };
    world.committed = ({ version, contributions }) => {
      for (const { island, round, steps } of contributions.filter(({ weight }) => weight > 0)) {
        const upload = this.#uploads.get(`${island} ${round} ${steps}`)!;
        this.merged.push(...upload.batches.map((batch) => ({ island, batch })));
        if (upload.version < version - 1) this.late++;
      }
    };
  }

  #perform(name: string, own: Weights, effect: IslandEffect): void {
    if (effect.kind === 'prepare') own.local = [];
    if (effect.kind === 'read') own.snapshot = [...own.local];
    if (effect.kind === 'contribute') {
      const { version, round, steps } = effect.content;
      const batches = effect.stepsSinceRead === null ? [...own.local] : own.snapshot;
      this.#uploads.set(`${name} ${round} ${steps}`, { version, batches });
    }
    if (effect.kind !== 'take') return;
    if (effect.keep.kind === 'moved') {
      own.local = own.local.slice(own.snapshot.length);
      this.carried += own.local.length;
    } else if (effect.keep.share === 0) own.local = [];
  }
}
