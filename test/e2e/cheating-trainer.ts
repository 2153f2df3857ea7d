import { RemoteTrainer } from '../../src/island/trainer/remote-trainer.ts';

/**
 * Simulates a cheating provider (load with `NODE_OPTIONS=--import`). After their first steps, its islands train on other
 * data than they commit to. They otherwise follow the protocol, including signatures.
 */
const HONEST_STEPS = 20;
const { step } = RemoteTrainer.prototype;
let steps = 0;

RemoteTrainer.prototype.step = function (this: RemoteTrainer, dataLead = 0) {
  return step.call(this, steps++ < HONEST_STEPS ? dataLead : dataLead + 1);
};
