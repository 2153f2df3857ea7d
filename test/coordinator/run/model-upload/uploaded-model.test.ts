import { createHash } from 'node:crypto';
import { existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { request } from 'node:http';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { newIdentity } from '../../../../src/exchange/protocol/identity.ts';
import { readLink } from '../../../../src/exchange/protocol/invitation.ts';
import { islandPath } from '../../../../src/exchange/protocol/messages.ts';
import { Relay } from '../../../../src/exchange/relay/relay.ts';
import { RunHost } from '../../../../src/host/host.ts';
import { runIsland } from '../../../../src/island/node/run-island.ts';
import { openSafetensors } from '../../../../src/ml/tensor/safetensors-file.ts';
import { inMemory, type TensorSource } from '../../../../src/ml/tensor/tensor-source.ts';
import { relayOptions } from '../../../exchange/relay/relay-options.ts';
import { hostOptions } from '../../../host/host-options.ts';
import { describedModel } from '../../../shared/synthetic-island.ts';
import { takePart } from './scripted-island.ts';

/** A run file without weights, so the first island uploads the model. */
const RUN = `
model: { architecture: external }
outer: { strategy: fedavg, innerSteps: 5, fragments: 2 }
stop: { steps: 20 }
checkpoints: { everyMerges: 1 }
islands: 1`;

function fileOf(tensors: Record<string, TensorSource>): Uint8Array {
  const file = describedModel(new Map(Object.entries(tensors)));
  return file.subarray(0, file.length);
}
const MODEL = fileOf({
  'embed.weight': inMemory([4, 2], new Float32Array(8)),
  'encoder.0.weight': inMemory([2, 3], Float32Array.of(1, 2, 3, 4, 5, 6)),
  scale: inMemory([], Float32Array.of(7)),
});
const TAKEN = { status: 200, body: '{"state":"taken"}' };

let folder = '';
let host: RunHost;
const open = (): Promise<RunHost> => RunHost.open(hostOptions(path.join(folder, 'runs')));
beforeEach(async () => {
  folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-given-'));
  host = await open();
});
afterEach(async () => {
  await host.close();
  rmSync(folder, { recursive: true, force: true });
});

interface Gift {
  readonly bytes?: Uint8Array;
  readonly headers?: Readonly<Record<string, string | number>>;
  readonly run?: string;
  /** Ends the connection after so many bytes. */
  readonly cutAt?: number;
  /** Delays the rest of the body until this settles. */
  readonly until?: Promise<unknown>;
}

interface Answer {
  readonly status: number;
  readonly body: string;
  readonly retryAfter: string | undefined;
}

/** Uploads a model as an island does. */
function give(link: string, { bytes = MODEL, headers = {}, run, cutAt, until }: Gift = {}): Promise<Answer> {
  const { addresses, run: place, invitation } = readLink(link);
  const digest = createHash('sha256').update(bytes).digest('base64');
  return new Promise((resolve, reject) => {
    const put = request(`http://${addresses[0]}/v1/runs/${run ?? place}/model`, {
      method: 'POST',
      // A connection with an incomplete body cannot be reused.
      agent: false,
      headers: {
        authorization: `Bearer ${invitation}`,
        'content-length': bytes.length,
        'repr-digest': `sha-256=:${digest}:`,
        ...headers,
      },
    });
    put.on('error', reject);
    put.on('response', (response) => {
      let body = '';
      response.setEncoding('utf8').on('data', (part: string) => {
        body += part;
      });
      response.on('end', () =>
        resolve({ status: response.statusCode!, body, retryAfter: response.headers['retry-after'] }),
      );
    });
    if (cutAt !== undefined) put.write(bytes.subarray(0, cutAt), () => put.destroy());
    else if (until === undefined) put.end(bytes);
    else {
      put.write(bytes.subarray(0, 8));
      void until.then(() => put.end(bytes.subarray(8)));
    }
  });
}

const submit = async (): Promise<string> => (await host.submit({ file: RUN, name: 'given' })).invitation;
const state = async () => (await host.find('given'))!.now();

describe('a run whose first island uploads the model', () => {
  it('waits, accepts the upload, starts automatically and saves the result under the uploaded names', async () => {
    const link = await submit();
    expect(await state()).toMatchObject({ state: 'preparing', standing: { reason: 'awaits-model' }, invitation: link });
    expect((await takePart(link)).end).toMatchObject({ kind: 'refused', code: 'HELIO-4010', retryAfterS: 3 });

    expect(await give(link)).toMatchObject(TAKEN);
    await expect.poll(async () => (await state()).state).toBe('gathering');
    expect(await give(link)).toMatchObject({ status: 200, body: '{"state":"settled"}' });

    const { end, welcome, preparation, heard } = await takePart(link);
    expect([end, preparation]).toEqual(['finished', { kind: 'external', fingerprint: '{}' }]);
    expect(welcome).toMatchObject({ data: { kind: 'private' }, job: { model: { architecture: 'external' } } });
    expect(welcome!.manifest.tensors.map(({ name, shape, role }) => [name, shape, role])).toEqual([
      ['embed.weight', [4, 2], 'embedding'],
      ['encoder.0.weight', [2, 3], 'other'],
      ['scale', [], 'other'],
    ]);
    expect(heard).not.toContain('evaluate');
    await host.hosted('given')!.concluded;
    const trained = openSafetensors(path.join(folder, 'runs/given/model.safetensors'));
    // Four rounds, each of which adds one to every number.
    expect([...trained.read('encoder.0.weight')]).toEqual([5, 6, 7, 8, 9, 10]);
    expect([trained.shapes.get('scale'), [...trained.read('scale')]]).toEqual([[], [11]]);
    trained.close();
    expect(await state()).toMatchObject({ validationLoss: null, trainingLoss: 2.5 });
  });

  it.each<[string, Gift, number, RegExp]>([
    ['without an invitation', { headers: { authorization: 'Bearer none' } }, 401, /invitation is incomplete/],
    ['without its hash', { headers: { 'repr-digest': 'md5=:AA==:' } }, 400, /Repr-Digest/],
    ['with a wrong hash', { headers: { 'repr-digest': `sha-256=:${'A'.repeat(43)}=:` } }, 400, /damaged/],
    [
      'that is not a safetensors file',
      { bytes: Buffer.from('PK\u0003\u0004 a pickle') },
      422,
      /not a valid safetensors/,
    ],
    ['larger than the disk', { headers: { 'content-length': 2 ** 45 } }, 413, /accepts at most/],
    ['for an unknown run', { run: 'other' }, 404, /no run other/],
  ])('rejects a model %s and keeps waiting', async (_, gift, status, why) => {
    const link = await submit();
    const answer = await give(link, gift);
    expect([answer.status, answer.body]).toEqual([status, expect.stringMatching(why)]);
    expect(answer.body).not.toContain(folder);
    expect(readdirSync(path.join(folder, 'runs/given')).filter((file) => file.startsWith('initial'))).toEqual([]);
    expect(await give(link)).toMatchObject(TAKEN);
  });

  it('rejects a model with fewer tensors than fragments', async () => {
    const link = await submit();
    const bytes = fileOf({ one: inMemory([2], new Float32Array(2)) });
    expect(await give(link, { bytes })).toMatchObject({ status: 422, body: expect.stringContaining('fragments 2') });
    expect((await state()).standing.reason).toBe('awaits-model');
  });

  it('lets a relay wait for the upload', async () => {
    const link = await submit();
    const { addresses, run, invitation } = readLink(link);
    const said: string[] = [];
    const routes = [{ url: `ws://${addresses[0]}${islandPath(run)}`, fingerprint: undefined, localAddress: undefined }];
    const place = { invitation: invitation!, run: run!, routes, folder: path.join(folder, 'relay') };
    const relay = await Relay.open(await relayOptions(said, { ...place, patienceS: 20 }));
    const over = relay.run();
    await expect
      .poll(() => said)
      .toContainEqual(expect.stringContaining('is waiting for its first island to upload the model'));
    expect(await give(link)).toMatchObject(TAKEN);
    await expect.poll(() => said).toContainEqual(expect.stringContaining('islands can now join'));
    await relay.close();
    await over;
  });

  it('accepts one upload at a time, and another after an aborted one', async () => {
    const link = await submit();
    const { promise, resolve } = Promise.withResolvers<void>();
    const first = give(link, { until: promise });
    const part = path.join(folder, 'runs/given/initial.part.safetensors');
    await expect.poll(() => existsSync(part)).toBe(true);
    expect(await give(link)).toMatchObject({ status: 409, retryAfter: '10' });
    resolve();
    expect(await first).toMatchObject(TAKEN);

    const { invitation } = await host.submit({ file: RUN, name: 'cut' });
    await expect(give(invitation, { cutAt: 40 })).rejects.toThrow();
    // Retry until the host has noticed the aborted upload.
    await expect.poll(async () => (await give(invitation)).status).toBe(200);
  });

  const beginAnew = async (): Promise<void> => {
    await host.close();
    host = await open();
    await host.resumeAll();
  };

  it('keeps waiting after a host restart, discards a partial upload, and can be removed', async () => {
    await submit();
    const part = path.join(folder, 'runs/given/initial.part.safetensors');
    writeFileSync(part, MODEL.subarray(0, 40));
    await beginAnew();
    const { standing, invitation } = await state();
    expect([standing.reason, invitation]).toEqual(['awaits-model', expect.stringContaining('/join/given#')]);
    expect(existsSync(part)).toBe(false);
    await (await host.find('given'))!.act({ kind: 'remove' });
    expect(existsSync(path.join(folder, 'runs/given'))).toBe(false);
  });

  it('starts with a model that was uploaded before the host was killed', async () => {
    await submit();
    writeFileSync(path.join(folder, 'runs/given/initial.safetensors'), MODEL);
    await beginAnew();
    expect((await state()).state).toBe('gathering');
  });

  it("shows an island's own validation loss, and exports checkpoints", async () => {
    const link = await submit();
    await give(link);
    await expect.poll(async () => (await state()).state).toBe('gathering');
    const { heard } = await takePart(link, { evaluates: true, leavesAfter: 5 });
    expect(heard).toContain('evaluate');
    expect(await state()).toMatchObject({ validationLoss: 3, trainingLoss: 2.5 });
    const source = (await host.find('given'))!;
    await expect.poll(async () => (await source.checkpoints()).length).toBeGreaterThan(0);
    const [newest] = await source.checkpoints();
    expect(newest).toMatchObject({ formats: ['hf'], sample: null });
    const { folder: place, release } = await source.model(newest!.id);
    const saved = openSafetensors(path.join(place, 'model.safetensors'));
    expect([...saved.shapes.keys()]).toEqual(['embed.weight', 'encoder.0.weight', 'scale']);
    saved.close();
    release();
  });

  it('tells a built-in island to use PyTorch, before and after the upload', async () => {
    const link = await submit();
    const { addresses, run, invitation } = readLink(link);
    const join = async () =>
      runIsland({
        routes: [{ url: `ws://${addresses[0]}${islandPath(run)}`, fingerprint: undefined, localAddress: undefined }],
        name: 'attic',
        identity: await newIdentity(),
        invitation,
        software: 'heliotrope 0.0.0',
        threads: 1,
        device: 'cpu',
        stateFolder: () => path.join(folder, 'island'),
        data: { kind: 'delivered' },
        cacheBytes: 2 ** 20,
        patienceS: 10,
        evaluates: true,
        log: () => {},
        traceFile: undefined,
        signal: new AbortController().signal,
      });
    const told = { code: 'HELIO-4006', remedy: expect.stringContaining('how to install the Python package') };
    await expect(join()).rejects.toMatchObject(told);
    await give(link);
    await expect.poll(async () => (await state()).state).toBe('gathering');
    await expect(join()).rejects.toMatchObject(told);
    expect((await state()).islands).toEqual({ training: 0, away: 0, joining: 0, gone: 0 });
  });
});
