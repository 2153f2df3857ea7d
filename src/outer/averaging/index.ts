import type { Fragment } from '../fragments.ts';
import { named } from '../named.ts';
import * as byName from './by-name.ts';
import type { HandedIn, Rule } from './rule.ts';

export const AVERAGINGS = named<Rule>('outer.averaging', byName);

/** How a rule is set: which, and the share of islands that it is to survive. */
export interface AveragingRule {
  readonly averaging: string;
  readonly faultyShare: number;
  /** μ of the outer optimizer; 0 when left out. */
  readonly momentum?: number;
}

/** The average of the islands' pseudo-gradients, packed, by a rule. */
export function average(
  fragment: Fragment,
  handedIn: Omit<HandedIn, 'fragment' | 'faulty' | 'momentumDecay'>,
  { averaging, faultyShare, momentum: momentumDecay = 0 }: AveragingRule,
): Float32Array {
  const into = new Float32Array(fragment.elements);
  const count = handedIn.deltas.length;
  const faulty = Math.min(Math.ceil(faultyShare * count), Math.floor((count - 1) / 2));
  const use = (rule: Rule) => rule(into, { ...handedIn, fragment, faulty, momentumDecay });
  AVERAGINGS.call(averaging, use, () => [into]);
  return into;
}
