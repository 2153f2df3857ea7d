import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import type { Provider } from '../../ml/engine/session.ts';
import type { EngineChoice } from '../../ml/pytorch/engine-choice.ts';
import { nullIfInterrupted } from '../../ml/training/step-interrupted.ts';
import type { Say } from '../../util/notices.ts';
import { notify } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import type { GrantedTrainer, IslandTrainer } from '../core/trainer-interface.ts';
import { LearnerTrainer } from '../trainer/learner-trainer.ts';
import { LocalTrainer } from '../trainer/local-trainer.ts';
import { answerAsTrainer } from '../trainer/remote-trainer.ts';
import { RolloutTrainer } from '../trainer/rollout-trainer.ts';
import { QuestionTrainer } from './federation/question-trainer.ts';
import { BatchReader } from './loop/batch-reader.ts';
import { collectGarbage, EngineHolder, type YieldFlag } from './suspension/engine-holder.ts';
import { type Delivery, NodeTrainerPlatform } from './trainer/platform.ts';
import type { TrainerNews } from './trainer-news.ts';

/** Entry point of the training thread. */
const port = callerPort({ sharesFiles: true });
const post = (news: TrainerNews): void => notify(port, news);
const say: Say = (sentence, code) => post({ kind: 'notice', sentence, code });
const platform = new NodeTrainerPlatform((share) => post({ kind: 'tokenizing', share }), say);
platform.started = (report) => post({ kind: 'started', report });
/** `prepare` replaces this with a `QuestionTrainer` if the run is an analytics query. */
let trainer: IslandTrainer = new LocalTrainer(platform);
/** Set on an island that follows its owner's rules. */
let holder: EngineHolder | undefined;
/** @returns false if the owner needs the device before the model has loaded */
async function resume(device?: Provider): Promise<boolean> {
  const starting = trainer instanceof RolloutTrainer ? trainer.resume() : holder?.resume(device);
  if ((await starting?.catch(nullIfInterrupted)) !== null) return true;
  collectGarbage();
  return false;
}
const batches = new BatchReader(platform);

const chosen: Required<Omit<IslandTrainer, keyof GrantedTrainer>> = {
  prepare(assignment, fragments) {
    if (runKindOf(assignment.job).name === 'analytics') trainer = new QuestionTrainer(say);
    if (assignment.role === 'rollout') trainer = new RolloutTrainer(platform);
    if (assignment.role === 'learner') trainer = new LearnerTrainer(platform);
    return trainer.prepare(assignment, fragments);
  },
  countExamples: async () => trainer.countExamples?.(),
  step: (...args) => trainer.step(...args).catch(nullIfInterrupted),
  canStage: async () => (await trainer.canStage?.()) ?? false,
  capture: (fragment) => trainer.capture!(fragment),
  readCaptured: (...args) => trainer.readCaptured!(...args),
  stage: (...args) => trainer.stage!(...args),
  takeStaged: (...args) => trainer.takeStaged!(...args),
  saved: async () => trainer.saved?.(),
  generate: (request) => trainer.generate!(request).catch(nullIfInterrupted),
  // A learner's passes reach the engine directly.
  learn: async (batch, version) => ((await resume()) ? trainer.learn!(batch, version) : null),
  snapshot: (fragment) => trainer.snapshot(fragment),
  snapshotInto: async (fragment, target) =>
    trainer.snapshotInto?.(fragment, target) ?? target.set(await trainer.snapshot(fragment), 0),
  take: (...args) => trainer.take(...args),
  evaluate: (part, of) => trainer.evaluate(part, of).catch(nullIfInterrupted),
  siteMetrics: async () => (await trainer.siteMetrics?.()) ?? null,
  save: (...args) => trainer.save(...args),
  restore: (...args) => trainer.restore(...args),
  skipTo: (runStep) => trainer.skipTo(runStep),
  renewData: async (offer) => trainer.renewData?.(offer),
  stepInputs: (handle) => trainer.stepInputs!(handle),
  freeSteps: async (handles) => trainer.freeSteps?.(handles),
  optimizerState: async () => (await trainer.optimizerState?.()) ?? null,
  adoptOptimizer: async (...args) => (await trainer.adoptOptimizer?.(...args)) ?? false,
  keep: async () => (await trainer.keep?.()) ?? null,
  release: () => trainer.release(),
};
answerAsTrainer(
  port,
  Object.assign(chosen, {
    openBatches: batches.open.bind(batches),
    readBatch: batches.read.bind(batches),
    expectBatches: batches.expect.bind(batches),
    renewBatches: batches.renew.bind(batches),
    useDelivery: (delivery: Delivery) => platform.useDelivery(delivery),
    dropDataConnections: () => platform.dropDataConnections(),
    useGpuMemory: (bytes: number) => platform.useGpuMemory(bytes),
    useEngine: (engine: EngineChoice) => platform.useEngine(engine),
    useSuspension(flag: YieldFlag) {
      const made = new EngineHolder(flag, platform);
      platform.suspendable = (request, start) => made.open(request, start);
      platform.mustYield = made.mustYield;
      holder = made;
    },
    async suspend() {
      await (trainer instanceof RolloutTrainer ? trainer : holder)?.suspend();
      collectGarbage();
    },
    resume,
  }),
);
