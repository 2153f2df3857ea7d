/**
 * `npm run bench pretraining -- --only tiny-gap`: a tiny model on four unequal islands with the default settings, against
 * one machine with their global batch. The production code trains in virtual time. Every run is stored.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { Figure } from '../common/figures.ts';
import { type Machine, trainSimulated } from '../scaling/simulated-run.ts';
import { sourceVersion, stored } from '../sft/cache.ts';
import { fileOf, prepareCorpus, SOURCES } from './corpus.ts';
import { BATCH_SIZE } from './workload.ts';

const MODEL = {
  model: { layers: 2, hiddenSize: 64, heads: 2, tieEmbeddings: false },
  ...{ tokenizer: { vocabularySize: 1_024 }, sequenceLength: 48, seed: 1 },
};
const FULL = { totalSteps: 2_400, trainingBytes: 3_500_000, validationTokens: 49_152 };
const SHORT = { totalSteps: 48, trainingBytes: 50_000, validationTokens: 1_024 };
const VALIDATION_BYTES = 100_000;

/** Steps and transfers take as long as those of the open run, whose model has 44 times the parameters. */
const home = (slowdown: number, upMbitsPerS: number): Machine => ({
  ...{ stepMs: 3_500 * slowdown, roundTripMs: 80 },
  ...{ upBitsPerS: (1e6 * upMbitsPerS) / 44, downBitsPerS: (5e6 * upMbitsPerS) / 44 },
});
const ISLANDS = [home(1, 40), home(2, 20), home(1.5, 20), home(3, 10)];

const LOW_DECAY = { warmupSteps: 10, weightDecay: { matrix: 0.05, embedding: 0 } };
/** One machine's inner settings: near the islands' defaults, and the best of seven trials on the validation data. */
const BASELINES = {
  similar: { ...LOW_DECAY, adamLearningRate: 0.008 },
  tuned: { ...LOW_DECAY, adamLearningRate: 0.012, decayRatio: 0.7 },
};

export async function tinyGap(corpus: string, short: boolean): Promise<readonly Figure[]> {
  const { totalSteps, trainingBytes, validationTokens } = short ? SHORT : FULL;
  const version = sourceVersion();
  await prepareCorpus(corpus);
  const { folder } = await stored('tiny-gap-data', [trainingBytes, VALIDATION_BYTES], (out) => {
    for (const source of SOURCES) {
      const text = readFileSync(fileOf(corpus, source, 'train')).subarray(0, trainingBytes);
      writeFileSync(path.join(out, `${source}.txt`), text);
    }
    const parts = SOURCES.map((each) => readFileSync(fileOf(corpus, each, 'validation')).subarray(0, VALIDATION_BYTES));
    writeFileSync(path.join(out, 'validation.txt'), parts.join('\n'));
    return {};
  });
  const fileIn = (name: string): string => path.join(folder, `${name}.txt`);
  const lossOf = async (name: string, machines: readonly Machine[], inner: object): Promise<number> => {
    const batches = ISLANDS.length / machines.length;
    const runFile = {
      ...{ ...MODEL, data: { paths: SOURCES.map(fileIn), validation: fileIn('validation') } },
      ...{ islands: machines.length, batchSize: batches * BATCH_SIZE, inner: { schedule: 'wsd', ...inner } },
      ...{ stop: { totalSteps: totalSteps / batches }, evaluation: { everyMerges: 1e6, tokens: validationTokens } },
    };
    const { loss } = await stored('tiny-gap', [version, runFile, machines], () => trainSimulated(runFile, machines));
    console.error(`  ${name}: ${loss.toFixed(4)}`);
    return loss;
  };
  const ours = await lossOf('islands', ISLANDS, {});
  const figures: Figure[] = [];
  for (const [name, inner] of Object.entries(BASELINES)) {
    const theirs = await lossOf(name, ISLANDS.slice(0, 1), inner);
    figures.push({
      ...{ id: `pretraining.tiny-gap.${name}`, value: 100 * (ours / theirs - 1), unit: '%', target: null, met: null },
      note: `validation loss ${ours.toFixed(4)} against ${theirs.toFixed(4)}; one seed`,
    });
  }
  return figures;
}
