import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { openJobCorpus } from '../../src/data/loading/job-data.ts';
import { tokenizerOf } from '../../src/data/loading/preparation.ts';
import { prepareData } from '../../src/data/preparation/prepare-data.ts';
import { pack } from '../../src/exchange/outer/fragments/fragments.ts';
import { NodeTrainerPlatform } from '../../src/island/node/trainer/platform.ts';
import { LocalTrainer } from '../../src/island/trainer/local-trainer.ts';
import { fragmentsOf, modelOf } from '../../src/ml/layout/layout.ts';
import { parametersOf } from '../../src/ml/models/model.ts';
import { initializeParameters } from '../../src/ml/tensor/parameters.ts';

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-private-'));
afterAll(() => rmSync(home, { recursive: true }));

const table = path.join(home, 'rows.csv');
writeFileSync(table, `x,y\n${Array.from({ length: 90 }, (_, i) => `${i * i},${i % 3}`).join('\n')}\n`);
const texts = path.join(home, 'texts.jsonl');
writeFileSync(
  texts,
  Array.from({ length: 60 }, (_, i) => JSON.stringify({ text: `The ${i}th of sixty short letters to a friend.` })).join(
    '\n',
  ),
);

/** An island's trainer before its first step. @param run the run file, without the privacy settings */
async function trainerOf(name: string, run: object, privacy: object) {
  const text = JSON.stringify({ ...run, islands: 1, inner: { differentialPrivacy: privacy } });
  const job = resolveJob(parseRunFile(text, `${name}.yaml`), name);
  const { preparation } = await prepareData(job, home);
  const model = modelOf(
    job,
    preparation.kind === 'text'
      ? { kind: 'text', vocabularySize: tokenizerOf(preparation).vocabularySize }
      : { kind: 'examples', shape: preparation.shape, outputs: preparation.outputs },
  );
  const fragments = fragmentsOf(model, job.outer);
  const parameters = initializeParameters(parametersOf(model), 1);
  const said: string[] = [];
  const trainer = new LocalTrainer(new NodeTrainerPlatform(undefined, (sentence) => said.push(sentence)));
  const stateFolder = path.join(home, name);
  await trainer.prepare(
    {
      run: name,
      island: 'island-1',
      job,
      fragments,
      data: {
        access: { kind: 'shared', data: job.data, folder: home },
        offer: { kind: 'private' },
        shard: { index: 0, count: 1 },
        evaluates: true,
      },
      preparation: JSON.stringify(preparation),
      base: null,
      threads: 1,
      device: 'cpu',
      stateFolder,
    },
    fragments.map((fragment) => pack(fragment, parameters)),
  );
  return { trainer, said, stateFolder, job };
}

describe('a trainer with DP-SGD', () => {
  it('reveals neither loss nor sample size, and stops when its budget is spent', async () => {
    const run = { model: { architecture: 'mlp', hidden: [8] }, data: { table, target: 'y' }, batch: 16 };
    const wanted = { ...run, stop: { steps: 6 } };
    const { trainer, said, stateFolder } = await trainerOf('table', wanted, { epsilon: 5 });
    const before = await trainer.snapshot(0);
    for (let step = 0; step < 6; step++)
      expect(await trainer.step()).toMatchObject({ loss: 0, tokens: 16, skipped: false, epsilon: expect.any(Number) });
    const after = await trainer.snapshot(0);
    expect(after).not.toEqual(before);
    // The run may go on for a few steps.
    const idle = await trainer.step();
    expect(idle).toMatchObject({ tokens: 0, skipped: false });
    expect(idle!.epsilon).toBeLessThanOrEqual(5);
    expect(await trainer.snapshot(0)).toEqual(after);
    await trainer.release();
    expect(said).toEqual([
      expect.stringMatching(/ε (4\.9\d|5\.00) at δ 0.00001 after 6 steps; noise multiplier/),
      expect.stringMatching(/will not train on its data/),
    ]);
    expect(readdirSync(stateFolder)).toContain('example-privacy.safetensors');
  });

  it('treats each document as an example', async () => {
    const run = {
      model: { architecture: 'gpt2', width: 8, layers: 1, heads: 2 },
      data: { paths: texts, packing: false },
      context: 16,
      batch: 4,
      stop: { steps: 3 },
    };
    const { trainer, said, job } = await trainerOf('text', run, { epsilon: 5 });
    expect(await trainer.step()).toMatchObject({ loss: 0, tokens: 4 * 16, skipped: false });
    // DP-SGD holds out each document by its own hash, so about a tenth of them, and not exactly six.
    const { validation } = await openJobCorpus(job, [texts], { split: 'independent' });
    const heldOutDocuments = [...validation.documents()].length;
    expect(heldOutDocuments).toBeGreaterThan(0);
    expect(said[0]).toContain(`of the ${60 - heldOutDocuments} examples`);
    await trainer.release();
  });
});
