/** The two searches behind a scaling efficiency: for one island's best settings, and for its run of equal loss. */

export interface Tuning {
  readonly learningRate: number;
  readonly batchSize: number;
  /** Tuned only if the search starts with one. Otherwise the run uses its default. */
  readonly weightDecay?: number;
}

/** Below this, weight decay has no measurable effect. */
const MIN_WEIGHT_DECAY = 0.005;

/** Seeds differ by about this share of the loss, so a smaller gain need not hold on the test text. */
const MIN_GAIN = 0.001;

/** Halves or doubles one value at a time, until no such change lowers the loss by more than noise. */
export async function tune(
  start: Tuning,
  lossOf: (tuning: Tuning) => Promise<number>,
  allowsBatch: (batchSize: number) => boolean,
): Promise<Tuning> {
  const { learningRate, batchSize, weightDecay } = start;
  const decays = weightDecay === undefined ? [] : [weightDecay / 2, weightDecay * 2];
  const neighbors = [
    ...decays.filter((decay) => decay >= MIN_WEIGHT_DECAY).map((weightDecay) => ({ ...start, weightDecay })),
    ...[learningRate / 2, learningRate * 2].map((learningRate) => ({ ...start, learningRate })),
    ...[batchSize / 2, batchSize * 2]
      .filter((size) => Number.isInteger(size) && allowsBatch(size))
      .map((batchSize) => ({ ...start, batchSize })),
  ];
  const toBeat = (1 - MIN_GAIN) * (await lossOf(start));
  for (const neighbor of neighbors) if ((await lossOf(neighbor)) < toBeat) return tune(neighbor, lossOf, allowsBatch);
  return start;
}

/** The lengths of one island's complete runs, relative to the islands' run. */
const SHARES = [1, 3 / 4, 1 / 2, 1 / 4, 1 / 8, 1 / 16];

/**
 * What one island spends to reach `loss`, interpolated in the logarithm of the cost between two complete runs. Nothing
 * is extrapolated: a loss below that of the full run gets that run's cost, and one above the shortest run's gets 0.
 */
export async function costOfLoss(
  loss: number,
  runOf: (share: number) => Promise<{ readonly loss: number; readonly cost: number }>,
): Promise<number> {
  let longer = await runOf(1);
  if (loss <= longer.loss) return longer.cost;
  for (const share of SHARES.slice(1)) {
    const shorter = await runOf(share);
    if (loss <= shorter.loss)
      return shorter.cost * (longer.cost / shorter.cost) ** ((shorter.loss - loss) / (shorter.loss - longer.loss));
    longer = shorter;
  }
  return 0;
}
