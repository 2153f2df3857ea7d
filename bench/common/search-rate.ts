/**
 * Halves or doubles the learning rate until both neighbors of the best one have a higher validation loss. That takes
 * three trials if `firstRate` or its half is the best, and one more for each further factor of two.
 * @returns all trials, best first
 */
export async function searchRate<T extends { readonly rate: number; readonly validationLoss: number }>(
  firstRate: number,
  train: (rate: number) => Promise<T>,
  maxTrials = 6,
): Promise<readonly T[]> {
  const trials: T[] = [];
  for (let rate: number | undefined = firstRate; rate !== undefined;) {
    if (trials.length === maxTrials) throw new Error(`no best learning rate was found in ${maxTrials} trials`);
    trials.push(await train(rate));
    const best = trials.sort((a, b) => a.validationLoss - b.validationLoss)[0]!.rate;
    rate = [best / 2, best * 2].find((next) => !trials.some((trial) => trial.rate === next));
  }
  return trials;
}
