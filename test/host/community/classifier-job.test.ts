/** A tenant's pretrained classifier, from its upload to its download. The provider's island and the checks are real. */
import { cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { extractSync } from 'tar';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import type { TenantAccount } from '../../../src/api/schemas/community.ts';
import type { Prediction, TablePrediction } from '../../../src/api/schemas/inference.ts';
import { storedJobOf } from '../../../src/coordinator/config/run-file.ts';
import { findingsIn } from '../../../src/coordinator/run/verification/findings-file.ts';
import { purposeOf } from '../../../src/energy/provider/run-state/run-history.ts';
import { forTenant } from '../../../src/host/community/tenant-errors.ts';
import { planJob } from '../../../src/host/new-run/job-plan.ts';
import type { DataList, Draft, Preview } from '../../../src/host/new-run/schema.ts';
import { connect } from '../../../src/index.ts';
import { capabilityAttributes } from '../../../src/market/core/model/terms.ts';
import { scratch } from '../../e2e/command.ts';
import { classifierFixture, pipelineScores } from '../../pytorch/classifier-fixtures.ts';
import { forkedPython, PYTHON } from '../../pytorch/python.ts';
import { provideInProcess } from './in-process-provider.ts';
import { type Caller, type CommunityServer, startCommunity } from './server.ts';

describe.skipIf(PYTHON === undefined)('a classifier on a community server', () => {
  const shared = scratch();
  let server: CommunityServer;
  let alice: Caller;

  beforeAll(async () => {
    vi.stubEnv('HF_HUB_OFFLINE', '1');
    vi.stubEnv('HELIOTROPE_PYTHON', forkedPython());
    vi.stubEnv('HELIOTROPE_HOME', scratch());
    for (const name of ['bert', 'resnet', 'reviews.csv', 'photos'] as const)
      cpSync(classifierFixture(name), path.join(shared, name), { recursive: true });
    server = await startCommunity({}, { dataRoots: [shared], rentsIslands: true, briefGatherS: 1 });
    alice = await server.invite('alice', { credits: '100' });
  });
  afterAll(async () => {
    await server.close();
    vi.unstubAllEnvs();
  });

  async function previewOf(file: string, from?: string): Promise<Preview> {
    const preview = await alice.ask<Preview | { pending: string }>('POST', '/v1/previews', { name: 'a', file, from });
    return 'pending' in preview ? previewOf(file, from) : preview;
  }
  /** The page sends a base for each kind of data. */
  const draftOf = (name: string, images?: string): Promise<Draft> =>
    alice.ask('POST', '/v1/drafts', {
      ...{ name: 'a', data: { folder: shared, name }, base: 'HuggingFaceTB/SmolLM2-135M' },
      classifier: { text: path.join(shared, 'bert'), images: images && path.join(shared, images) },
    });

  it('drafts and previews labelled texts and class folders', async () => {
    const { entries } = await alice.ask<DataList>('GET', '/v1/files');
    expect(entries.filter(({ kind }) => kind === 'model').map(({ name }) => name)).toEqual(['bert', 'resnet']);
    const texts = await draftOf('reviews.csv');
    expect(texts).toMatchObject({ kind: 'table', classifier: 'text' });
    expect(await previewOf(texts.file, texts.from)).toMatchObject({
      sample: {
        columns: [
          { name: 'text', role: 'feature' },
          { name: 'label', role: 'target', description: '3 labels', examples: ['bad', 'good', 'mixed'] },
        ],
      },
      order: { attributes: capabilityAttributes(['classifiers']) },
      whyUnverified: null,
    });

    expect((await draftOf('photos')).file).toContain('architecture: cnn');
    const photos = await draftOf('photos', 'resnet');
    const { sample } = await previewOf(photos.file, photos.from);
    const classes = sample.kind === 'images' ? sample.classes : [];
    const strongest = classes.map(({ name, count, images }) => {
      const pixel = [...Buffer.from(images[0]!.rgba, 'base64').subarray(0, 3)];
      return [name, count, ['red', 'green', 'blue'][pixel.indexOf(Math.max(...pixel))]];
    });
    expect(strongest).toEqual(['blue', 'green', 'red'].map((name) => [name, 24, name]));
  });

  it('does not open the images that a table names', async () => {
    const rows = ['red', 'blue'].map((name) => `${classifierFixture('photos')}/${name}/0.png,${name}`);
    await alice.upload('paths.csv', ['file,label', ...rows].join('\n'));
    for (const data of ['paths.csv', '{ table: paths.csv, target: label, image: file }'])
      await expect(previewOf(`model: resnet\ndata: ${data}`)).rejects.toThrow(/^4.*open the paths in a table/);
  });

  it('tells a tenant that the server lacks PyTorch', async () => {
    const { HELIOTROPE_HOME } = process.env;
    onTestFinished(
      () => void vi.stubEnv('HELIOTROPE_PYTHON', forkedPython()).stubEnv('HELIOTROPE_HOME', HELIOTROPE_HOME),
    );
    vi.stubEnv('HELIOTROPE_PYTHON', path.join(shared, 'no-python')).stubEnv('HELIOTROPE_HOME', scratch());
    const error = await planJob({ name: 'a', file: 'model: bert\ndata: reviews.csv' }, [shared]).catch((each) => each);
    expect(forTenant(error)).toEqual({
      what: expect.stringContaining('needs PyTorch on the server'),
      remedy: "Ask the server's operator to install it.",
    });
  });

  it('trains a paid job with step checks, and serves the model that transformers loads', async () => {
    const offer = { attributes: capabilityAttributes(['classifiers']) };
    onTestFinished(await provideInProcess(server.url, scratch(), offer, 'pytorch'));
    const client = await connect({ url: server.url, token: alice.token });
    const run = { model: classifierFixture('bert'), data: classifierFixture('reviews.csv') };
    const settings = { inner: { learningRate: 0.01 }, stop: { steps: 60 } };
    const { id } = await client.submit({ ...run, ...settings }, { budget: '50' });
    const job = await alice.until(id);
    expect(job, JSON.stringify(await alice.ask('GET', `/v1/jobs/${id}/events`))).toMatchObject({
      state: 'succeeded',
      step: 60,
    });
    const folder = path.join(server.runs, id);
    const [finding] = Object.values(findingsIn(folder).islands);
    expect(finding).toMatchObject({ method: 'steps', refuted: null, payableTokens: job.tokens, forfeitedTokens: 0 });
    expect(Math.min(finding!.account!.passed, job.spentMicro)).toBeGreaterThan(0);
    await expect
      .poll(
        async () =>
          (await alice.ask<TenantAccount>('GET', '/v1/tenant')).availableMicro! + (await alice.job(id)).spentMicro,
      )
      .toBe(100e6);
    expect(purposeOf(storedJobOf(folder))).toMatch(/^Fine-tuning bert-\w+ on labelled texts$/);

    const at = `/v1/runs/${id}`;
    expect(await alice.ask('GET', `${at}/inference`)).toMatchObject({
      input: { kind: 'table', columns: [{ name: 'text', kind: 'text' }] },
      formats: ['hf'],
    });
    const text = 'the film, "the book"\nwas great';
    const { probabilities } = await alice.ask<Prediction>('POST', `${at}/predict`, { row: { text } });
    const table = await alice.ask<TablePrediction>('POST', `${at}/predict-table?name=a.csv`, 'text\nthe book is awful');
    expect([probabilities[0]!.class, table.preview.rows[0]![0]]).toEqual(['good', 'bad']);

    const out = scratch();
    const archive = await alice.fetch('GET', `${at}/checkpoints/final/hf`);
    writeFileSync(path.join(out, 'model.tar'), Buffer.from(await archive.arrayBuffer()));
    mkdirSync(path.join(out, 'model'));
    extractSync({ file: path.join(out, 'model.tar'), cwd: path.join(out, 'model'), strip: 1 });
    const [scores] = pipelineScores('text', path.join(out, 'model'), [text]);
    for (const each of probabilities) expect(each.probability).toBeCloseTo(scores![each.class]!, 4);
    expect(readFileSync(path.join(out, 'model/README.md'), 'utf8')).not.toContain('text-generation');
    expect(server.faults).toEqual([]);
  });

  it('trains a paid job on class folders, and predicts the image that the Try-it page sends', async () => {
    const offer = { attributes: capabilityAttributes(['classifiers']) };
    onTestFinished(await provideInProcess(server.url, scratch(), offer, 'pytorch'));
    const client = await connect({ url: server.url, token: alice.token });
    const run = { model: classifierFixture('resnet'), data: { images: classifierFixture('photos') } };
    const settings = { inner: { learningRate: 0.01 }, stop: { steps: 30 } };
    const { id } = await client.submit({ ...run, ...settings }, { budget: '40' });
    const job = await alice.until(id);
    expect(job.state, JSON.stringify(await alice.ask('GET', `/v1/jobs/${id}/events`))).toBe('succeeded');
    const folder = path.join(server.runs, id);
    const [finding] = Object.values(findingsIn(folder).islands);
    expect(finding).toMatchObject({ method: 'steps', refuted: null, payableTokens: job.tokens, forfeitedTokens: 0 });

    expect(await alice.ask('GET', `/v1/runs/${id}/inference`)).toMatchObject({ input: { kind: 'images' } });
    const photo = path.join(classifierFixture('photos'), 'green/3.png');
    const image = readFileSync(photo, 'base64');
    const { probabilities } = await alice.ask<Prediction>('POST', `/v1/runs/${id}/predict`, { image });
    const [scores] = pipelineScores('image', folder, [photo]);
    expect(probabilities[0]).toEqual({ class: 'green', probability: expect.closeTo(scores!.green!, 2) });
    expect(server.faults).toEqual([]);
  });
});
