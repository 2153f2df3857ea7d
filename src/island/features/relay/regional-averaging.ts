/**
 * Islands behind a relay can average their parameters several times per round over their fast local links (hierarchical
 * local SGD, Lin et al., arXiv 1808.07217, section 5). The round's step count, base and final upload are unaffected, so
 * the coordinator is not involved.
 */

import type { Content, EncodedFragment, Packed } from '../../../exchange/protocol/frame.ts';
import { contentHash } from '../../../exchange/protocol/hash.ts';
import type { Floats } from '../../../util/floats.ts';
import type { FragmentClock } from '../../core/fragment-clock.ts';
import type { IslandEffect } from '../../core/state.ts';
import type { IslandExchange, IslandTrainer } from '../../core/trainer-interface.ts';
import type { IslandTransition } from '../../core/transition.ts';

type Regional = Content & { readonly kind: 'regional' };

interface Average {
  readonly fragment: number;
  readonly version: number;
  readonly parameters: Float32Array;
}

/** Encodes and decodes regional averages in the background, and applies them between steps. */
export class RegionAverages {
  readonly #exchange: IslandExchange;
  readonly #wake: () => void;
  /** Per fragment, the parameters last sent to the relay and the latest average received. */
  readonly #sent: Float32Array[] = [];
  readonly #newest: Average[] = [];
  readonly #decoded: Average[] = [];

  /** @param wake called when an average has been decoded */
  constructor(exchange: IslandExchange, wake: () => void) {
    this.#exchange = exchange;
    this.#wake = wake;
  }

  /** Encodes the local parameters for the relay. @param own ownership is transferred */
  async pack(content: Omit<Regional, 'codec'>, own: Float32Array): Promise<Packed> {
    this.#sent[content.fragment] = own.slice();
    const { codec, payload } = await this.#exchange.meet(content.fragment, own);
    return { content: { ...content, codec }, payload, hash: await contentHash(payload) };
  }

  /** Decodes an average and queues it for {@link next}. */
  async open({ fragment, version, codec }: Regional, payload: EncodedFragment['payload']): Promise<void> {
    const parameters = await this.#exchange.met(fragment, { form: 'update', codec, payload });
    this.#decoded.push({ fragment, version, parameters });
    this.#wake();
  }

  /** Dequeues a decoded average, if there is one. */
  next(): Average | undefined {
    const next = this.#decoded.shift();
    if (next !== undefined) this.#newest[next.fragment] = next;
    return next;
  }

  /** Applies the average, keeping the steps taken since. @param global the parameters that evaluation keeps using */
  async take(
    trainer: IslandTrainer,
    { fragment, place }: IslandEffect & { readonly kind: 'average' },
    global: Floats,
  ): Promise<void> {
    const from = this.#sent[fragment]!;
    await trainer.take(fragment, this.#newest[fragment]!.parameters, { kind: 'moved', from }, place);
    await trainer.take(fragment, global, { kind: 'share', share: 1 }, place);
  }
}

/** The index of the regional merge due at this step, if any. Merges are evenly spaced; the coordinator's is last. */
export function regionalMergeAt({ steps, stepsUntilDue }: FragmentClock, merges: number): number | undefined {
  for (let part = 1; part < merges; part++)
    if (steps === Math.round((part * stepsUntilDue) / merges)) return steps === 0 ? undefined : part;
  return undefined;
}

/** After a step, sends the parameters to the relay if a regional merge is due. Training continues. */
export function syncWithRelay(turn: IslandTransition): void {
  const { link, regionMerges, clocks } = turn.state;
  if (link !== 'joined' || regionMerges < 2) return;
  for (const [fragment, clock] of clocks.entries()) {
    const part = regionalMergeAt(clock, regionMerges);
    if (part === undefined || clock.handedIn !== null) continue;
    const { version, tokens } = clock;
    turn.effect({ kind: 'meet', content: { kind: 'regional', fragment, version, part, tokens } });
  }
}

/** Applies a regional average if its round is still in progress. Steps taken meanwhile are kept on top of it. */
export function applyRegionAverage(turn: IslandTransition, fragment: number, version: number): void {
  const clock = turn.state.clocks[fragment];
  if (clock?.version === version && clock.handedIn === null)
    turn.effect({ kind: 'average', fragment, place: turn.state.place });
}
