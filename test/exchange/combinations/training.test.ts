/**
 * Trains every accepted pair of features and island types, in the runs of `covering.ts`. Simulated runs take virtual time,
 * over slow links. Runs that need PyTorch or real processes are part of the soak.
 */
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { getCACertificates, setDefaultCACertificates } from 'node:tls';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import { trainInWorld } from '../../../src/api/launch/simulated/train-in-world.ts';
import { type LearningWorld, parseWorld } from '../../../src/api/simulate/world-file.ts';
import { readRunFile } from '../../../src/coordinator/config/run-file.ts';
import { saveTrained } from '../../../src/coordinator/run/checkpoints/save-model.ts';
import { initialParameters } from '../../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { findingsIn } from '../../../src/coordinator/run/verification/findings-file.ts';
import { fetchHubDatasets } from '../../../src/data/hub/dataset.ts';
import { streamedDatasetOf } from '../../../src/data/loading/hub-dataset-files.ts';
import { FEATURES, type FeatureId, RUN_FEATURES } from '../../../src/exchange/combinations/features.ts';
import { sliceElementsOf } from '../../../src/exchange/outer/slices.ts';
import { readSafetensors } from '../../../src/ml/tensor/safetensors.ts';
import { type DatasetHub, startDatasetHub } from '../../data/hub/dataset-hub.ts';
import { scratch } from '../../e2e/command.ts';
import { classifierFixture } from '../../pytorch/classifier-fixtures.ts';
import { PYTHON } from '../../pytorch/python.ts';
import { HAS_S3, type S3Server, startS3 } from '../../services/s3.ts';
import { IS_SOAK } from '../../soak.ts';
import { completed, isOn, LEFT_OUT, needsPyTorch, ONLY_HOSTED, plannedRuns, SLICED, trains } from './covering.ts';
import { isAccepted, isExample, merged, pairsOf } from './examples.ts';
import { hosted, islandsOf } from './hosted.ts';
import { trainableRunFile, writeData, writeTransformersBase } from './material.ts';

type Features = readonly FeatureId[];

const RUNS = plannedRuns().map((ids, index) => ({ name: `run-${index}`, ids }));
const folder = scratch();
const authorities = getCACertificates();
let hub: DatasetHub;
let s3: S3Server | undefined;

function write(name: string, content: object): string {
  writeFileSync(path.join(folder, `${name}.yaml`), JSON.stringify(content));
  return path.join(folder, `${name}.yaml`);
}

beforeAll(async () => {
  hub = await startDatasetHub();
  setDefaultCACertificates([hub.ca]);
  writeFileSync(path.join(folder, 'ca.pem'), hub.ca);
  const environment = {
    ...{ HF_ENDPOINT: hub.endpoint, HF_HOME: folder, HF_TOKEN: '', HF_HUB_OFFLINE: '' },
    NODE_EXTRA_CA_CERTS: path.join(folder, 'ca.pem'),
    HELIOTROPE_HOME: path.join(folder, 'home'),
    HELIOTROPE_PYTHON: PYTHON,
  };
  // The hosted runs share a process, which gets the environment once.
  if (IS_SOAK && HAS_S3) s3 = await startS3();
  for (const [name, value] of Object.entries({ ...environment, ...s3?.environment })) vi.stubEnv(name, value);
  writeData(folder, hub);
  await simulate('base', []);
});
afterAll(async () => {
  await s3?.stop();
  hub.close();
  setDefaultCACertificates(authorities);
  vi.unstubAllEnvs();
  rmSync(folder, { recursive: true, force: true });
});

async function simulate(name: string, ids: Features): Promise<void> {
  const run = trainableRunFile(ids);
  const group = {
    ...{ name: 'home', count: run.islands, tokensPerS: 200, uplinkMbitPerS: 0.5 },
    ...(ids.includes('relay') ? { relay: { uplinkMbitPerS: 0.5 } } : { reachable: !ids.includes('no-peer-port') }),
  };
  const file = write(name, run);
  const world = parseWorld(JSON.stringify({ train: file, islands: [group] }), 'world.yaml') as LearningWorld;
  const hooks = { notify: () => {}, onEvaluation: undefined };
  const { status, merges, curve } = await trainInWorld(world, file, path.join(folder, 'runs', name), hooks);
  expect(status).toBe('finished');
  expect(merges).toBeGreaterThan(1);
  expect(curve!.at(-1)!.loss).toSatisfy(Number.isFinite);
}

/** With these, the run may end without an update from each island. */
const MAY_SKIP_AN_ISLAND: Features = ['quorum', 'sampling', 'asynchronous', 'rl'];

