import type { HandedInWork } from '../../coordinator/server/work-checks.ts';
import type { RepeatedRound } from '../../island/trainer/local-trainer.ts';
import { codecFor } from '../../outer/codecs/index.ts';
import { openFragment } from '../../outer/encoded-fragment.ts';
import type { Fragment } from '../../outer/fragments.ts';
import { sketchDistance, sketchOf } from '../../outer/sketch.ts';
import { codecParts } from '../../protocol/codec-names.ts';

/** What an island says of its round. */
export type Claimed = Pick<HandedInWork, 'device' | 'steps' | 'tokens' | 'update' | 'work'>;

/** What computing a round again has shown. */
export interface Judgement {
  /** That its steps have: whatever is masked, as prompts are, is nobody's work. */
  readonly tokens: number;
  /** How far the island's movement and ours are apart, as a share of the way; and what is allowed. */
  readonly distance: number;
  readonly tolerance: number;
  /** Cosine between what it handed in and what we found; null where its codec leaves out most numbers. */
  readonly likeness: number | null;
  /** open: rounding alone can lead so far apart that nobody can tell. */
  readonly verdict: 'stands' | 'false' | 'open';
}

/**
 * On processors the same graph leads to the same numbers but for the order in which sums are added up: measured 10⁻⁶ of the way. Other devices round more
 * (docs/decisions/0020-computed-again.md).
 */
const TOLERANCE = { processor: 0.002, other: 0.03 };

export const toleranceOf = (device: string | undefined): number =>
  device === 'cpu' ? TOLERANCE.processor : TOLERANCE.other;

/** From here on two movements may have nothing in common. */
const APART = 0.25;

/** With four bits and error feedback an honest update has 0.98; noise, or one of another round, has none. */
const LEAST_LIKENESS = 0.5;

/** @param global packed parameters that the round began with @param found where its steps lead, as computed again */
export function judge(
  { work, update, tokens: claimedTokens }: Pick<Claimed, 'work' | 'update' | 'tokens'>,
  layout: Fragment,
  global: Float32Array,
  { own: found, tokens }: RepeatedRound,
  tolerance: number,
): Judgement {
  const distance = sketchDistance(work.sketch, sketchOf(global, found));
  const likeness = likenessOf(update, layout, global, found);
  const judgement = { tokens, distance, tolerance, likeness };
  if (claimedTokens > tokens) return { ...judgement, verdict: 'false' };
  if (tolerance > APART) return { ...judgement, verdict: 'open' };
  const isSame = distance <= tolerance && (likeness ?? 1) >= LEAST_LIKENESS;
  return { ...judgement, verdict: isSame ? 'stands' : 'false' };
}

/** How much more than from the smallest change of its beginning a round may differ. */
const MARGIN = 10;

/**
 * What is allowed where training is unstable, as in its first steps with high rates: there a difference in the last digit grows.
 *
 * @param found where the round leads @param shaken where it leads from parameters that are a millionth off ({@link shake})
 */
export const unstableTolerance = (global: Float32Array, found: Float32Array, shaken: Float32Array): number =>
  MARGIN * sketchDistance(sketchOf(global, found), sketchOf(global, shaken));

export const shake = (parameters: Float32Array): Float32Array =>
  parameters.map((value, i) => value * (1 + (i % 2 === 0 ? 1e-6 : -1e-6)));

function likenessOf(
  update: HandedInWork['update'],
  layout: Fragment,
  global: Float32Array,
  found: Float32Array,
): number | null {
  if (codecParts(update.codec).kind !== 'numbers') return null;
  const isWhole = update.form === 'parameters';
  const opened = openFragment(update, codecFor(update.codec, layout), new Float32Array(isWhole ? 0 : layout.elements));
  let [product, own, ours] = [0, 0, 0];
  for (let i = 0; i < found.length; i++) {
    const handedIn = isWhole ? global[i]! - opened[i]! : opened[i]!;
    const moved = global[i]! - found[i]!;
    product += handedIn * moved;
    own += handedIn * handedIn;
    ours += moved * moved;
  }
  // Who did not move and says so is like us.
  return own === 0 && ours === 0 ? 1 : product / Math.sqrt(Math.max(own * ours, Number.MIN_VALUE));
}
