import type { Receipt } from '../../../exchange/protocol/receipts.ts';
import { countTokens } from '../../../exchange/protocol/rl.ts';
import type { Group } from './groups.ts';

/** An island is banned once this many of its last {@link WINDOW} groups are rejected. Fewer only go unpaid. */
export const MAX_REJECTED = 8;
export const WINDOW = 16;

/** Each rollout island's recent verdicts, and its accepted work that has no receipt yet. */
export class TrackRecord {
  readonly #verdicts = new Map<string, readonly boolean[]>();
  readonly #unpaid = new Map<string, { readonly last: Group; readonly tokens: number }>();

  /** @returns whether the island is to be banned */
  add(group: Group, accepted: boolean): boolean {
    const { island, completions } = group;
    const recent = [...(this.#verdicts.get(island) ?? []), accepted].slice(-WINDOW);
    this.#verdicts.set(island, recent);
    const tokens = (this.#unpaid.get(island)?.tokens ?? 0) + countTokens(completions);
    if (accepted) this.#unpaid.set(island, { last: group, tokens });
    return !accepted && recent.filter((passed) => !passed).length >= MAX_REJECTED;
  }

  /**
   * One receipt per island for its accepted tokens, as the market counts one per island and version. The island's
   * signature in it is that of its last group.
   */
  takeReceipts(run: string, merged: number, atS: number): readonly Receipt[] {
    const receipts = [...this.#unpaid].map(([island, { last, tokens }]) => {
      const { id: round, version, signed } = last;
      return { run, island, fragment: 0, version, merged, round, steps: 0, tokens, share: 0, atS, ...signed };
    });
    this.#unpaid.clear();
    return receipts;
  }
}