async function host(name: string, ids: Features): Promise<void> {
  const run = trainableRunFile(ids);
  const islands = islandsOf(ids, run.islands as number);
  // Reinforcement learning waits only for its learners, and then needs a rollout island.
  const learners = ids.includes('rl') ? { rl: { learners: islands.length - 1 } } : {};
  write(name, merged(run, { islands: islands.length, ...learners }));
  const { summary, merges, rented } = await hosted(name, ids, islands, folder);
  const { before, after } = summary.validationLoss;
  expect(summary.status, summary.reason).toBe('finished');
  expect(summary.merges).toBeGreaterThan(1);
  // Reinforcement learning validates by reward, and sites hold out no text.
  if (!ids.includes('rl') && !ids.includes('private-text')) {
    expect(after).toSatisfy(Number.isFinite);
    expect(summary.best?.lastLoss ?? after).not.toBe(before);
  }

  const runFolder = path.join(folder, 'runs', name);
  const updates = merges.flatMap(({ contributions }) => contributions);
  const findings = findingsIn(runFolder);
  const { job } = readRunFile(path.join(runFolder, 'run.yaml'));
  expect(streamedDatasetOf(job) !== undefined).toBe(isOn('streaming', ids));
  expect(Object.values(findings.islands).flatMap(({ refuted }) => refuted ?? [])).toEqual([]);
  if (MAY_SKIP_AN_ISLAND.some((id) => ids.includes(id))) return;
  expect(new Set(updates.map(({ island }) => island)).size).toBe(islands.length);
  expect(updates.some(({ relay }) => relay !== undefined)).toBe(ids.includes('relay'));
  expect(findings.handedInTokens > 0).toBe(isOn('verification', ids));
  if (ids.includes('market')) expect(rented!.tokens).toBeGreaterThan(0);
}

/** All values of the saved model, or of its adapter. */
function weightsIn(model: string): readonly number[] {
  const file = ['adapter_model.safetensors', 'model.safetensors']
    .map((name) => path.join(model, name))
    .find(existsSync);
  const saved = readSafetensors(readFileSync(file!), file!);
  return [...saved.tensors.keys()].sort().flatMap((name) => [...saved.read(name)]);
}

/** Checks that the run file has the features, and that training changed the weights. */
async function expectTrained(name: string, ids: Features): Promise<void> {
  const { job } = await fetchHubDatasets(readRunFile(path.join(folder, `${name}.yaml`)).job, { say: () => {} });
  const prepared = ids.includes('external') ? undefined : await prepareRun(job, folder);
  const missing = ids.filter((id) => isExample(id) && RUN_FEATURES[id].valueIn(prepared?.job ?? job) === false);
  // One key gives the weights for merging or for sampling.
  expect(missing).toEqual(ids.includes('weighted-sampling') ? ids.filter((id) => id === 'site-weights') : []);
  if (prepared !== undefined)
    expect(sliceElementsOf(prepared.job.outer, prepared.fragments) !== undefined).toBe(isOn('slices', ids));
  // The loops define an external model, and the best model may be the first. Their validation loss has changed.
  if (prepared === undefined || isOn('keep-best', ids)) return;
  const untrained = path.join(folder, `${name}-untrained`);
  mkdirSync(untrained);
  saveTrained(untrained, prepared, initialParameters(prepared));
  const [before, after] = [weightsIn(untrained), weightsIn(path.join(folder, 'runs', name))];
  expect(after).toHaveLength(before.length);
  expect(after.every(Number.isFinite)).toBe(true);
  expect(after.some((value, index) => value !== before[index])).toBe(true);
}

it('the runs cover every accepted pair of the table', () => {
  const pairs = pairsOf((Object.keys(FEATURES) as FeatureId[]).filter((id) => LEFT_OUT[id] === undefined));
  const cannotOccur = (pair: Features): boolean =>
    pair.includes('simulation') && [...ONLY_HOSTED, ...SLICED].some((id) => pair.includes(id));
  const untrained = pairs.filter(
    (pair) => isAccepted(completed(pair)) && !cannotOccur(pair) && !RUNS.some(({ ids }) => trains(ids, pair)),
  );
  expect(untrained).toEqual([]);
});

it('DPO with packing is refused once the data are read', async () => {
  const { job } = readRunFile(write('packed-pairs', trainableRunFile(['dpo', 'packing'])));
  await expect(prepareRun(job, folder)).rejects.toThrow('DPO compares whole answers');
});

for (const { name, ids } of RUNS) {
  const isSimulated = ids.includes('simulation');
  const isSlow = !isSimulated || needsPyTorch(ids);
  const hasPrograms = (PYTHON !== undefined || !needsPyTorch(ids)) && (HAS_S3 || !ids.includes('merge-workers'));
  const canRun = (IS_SOAK || !isSlow) && hasPrograms;
  it.runIf(canRun)(`${isSlow ? '[soak] ' : ''}${name} trains with ${ids.join(', ')}`, async () => {
    if (ids.includes('transformers')) await writeTransformersBase(folder);
    else if (ids.includes('pretrained-classifier'))
      cpSync(classifierFixture('bert'), path.join(folder, 'bert'), { recursive: true });
    else if (ids.includes('slices') && ids.includes('fine-tuning') && !existsSync(path.join(folder, 'runs/wide')))
      await simulate('wide', ['slices']);
    await (isSimulated ? simulate : host)(name, ids);
    await expectTrained(name, ids);
  });
}
