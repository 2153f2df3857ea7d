import { HALF_LIFE_S, type Market, type Reputation } from '../state.ts';
import type { Desk } from './context.ts';

const NOBODY: Reputation = { kept: 0, broken: 0, tokens: 0, promisedTokens: 0, wronged: 0, atS: 0 };
type Counts = Omit<Reputation, 'atS'>;

/** Whoever is new counts as somebody who kept two leases of three: better than a liar, and worse than whom one knows. */
const NEW = { kept: 2, all: 3 };

function faded(known: Reputation, nowS: number): Reputation {
  const share = 0.5 ** (Math.max(0, nowS - known.atS) / HALF_LIFE_S);
  return {
    kept: known.kept * share,
    broken: known.broken * share,
    tokens: known.tokens * share,
    promisedTokens: known.promisedTokens * share,
    wronged: known.wronged * share,
    atS: nowS,
  };
}

export function count({ market, nowS }: Desk, key: string, more: Partial<Counts>): void {
  const known = faded(market.reputations.get(key) ?? NOBODY, nowS);
  // What is taken back may have faded, or never have counted.
  market.reputations.set(key, {
    ...known,
    kept: Math.max(0, known.kept + (more.kept ?? 0)),
    broken: Math.max(0, known.broken + (more.broken ?? 0)),
    tokens: Math.max(0, known.tokens + (more.tokens ?? 0)),
    promisedTokens: Math.max(0, known.promisedTokens + (more.promisedTokens ?? 0)),
    wronged: Math.max(0, known.wronged + (more.wronged ?? 0)),
  });
}

/** The chance that a provider keeps a lease, as far as his leases tell; 0 to 1. */
export function reliabilityOf({ reputations }: Pick<Market, 'reputations'>, provider: string): number {
  const { kept, broken } = reputations.get(provider) ?? NOBODY;
  return (kept + NEW.kept) / (kept + broken + NEW.all);
}

/** How much of the promised speed a provider had: measured by what was merged. 1 where nothing is known. */
export function speedKeptBy({ reputations }: Pick<Market, 'reputations'>, provider: string): number {
  const { tokens, promisedTokens } = reputations.get(provider) ?? NOBODY;
  return promisedTokens === 0 ? 1 : tokens / promisedTokens;
}

/** In a tenant, 0 to 1: each time that he wronged somebody weighs less than the one before. */
export const trustIn = ({ reputations }: Pick<Market, 'reputations'>, tenant: string): number =>
  1 / (1 + (reputations.get(tenant)?.wronged ?? 0));
