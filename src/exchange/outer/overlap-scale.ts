import type { OuterSettings } from './settings.ts';

/**
 * The outer step has already made part of the progress of the steps that overlapped the merge, so keeping all of their
 * change overshoots.
 */
const OVERLAP_SCALE = 0.6;

/** The share of that change which an island keeps. A merge without outer momentum makes no progress of its own. */
export const overlapScaleOf = ({ schedule, momentum, rate }: OuterSettings): number =>
  schedule === 'measured' && momentum === 0 && rate <= 1 ? 1 : OVERLAP_SCALE;

/** The outer step of `outer.gainExponent` has less momentum, and its short rounds overlap most of their steps. */
const NEW_MODEL_OVERLAP_SCALE = 0.8;

/** The share that the coordinator sends with assigned ranges. Islands do not see `outer.gainExponent`. */
export const sentOverlapScaleOf = (outer: OuterSettings): number =>
  Math.max(overlapScaleOf(outer), outer.gainExponent === undefined ? 0 : NEW_MODEL_OVERLAP_SCALE);
