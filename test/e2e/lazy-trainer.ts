import { LocalTrainer } from '../../src/island/trainer/local-trainer.ts';

/**
 * Simulates a cheating provider (load with `NODE_OPTIONS=--import`). Its islands compute one step in four but report
 * all four. They otherwise follow the protocol, including signatures.
 */
const train = LocalTrainer.prototype.step;
const before = new WeakMap<LocalTrainer, { steps: number; result: Awaited<ReturnType<typeof train>> }>();

LocalTrainer.prototype.step = async function (this: LocalTrainer) {
  const { steps, result } = before.get(this) ?? { steps: 0, result: null };
  if (steps % 4 > 0 && result !== null) {
    before.set(this, { steps: steps + 1, result });
    return result;
  }
  const trained = await train.call(this);
  if (trained !== null) before.set(this, { steps: steps + 1, result: trained });
  return trained;
};
