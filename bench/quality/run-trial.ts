import { unpack } from '../../src/exchange/outer/fragments/fragments.ts';
import { STRATEGIES } from '../../src/exchange/outer/strategies.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { fragmentsOf, momentumFragmentsOf } from '../../src/ml/layout/layout.ts';
import { parametersOf } from '../../src/ml/models/model.ts';
import { countParameters, initializeParameters } from '../../src/ml/tensor/parameters.ts';
import type { InnerOptimizer } from '../../src/ml/training/optimizer.ts';
import type { Schedule } from '../../src/ml/training/schedule.ts';
import { Trainer } from '../../src/ml/training/trainer.ts';
import { heldOut, materialOf, sourcesOf } from './material.ts';
import { batchOf, SIZES, type Trial, type TrialResult } from './trial.ts';
import { runVirtually } from './virtual-run.ts';
import { WeightAverage } from './weight-average.ts';

/** Runs a trial and evaluates the merged model. */
export async function runTrial(trial: Trial): Promise<TrialResult> {
  const startMs = performance.now();
  const { model } = materialOf(trial);
  const initial = initializeParameters(parametersOf(model), trial.seed);
  const trained = await train(trial, initial);
  const evaluator = trained.trainer;
  await evaluator.write(trained.parameters);
  const loss = async (half: 'validation' | 'test'): Promise<number> => {
    const { lossSum, tokens } = await evaluator.evaluate(heldOut(trial, half));
    return lossSum / tokens;
  };
  const [validation, test] = [await loss('validation'), await loss('test')];
  for (const trainer of trained.all) await trainer.release();
  const { trainer: _, all: __, parameters: ___, ...figures } = trained;
  return {
    validation,
    test,
    parameters: countParameters(parametersOf(model)),
    ...figures,
    wallS: (performance.now() - startMs) / 1000,
  };
}

function innerOf({ inner, outer }: Trial): InnerOptimizer {
  const { proximal = 0 } = outer;
  const adam = { betas: [0.9, 0.95] as const, epsilon: 1e-8, weightDecay: 0.1, proximal };
  return { ...adam, ...inner };
}

async function train(trial: Trial, initial: ReadonlyMap<string, Float32Array>) {
  const { who, islands, steps } = trial;
  const { model } = materialOf(trial);
  const sources = sourcesOf(trial);
  const alone = who !== 'islands';
  const schedule: Schedule = {
    shape: 'cosine',
    warmUpSteps: trial.inner.warmUpSteps ?? 20,
    totalSteps: steps,
    finalShare: 0.05,
  };
  const trainers: Trainer[] = [];
  for (let m = 0; m < (alone ? 1 : islands); m++) {
    const options = {
      runtime: nodeRuntime(),
      model,
      optimizer: innerOf(trial),
      schedule,
      batchSize: batchOf(trial),
      microBatches: who === 'together' ? islands : 1,
      clipNorm: 1,
      threads: 1,
    };
    trainers.push(await Trainer.create(options, initial));
  }
  const [first] = trainers;
  const tokensPerStep = batchOf(trial) * SIZES[trial.model].context;
  const quiet = { merges: 0, goodput: 1, virtualS: steps };
  if (alone) {
    const { tailAverage = 0, innerSteps = 1 } = trial.outer;
    const average = new WeightAverage(tailAverage);
    const read = () => first!.read(first!.specs.map(({ name }) => name));
    for (let step = 0; step < (who === 'untrained' ? 0 : steps); step++) {
      await first!.step(...sources.map((source) => source(step)));
      if (tailAverage > 0 && ((step + 1) % innerSteps === 0 || step + 1 === steps)) average.add(await read());
    }
    const bytesPerIsland = who === 'together' && islands > 1 ? 2 * 4 * countParameters(parametersOf(model)) * steps : 0;
    const parameters = tailAverage > 0 ? average.parameters : await read();
    return {
      trainer: first!,
      all: trainers,
      parameters,
      bytesPerIsland,
      tokensPerIsland: steps * tokensPerStep,
      ...quiet,
    };
  }
  const outer = { ...STRATEGIES.fedavg({ islands, steps, inner: trial.inner.kind }), ...trial.outer };
  const momentum = momentumFragmentsOf(model, outer, {});
  const atRest = momentum.flatMap((fragment) => [...unpack(fragment, new Float32Array(fragment.elements))]);
  const outcome = await runVirtually({
    outer,
    steps,
    fragments: [...fragmentsOf(model, outer), ...momentum],
    initial: new Map([...initial, ...atRest]),
    trainers,
    sources,
    speeds: trial.speeds,
    latencyS: trial.latencyS,
  });
  requireValid(trial, outcome.merges, outcome.mergedTokens, tokensPerStep);
  return {
    trainer: first!,
    all: trainers,
    parameters: outcome.parameters,
    bytesPerIsland: outcome.bytes / islands,
    tokensPerIsland: outcome.trainedTokens / islands,
    merges: outcome.merges,
    goodput: outcome.mergedTokens / outcome.possibleTokens,
    virtualS: outcome.virtualS,
  };
}

/** Rejects a trial in which too little of the islands' work was merged. */
function requireValid(trial: Trial, merges: number, mergedTokens: number, tokensPerStep: number): void {
  if (merges === 0) throw new Error('invalid: nothing was merged');
  const expected = trial.islands * trial.steps * tokensPerStep;
  const even = trial.speeds.length === 1;
  if (even && mergedTokens < 0.9 * expected)
    throw new Error(`invalid: ${Math.round((100 * mergedTokens) / expected)} % of the tokens were merged`);
}
