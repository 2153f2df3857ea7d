import * as byName from './averaging/by-name.ts';
import type { HandedIn, Rule } from './averaging/rule.ts';
import type { Fragment } from './fragments/fragments.ts';
import { named } from './registry.ts';

export const AVERAGINGS = named<Rule>('outer.averaging', byName);

export const isBuiltInAveraging = (name: string): boolean => Object.hasOwn(byName, name);

/** The name of an averaging rule, and the fraction of Byzantine islands that it must tolerate. */
export interface AveragingRule {
  readonly averaging: string;
  readonly faultyShare: number;
  /** Momentum μ of the outer optimizer. Default 0. */
  readonly momentum?: number;
}

/** Averages the islands' packed pseudo-gradients with the named rule. */
export function average(
  fragment: Fragment,
  updates: Omit<HandedIn, 'fragment' | 'faulty' | 'momentumDecay'>,
  { averaging, faultyShare, momentum: momentumDecay = 0 }: AveragingRule,
): Float32Array {
  const into = new Float32Array(fragment.elements);
  const count = updates.deltas.length;
  const faulty = Math.min(Math.ceil(faultyShare * count), Math.floor((count - 1) / 2));
  const use = (rule: Rule) => rule(into, { ...updates, fragment, faulty, momentumDecay });
  AVERAGINGS.call(averaging, use, () => [into]);
  return into;
}
