/**
 * Writes test/fixtures/releases/COMMIT/classifiers.tar.gz with a released commit's own commands: a finished and an
 * interrupted fine-tune of a pretrained classifier, and a federation whose sites disagree, so that it keeps an earlier
 * model. All keys in the archive are throwaway.
 *
 * Usage: node scripts/generate/write-release-classifiers.ts COMMIT
 */
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { ROOT } from '../../test/compat/releases.ts';
import { SLOW_STEPS } from '../../test/slow-steps.ts';
import { PYTHON } from '../install/pytorch.mjs';
import { Writer } from './release-writer.ts';

const writer = new Writer(process.argv[2]!);
const SERVE = ['--port', '0', '--no-lan', '--jsonl'];
const WITH_PYTORCH = { HELIOTROPE_PYTHON: PYTHON };

const serve = (name: string, file: object, environment?: NodeJS.ProcessEnv) =>
  writer.start(['serve', writer.write(`${name}.yaml`, JSON.stringify(file)), ...SERVE], environment);
const join = (link: string, name: string, more: readonly string[], environment: NodeJS.ProcessEnv) =>
  writer.start(['join', link, ...`--name ${name} --state ${name} --threads 1`.split(' '), ...more], environment);

async function fineTune(): Promise<object> {
  execFileSync(PYTHON, [path.join(ROOT, 'test/pytorch/classifier_checkpoints.py'), writer.folder]);
  writer.remove('llama', 'resnet', 'vit', 'photos', 'transparent.png');
  const file = { model: 'bert', data: 'reviews.csv', islands: 1, inner: { learningRate: 0.02 }, stop: { steps: 40 } };
  await writer.json(['train', writer.write('finished.yaml', JSON.stringify(file))], WITH_PYTORCH);
  const { predictions } = await writer.json(['predict', 'finished', '--data', 'reviews.csv'], WITH_PYTORCH);

  const often = { outer: { innerSteps: 5 }, checkpoints: { everyMerges: 1 }, stop: { steps: 100 } };
  const host = serve('interrupted', { ...file, ...often }, WITH_PYTORCH);
  const link = await host.link();
  const island = join(link, 'attic', [], WITH_PYTORCH);
  await host.prints(/"kind":"checkpoint"/);
  await host.stop('SIGINT');
  await island.stop('SIGINT');
  const interrupted = writer.readJson('runs/interrupted/summary.json');
  if (interrupted.status !== 'interrupted') throw new Error('The run ended before it was interrupted. Try again.');
  return { predictions, link, interrupted };
}

/** The large site joins late, and its labels contradict those of the two others. */
async function federate(): Promise<object> {
  const table = (name: string, count: number, isSwapped: boolean): string => {
    const ages = Array.from({ length: count }, (_, i) => 20 + (70 * i) / count);
    const rows = ages.map((age) => `${age.toFixed(2)},${age > 55 !== isSwapped ? 'ill' : 'well'}\n`);
    return writer.write(`${name}.csv`, `age,outcome\n${rows.join('')}`);
  };
  const host = serve('federation', {
    data: { table: table('example', 190, false), target: 'outcome', private: true },
    model: { hidden: [4] },
    islands: 2,
    outer: { innerSteps: 10 },
    evaluation: { everyMerges: 1 },
    stop: { steps: 300 },
  });
  const link = await host.link();
  const site = (name: string, count: number, isSwapped = false) =>
    join(link, name, ['--data', table(name, count, isSwapped), '--no-compare'], SLOW_STEPS);
  const early = [site('north', 190), site('south', 200)];
  await host.prints(/(?:"kind":"evaluation".*?){6}/s);
  await Promise.all([host, ...early, site('east', 3_000, true)].map((each) => each.succeeds()));
  if (!existsSync(path.join(writer.folder, 'runs/federation/earlier-model')))
    throw new Error('The federation kept no earlier model. Try again.');
  const lossOf = async (model: string) => (await writer.json(['eval', model, '--data', 'north.csv'])).loss;
  const losses = { last: await lossOf('federation'), earlier: await lossOf('runs/federation/earlier-model') };
  return { link, losses, summary: writer.readJson('runs/federation/summary.json') };
}

try {
  const expected = { federation: await federate(), ...(await fineTune()) };
  writer.remove('home', '*-model');
  await writer.pack('classifiers.tar.gz', expected);
} finally {
  await writer.close();
}
