import type { Fragment, TensorLayout } from './fragments.ts';

/**
 * Running statistics, such as those of batch normalization, are not trained. They are the last tensors of their
 * fragment, are always sent as float32 values (never as compressed differences), and are merged by a weighted mean
 * without the outer optimizer.
 */

/** Index of a fragment's first statistic, or its size if it has none. */
export const statisticsOffset = ({ tensors, elements }: Fragment): number =>
  tensors.reduce((offset, tensor) => (tensor.statistic === undefined ? offset : offset - tensor.elements), elements);

export function splitStatistics(fragment: Fragment): readonly [parameters: Fragment, statistics: Fragment] {
  const offset = statisticsOffset(fragment);
  const isParameter = ({ statistic }: TensorLayout): boolean => statistic === undefined;
  return [
    { ...fragment, tensors: fragment.tensors.filter(isParameter), elements: offset },
    {
      ...fragment,
      tensors: fragment.tensors.filter((tensor) => !isParameter(tensor)),
      elements: fragment.elements - offset,
    },
  ];
}

/** Appends each statistic to the fragment that has its module's parameters, so that both are merged together; otherwise to the last. */
export function withStatistics(
  fragments: readonly Fragment[],
  statistics: readonly TensorLayout[],
): readonly Fragment[] {
  const moduleOf = (name: string): string => name.slice(0, name.lastIndexOf('.') + 1);
  const homes = new Map(fragments.flatMap(({ tensors, index }) => tensors.map(({ name }) => [moduleOf(name), index])));
  return fragments.map(({ index, tensors, elements }) => {
    const added = statistics.filter(({ name }) => (homes.get(moduleOf(name)) ?? fragments.length - 1) === index);
    return {
      index,
      tensors: [...tensors, ...added],
      elements: added.reduce((sum, tensor) => sum + tensor.elements, elements),
    };
  });
}

const SMALLEST_NORMAL_FLOAT32 = 2 ** -126;

/** The islands' mean running statistics, as θ − Δ. `theta` (pre-merge) and `delta` cover the whole fragment. */
export function mergedStatistics(fragment: Fragment, theta: Float32Array, delta: Float32Array): Float32Array {
  const [{ elements: offset }, statistics] = splitStatistics(fragment);
  const merged = new Float32Array(statistics.elements);
  let at = offset;
  for (const { elements, statistic } of statistics.tensors)
    for (const end = at + elements; at < end; at++) {
      const mean = theta[at]! - delta[at]!;
      // The subtraction may round a variance far below the previous one to zero or less.
      const floor = statistic === 'variance' ? Math.min(theta[at]!, SMALLEST_NORMAL_FLOAT32) : Number.NEGATIVE_INFINITY;
      merged[at - offset] = Math.max(mean, floor);
    }
  return merged;
}
