import { notify } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import { LocalTrainer } from '../local-trainer.ts';
import { answerAsTrainer } from '../remote-trainer.ts';
import type { IslandTrainer } from '../trainer-interface.ts';
import { QuestionTrainer } from './question-trainer.ts';
import { type Delivery, NodeTrainerMachine } from './trainer-machine.ts';

/** The engine's thread. */
const port = callerPort();
const tell = (news: number | string): void => notify(port, news);
const machine = new NodeTrainerMachine(tell, tell);
/** What a run wants is known when it is prepared: training, or an answer. */
let trainer: IslandTrainer = new LocalTrainer(machine);
const chosen: Required<IslandTrainer> = {
  prepare(assignment, fragments) {
    if (assignment.job.question !== undefined) trainer = new QuestionTrainer(tell);
    return trainer.prepare(assignment, fragments);
  },
  step: () => trainer.step(),
  snapshot: (fragment) => trainer.snapshot(fragment),
  take: (...args) => trainer.take(...args),
  evaluate: (part, of) => trainer.evaluate(part, of),
  save: (...args) => trainer.save(...args),
  restore: (...args) => trainer.restore(...args),
  skipTo: (runStep) => trainer.skipTo(runStep),
  renewData: async (offer) => trainer.renewData?.(offer),
  account: async () => (await trainer.account?.()) ?? null,
  moments: async (hash) => (await trainer.moments?.(hash)) ?? null,
  keep: async () => (await trainer.keep?.()) ?? null,
  release: () => trainer.release(),
};
answerAsTrainer(port, Object.assign(chosen, { useDelivery: (delivery: Delivery) => machine.useDelivery(delivery) }));
