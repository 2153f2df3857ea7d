import { describe, expect, it, onTestFinished } from 'vitest';
import type { BaseOffer } from '../../../src/exchange/protocol/base-offer.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { CAPABILITIES } from '../../../src/exchange/protocol/versions.ts';
import { helloOf } from '../../../src/island/core/handshake.ts';
import type { IslandPlatform } from '../../../src/island/core/platform.ts';
import { openWebSocket } from '../../../src/island/node/transport/web-socket-wire.ts';
import { IslandSession } from '../../../src/island/runtime.ts';
import { ReconnectingConnection } from '../../../src/island/transport/reconnecting-connection.ts';
import { HelioError } from '../../../src/util/errors.ts';
import { largeJob } from '../../island/large-job.ts';
import { hosted, Puppet, RUN } from '../hosted.ts';

const OLDER = ['receipts', 'fetch', 'tables', 'text', 'stream', 'rl'];
const PLATFORM: IslandPlatform = {
  name: 'attic',
  identity: await newIdentity(),
  invitation: null,
  software: 'test',
  threads: 1,
  engine: { device: 'cpu', onProcessor: [] },
  kind: 'process',
  data: { kind: 'delivered' },
  evaluates: true,
  stateFolder: () => '',
  keepReceipt() {},
  nowMs: () => performance.now(),
  cpuS: () => 0,
  peakMemoryBytes: () => 0,
  trace() {},
  say() {},
};

async function host(change: Parameters<typeof hosted>[0]) {
  const run = await hosted(change);
  onTestFinished(() => run.close());
  async function answer(name: string, hello: Record<string, unknown>) {
    const island = new Puppet(run.server.port, name);
    await island.hello(run.invite(), hello);
    await island.until(() => island.told.length > 1);
    island.close();
    return island.told[1];
  }
  return { ...run, answer };
}

const refusal = (text: string) => ({ kind: 'refused', code: 'HELIO-4006', what: expect.stringContaining(text) });

it('an island waits for the hash of the base, is told why, and gets it in the preview', async () => {
  const hashing = Promise.withResolvers<BaseOffer>();
  const run = await host({ job: largeJob(), base: new Uint8Array(8), baseOffer: hashing.promise });
  const island = new Puppet(run.server.port, 'attic');
  onTestFinished(() => island.close());
  await island.hello(run.invite(), { capabilities: CAPABILITIES });
  await island.until(() => island.told.length > 1);
  expect(island.told[1]).toMatchObject({ kind: 'standing', reason: 'host-hashes-base' });
  const base = { hash: 'a'.repeat(64), bytes: 8 };
  hashing.resolve(base);
  await island.until(() => island.told.length > 2);
  expect(island.told[2]).toMatchObject({ kind: 'admitted', preview: { base } });
});

it.each([
  ['transformers', largeJob({ tensors: {} }), false],
  ['nf4', largeJob({ quantization: 'nf4' }), false],
  ['DPO', largeJob({}, { dpo: { beta: 0.1 } }), false],
  ['attn_factor', largeJob({ config: { rope_scaling: { attn_factor: 0.88 } } }), true],
  ['modulesToSave', largeJob({ lora: { rank: 2, alpha: 2, modulesToSave: ['lm_head'] } }), true],
])('a run with %s admits only islands that support it', async (feature, job, admitsTabs) => {
  const { answer } = await host({ job });
  expect(await answer('old', { capabilities: OLDER })).toMatchObject(refusal(feature));
  expect(await answer('new', { capabilities: CAPABILITIES })).toMatchObject({ preview: { job: { model: job.model } } });
  const { capabilities } = await helloOf({ ...PLATFORM, kind: 'tab' }, 'nonce', RUN);
  expect(await answer('tab', { capabilities, host: 'tab' })).toMatchObject(
    admitsTabs ? { kind: 'admitted' } : refusal('browser tab'),
  );
});

it.each([
  ['heliotrope 0.1.0', refusal('before 0.7.0')],
  ['heliotrope 0.6.0', refusal('before 0.7.0')],
  ['heliotrope-python 0.6.0', refusal('before 0.7.0')],
  ['heliotrope 0.7.0', { kind: 'admitted' }],
  ['heliotrope-python 0.7.0', { kind: 'admitted' }],
  ['heliotrope 0.10.0', { kind: 'admitted' }],
])('answers an island with %s', async (software, expected) => {
  const { answer } = await host({});
  expect(await answer('attic', { software })).toMatchObject(expected);
});

it('refuses an island that would read the files with another split rule', async () => {
  const { answer } = await host({ preparation: JSON.stringify({ kind: 'table', split: 'by-input' }) });
  const capabilities = CAPABILITIES.filter((name) => name !== 'input-split');
  expect(await answer('old', { capabilities })).toMatchObject(refusal('copies of rows'));
  expect(await answer('new', { capabilities: CAPABILITIES })).toMatchObject({ kind: 'admitted' });
});

describe('before the download', () => {
  async function join(platform: Partial<IslandPlatform>) {
    const run = await host({ job: largeJob(), base: new Uint8Array(1_000) });
    const routes = [
      { url: `ws://127.0.0.1:${run.server.port}/v1/run`, fingerprint: undefined, localAddress: undefined },
    ];
    const wires: ReturnType<typeof openWebSocket>[] = [];
    const connection = new ReconnectingConnection({
      openWire(route, handlers) {
        wires.push(openWebSocket(route, handlers));
        return wires.at(-1)!;
      },
      routes,
      patienceS: 60,
      log() {},
    });
    onTestFinished(() => connection.close());
    const sent: string[] = [];
    const send = connection.send.bind(connection);
    connection.send = (message) => {
      sent.push(message.kind);
      send(message);
    };
    const trainer = { prepare: () => Promise.reject(new Error('The model has arrived.')) };
    const island = { ...PLATFORM, invitation: await run.invite(), ...platform };
    return { sent, wires, ended: new IslandSession(island, connection, trainer as never, {} as never).run() };
  }
  const refuse = (): never => {
    throw new HelioError('HELIO-2003', 'It does not fit.', 'Use another machine.');
  };

  it.each([{ review: async () => refuse() }, { requireMemory: refuse }])('an island can decline', async (platform) => {
    const { ended, sent } = await join(platform);
    await expect(ended).rejects.toThrow('It does not fit');
    expect(sent).toEqual(['hello']);
  });

  it('an install may outlast the connection', async () => {
    const installed = Promise.withResolvers<void>();
    let reviews = 0;
    const { ended, sent, wires } = await join({
      review() {
        reviews++;
        return installed.promise;
      },
    });
    await expect.poll(() => reviews).toBe(1);
    wires[0]!.terminate();
    await expect.poll(() => sent).toEqual(['hello', 'hello']);
    installed.resolve();
    await expect(ended).rejects.toThrow('The model has arrived');
    expect([reviews, sent]).toEqual([1, ['hello', 'hello', 'resume']]);
  });
});
