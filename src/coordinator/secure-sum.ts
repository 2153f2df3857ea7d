import { weightInMerge } from '../outer/merge.ts';
import type { OuterSettings } from '../outer/settings.ts';
import { epsilonOf } from '../privacy/differential/accountant.ts';
import { nextClip } from '../privacy/differential/clip.ts';
import { MAX_COMPLETE_SITES, MAX_SUM_SITES, type Sum } from '../protocol/secure-sum.ts';
import type { Event, Word } from './events.ts';
import { entryOf, keysOf } from './persistent-map.ts';
import type { FragmentState, Island, RunState } from './state.ts';
import type { Step } from './step.ts';

/**
 * Merge decisions for secure aggregation (`privacy/`). All participants are pulled together, because they share
 * pairwise masks. Before the merge, a committee of them supplies the masks that do not cancel.
 */

/** The participants and session ID of a new secure sum; undefined without secure aggregation. */
export function sumOf(step: Step, index: number, islands: readonly Island[]): Sum | undefined {
  const { outer, tokensPerStep = 1 } = step.settings;
  if (outer.secureAggregation === undefined) return undefined;
  const { version, nextStep, runStep } = step.state.fragments[index]!;
  const steps = Math.max(1, nextStep - runStep) + outer.overlapSteps;
  return {
    session: `${version}-${Math.floor(step.nowMs)}`,
    sites: islands
      .flatMap(({ name, key, masking }) => (masking === undefined ? [] : [{ island: name, key, ...masking }]))
      .slice(0, outer.secureAggregation.committee === 'all' ? MAX_COMPLETE_SITES : MAX_SUM_SITES),
    wholeWeight: islands.reduce(
      (most, { name }) => Math.max(most, weightInMerge(outer, { island: name, tokens: tokensPerStep * steps, steps })),
      0,
    ),
    ...(outer.differentialPrivacy?.adaptiveClip ? { clipScale: step.state.clipScale ?? 1 } : {}),
  };
}

/** Adapts the clipping norm to the share of updates that were within it. */
export function clipMeasured(step: Step, { within }: Event & { readonly kind: 'clip-measured' }): void {
  if (step.settings.outer.differentialPrivacy?.adaptiveClip)
    step.update({ clipScale: nextClip(step.state.clipScale ?? 1, within) });
}

/** Whether fewer islands are training than secure aggregation requires. */
export const isBelowMinimum = ({ settings, state }: Step): boolean =>
  state.islands.training.size < (settings.outer.secureAggregation?.minSites ?? 0);

/**
 * The pull message for an island; undefined if it is not part of the secure sum, or reconnected with a new masking key.
 */
export function pullFor(
  { stage, version }: FragmentState,
  fragment: number,
  { name, masking, thin }: Pick<Island, 'name' | 'masking' | 'thin'>,
): (Word & { readonly kind: 'pull' }) | undefined {
  const { sum, direct = [] } = stage.kind === 'pulling' ? stage : {};
  if (sum === undefined)
    return {
      kind: 'pull',
      fragment,
      version,
      ...(direct.includes(name) ? { direct: direct.length } : {}),
      ...(thin === undefined ? {} : { thin }),
    };
  const isAsked = sum.sites.some((site) => site.island === name && site.masking === masking?.masking);
  return isAsked ? { kind: 'pull', fragment, version, sum } : undefined;
}

type Pulling = FragmentState['stage'] & { readonly kind: 'pulling' };

/** Asks the committee for the remaining masks. The deadline is one heartbeat timeout, or several for a large sum. */
export function askForMasks(step: Step, index: number, sum: Sum, { asked, arrived }: Pulling): void {
  const { version } = step.state.fragments[index]!;
  const untilMs = step.nowMs + step.settings.leaseMs * Math.ceil(sum.sites.length / MAX_COMPLETE_SITES);
  step.fragment(index, { stage: { kind: 'unmasking', sum, asked, arrived, untilMs } });
  countSum(step, keysOf(asked));
  step.effect({ kind: 'unmask', fragment: index, version, sum, contributors: contributorsOf(sum, arrived) });
}

/**
 * Counts a sum against the privacy budget. With client sampling, the island that took part most often sets the count.
 */
function countSum(step: Step, sites: readonly string[]): void {
  const { sums = 0 } = step.state;
  if (step.settings.outer.sampling === undefined) return step.update({ sums: sums + 1 });
  for (const name of sites) step.island(name, { sums: (step.islandOf(name).sums ?? 0) + 1 });
  step.update({ sums: sites.reduce((most, name) => Math.max(most, step.islandOf(name).sums!), sums) });
}

/** The ε spent so far; undefined without differential privacy. */
export const spentEpsilon = (outer: OuterSettings, { sums = 0 }: Pick<RunState, 'sums'>): number | undefined =>
  outer.differentialPrivacy === undefined ? undefined : epsilonOf(outer.differentialPrivacy, sums);

/** Whether one more sum would exceed the run's ε. */
export const isEpsilonSpent = (
  { differentialPrivacy, sampling }: OuterSettings,
  { sums = 0, isSpent }: Pick<RunState, 'sums' | 'isSpent'>,
): boolean =>
  sampling === undefined
    ? differentialPrivacy !== undefined && epsilonOf(differentialPrivacy, sums + 1) > differentialPrivacy.epsilon
    : isSpent === true;

const contributorsOf = ({ sites }: Sum, arrived: Pulling['arrived']) =>
  sites.flatMap(({ island }, site) => {
    const contribution = entryOf(arrived, island);
    return contribution === undefined ? [] : [{ site, round: contribution.round }];
  });

/**
 * Marks the rounds of an interrupted unmasking as merged. The sum may have been revealed, and no round may be in two
 * sums.
 */
export function withoutOpened(state: RunState, name: string, merged: readonly number[]): readonly number[] {
  return merged.map((round, index) => {
    const { stage } = state.fragments[index]!;
    return stage.kind === 'unmasking' ? Math.max(round, entryOf(stage.arrived, name)?.round ?? 0) : round;
  });
}
