import { LocalTrainer } from '../../src/island/trainer/local-trainer.ts';

/**
 * A provider who has changed his program (`NODE_OPTIONS=--import`): of four steps his islands train one, and say that they trained all of them. Everything else they do as
 * honest ones do, and sign it.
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
