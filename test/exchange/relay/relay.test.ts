import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, describe, expect, it } from 'vitest';
import { ThrottledLink } from '../../../bench/common/throttle.ts';
import { parseRunFile, resolveJob } from '../../../src/coordinator/config/run-file.ts';
import { decodeAll } from '../../../src/exchange/outer/codecs/codec.ts';
import { codecFor } from '../../../src/exchange/outer/codecs/index.ts';
import { encodeNumbers } from '../../../src/exchange/outer/codecs/numbers.ts';
import { packUpdate } from '../../../src/exchange/outer/encoded-fragment.ts';
import type { OuterSettings } from '../../../src/exchange/outer/settings.ts';
import { decodeFloats, FrameAssembler, type Transfer } from '../../../src/exchange/protocol/frame.ts';
import { helloText, newIdentity, type PortableIdentity } from '../../../src/exchange/protocol/identity.ts';
import { RELAY_IS_BACK } from '../../../src/exchange/protocol/relay.ts';
import { OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../../../src/exchange/protocol/versions.ts';
import { Relay, type RelayOptions } from '../../../src/exchange/relay/relay.ts';
import { ADMIN, FRAGMENT, type Hosted, hosted, Puppet, RUN } from '../../coordinator/hosted.ts';
import { relayOptions } from './relay-options.ts';

/** A real relay between a real coordinator and scripted islands. */

const ends: (() => unknown)[] = [];
afterEach(async () => {
  for (const end of ends.splice(0).reverse()) await end();
});

async function coordinator(islands: number, outer: Partial<OuterSettings> = {}): Promise<Hosted> {
  const run = await hosted({}, { islands, outer: { quorum: 'all', graceS: 30, ...outer }, leaseMs: 60_000 });
  ends.push(() => run.close());
  return run;
}

async function relayTo(port: number, invitation: string, change: Partial<RelayOptions> = {}) {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-relay-'));
  const said: string[] = [];
  const routes = [{ url: `ws://127.0.0.1:${port}/v1/run`, fingerprint: undefined, localAddress: undefined }];
  const relay = await Relay.open(await relayOptions(said, { invitation, run: RUN, routes, folder, ...change }));
  const over = relay.run();
  over.catch(() => {});
  ends.push(async () => {
    await relay.close();
    rmSync(folder, { recursive: true, force: true });
  });
  return { relay, over, said, port: relay.served.listens.port };
}

async function ready(run: Hosted, change: Partial<RelayOptions> = {}) {
  const made = await relayTo(run.server.port, await run.invite(), change);
  await expect.poll(() => made.said).toContain('the coordinator accepted this relay: islands can now join');
  return made;
}

async function transfers({ frames }: Puppet): Promise<readonly Transfer[]> {
  const assembler = new FrameAssembler({ most: 1e6 });
  return Promise.all(frames.flatMap((frame) => assembler.accept(frame) ?? []));
}

/** The parameters that an island received, oldest first. */
async function received(puppet: Puppet): Promise<readonly (readonly number[])[]> {
  return (await transfers(puppet)).flatMap(({ content, payload }) =>
    content.kind === 'merged' || content.kind === 'global' ? [[...decodeFloats(payload)]] : [],
  );
}

const island = (port: number, name: string, identity = newIdentity()): Puppet => {
  const puppet = new Puppet(port, name, identity);
  ends.push(() => puppet.close());
  return puppet;
};

/** A scripted relay. */
async function scripted(
  run: Hosted,
  name: string,
  known?: PortableIdentity,
): Promise<{ readonly puppet: Puppet; readonly token: string }> {
  const identity = known ?? (await newIdentity());
  const puppet = island(run.server.port, name, Promise.resolve(identity));
  puppet.resume = null;
  const { nonce } = await puppet.hears('challenge');
  const own = { protocol: PROTOCOL_VERSION, oldest: OLDEST_PROTOCOL, software: 'x', invitation: await run.invite() };
  const signature = await identity.sign(helloText(nonce, RUN, name));
  puppet.say({ kind: 'relay', ...own, name, key: identity.publicKey, signature });
  return { puppet, token: (await puppet.hears('relaying')).token };
}

describe('a relay', () => {
  it('uploads one average, and all islands get the same model as without a relay', async () => {
    const run = await coordinator(3);
    const { port } = await ready(run);
    expect((await fetch(`http://127.0.0.1:${port}/readyz`)).status).toBe(200);
    const [porto, faro, oslo] = [island(port, 'porto'), island(port, 'faro'), island(run.server.port, 'oslo')];
    const all = [porto, faro, oslo];
    await Promise.all(all.map((each) => each.untilPulled(run.invite())));
    await porto.contribute([1, 0, 0, 0, 0, 6]);
    await faro.contribute([0, 2, 0, 0, 0, 6]);
    await oslo.contribute([0, 0, 3, 0, 0, 6]);
    await Promise.all(all.map((each) => each.hears('receipt')));
    const [first, second, third] = await Promise.all(all.map(async (each) => (await received(each)).at(-1)!));
    expect(first!.map((value) => Number(value.toFixed(5)))).toEqual([0.33333, 0.66667, 1, 0, 0, 6]);
    expect([second, third]).toEqual([first, first]);
    // The ledger has each island with its own work, and the relay is no island.
    const merge = run.records.find((record) => record.kind === 'merge')!;
    expect(merge.contributions.map(({ island, tokens, relay }) => [island, tokens, relay])).toEqual([
      ['faro', 50, 'lisbon'],
      ['oslo', 50, undefined],
      ['porto', 50, 'lisbon'],
    ]);
    const { receipt } = await porto.hears('receipt');
    expect([receipt.island, receipt.share]).toEqual(['porto', 1 / 3]);
  });

  it('reports an island’s slow link, and sums its update in the fallback codec', async () => {
    const elements = 50_000;
    const upCodecs = [
      { codec: 'f32', bytes: [4 * elements] },
      { codec: 'sign', bytes: [elements / 8] },
    ] as const;
    const rest = { upCodecs, evaluation: { everyMerges: 9, parts: 0 } };
    const run = await hosted({}, { elements, islands: 2, outer: { quorum: 'all', graceS: 30 }, leaseMs: 60_000, rest });
    ends.push(() => run.close());
    const { port } = await ready(run);
    const link = await ThrottledLink.open({ bitsPerS: 600e3, roundTripMs: 0, loss: 0 }, { host: '127.0.0.1', port });
    ends.push(() => link.close());
    const both = [island(port, 'porto'), island(link.port, 'faro')] as const;
    const [porto, faro] = both;
    const pulled = async (version: number) => {
      for (const each of both) each.say({ kind: 'due', fragment: 0, version, slackMs: 0 });
      const pulls = () =>
        both.flatMap(({ told }) =>
          told.flatMap((each) => (each.kind === 'pull' && each.version === version ? [each] : [])),
        );
      await expect.poll(pulls).toHaveLength(2);
      return pulls().map(({ thin }) => thin?.codec);
    };
    for (const each of both) {
      await each.hello(run.invite(), { capabilities: ['thin-link', 'receipts'] });
      await each.hears('welcome');
      each.say({ kind: 'ready', restored: null });
    }
    await faro.hears('start');
    const ones = new Array<number>(elements).fill(1);
    expect(await pulled(0)).toEqual([undefined, undefined]);
    await Promise.all(both.map((each) => each.contribute(ones)));
    await faro.hears('receipt');
    expect(await pulled(1)).toEqual([undefined, 'sign']);
    const next = { version: 1, round: 2 };
    await porto.contribute(
      ones.map(() => 2),
      next,
      true,
    );
    await faro.contribute(
      encodeNumbers('sign', new Float32Array(elements).fill(-2)),
      { ...next, form: 'update', codec: 'sign' },
      true,
    );
    await expect.poll(async () => (await received(porto)).map((parameters) => parameters.at(-1))).toEqual([0, 1, 2.5]);
  });

  it('that stops reading is disconnected with a reason, instead of buffering merges forever', async () => {
    const elements = 2 ** 20;
    const rest = { steps: 1_000, evaluation: { everyMerges: 999, parts: 0 }, checkpointEveryMerges: 999 };
    const run = await hosted({}, { elements, leaseMs: 600_000, rest });
    ends.push(() => run.close());
    const identity = await newIdentity();
    (await scripted(run, 'lisbon', identity)).puppet.socket.pause();
    const oslo = island(run.server.port, 'oslo');
    await oslo.untilPulled(run.invite());
    for (let version = 1; version < 32; version++) {
      await oslo.contribute(new Uint8Array(4 * elements), { version: version - 1, round: version }, true);
      await oslo.until(() => oslo.told.some((each) => each.kind === 'place' && each.version === version));
      oslo.say({ kind: 'due', fragment: 0, version, slackMs: 0 });
      await oslo.until(() => oslo.told.some((each) => each.kind === 'pull' && each.version === version));
    }
    const { said } = await relayTo(run.server.port, await run.invite(), { identity });
    await expect.poll(() => said.join()).toContain('Merges arrive faster than the relay lisbon can download');
  });

  it('serves a late joiner the full model, rebuilt from merged fragments', async () => {
    const run = await coordinator(1);
    const { port } = await ready(run);
    const oslo = island(run.server.port, 'oslo');
    await oslo.untilPulled(run.invite());
    await oslo.contribute([1, 2, 3, 4, 5, 6]);
    await oslo.hears('receipt');
    const porto = island(port, 'porto');
    await porto.hello(run.invite());
    await porto.hears('welcome');
    const kinds = async () => (await transfers(porto)).map(({ content }) => content.kind);
    await expect.poll(kinds).toEqual(['preparation', 'global']);
    expect(await received(porto)).toEqual(await received(oslo).then((all) => all.slice(-1)));
  });

  it('that dies before the sum loses no work, because its islands upload directly', async () => {
    const run = await coordinator(2);
    const { relay, port } = await ready(run);
    const key = newIdentity();
    const [porto, oslo] = [island(port, 'porto', key), island(run.server.port, 'oslo')];
    await Promise.all([porto, oslo].map((each) => each.untilPulled(run.invite())));
    await porto.contribute([2, 0, 0, 0, 0, 0]);
    await expect.poll(() => arrived(run)).toBe(1);
    await relay.close();
    await porto.until(() => porto.closed);
    const back = island(run.server.port, 'porto', key);
    await back.hello(null);
    await back.hears('welcome');
    back.say({ kind: 'ready', restored: null });
    await back.hears('pull');
    await back.contribute([2, 0, 0, 0, 0, 0]);
    await oslo.contribute([0, 2, 0, 0, 0, 0]);
    await back.hears('receipt');
    expect((await received(back)).at(-1)).toEqual([1, 1, 0, 0, 0, 0]);
  });

  it('that returns gets its islands back on their first route', async () => {
    const run = await coordinator(1);
    const identity = await newIdentity();
    const first = await ready(run, { identity });
    const key = newIdentity();
    const porto = island(first.port, 'porto', key);
    await porto.hello(run.invite());
    await porto.hears('welcome');
    await first.relay.close();
    const direct = island(run.server.port, 'porto', key);
    const code = new Promise((resolve) => direct.socket.once('close', resolve));
    await direct.hello(null);
    await direct.hears('welcome');
    await ready(run, { identity });
    expect(await code).toBe(RELAY_IS_BACK);
  });

  it('gets back an island that bypassed it, a limited number of times', async () => {
    let lateMs = 0;
    const run = await hosted({ nowMs: () => performance.now() + lateMs }, { leaseMs: 1e9, rest: { gatherMs: 1e9 } });
    ends.push(() => run.close());
    const { port } = await ready(run);
    const key = newIdentity();
    const porto = island(port, 'porto', key);
    await porto.hello(run.invite());
    await porto.hears('welcome');
    porto.close();
    for (let calls = 0; calls < 3; calls++) {
      const direct = island(run.server.port, 'porto', key);
      const code = new Promise((resolve) => direct.socket.once('close', resolve));
      await direct.hello(null);
      expect(await code).toBe(RELAY_IS_BACK);
      lateMs += 1e7;
    }
    const last = island(run.server.port, 'porto', key);
    await last.hello(null);
    await last.hears('welcome');
    await sleep(1_500);
    expect(last.closed).toBe(false);
  });

  it('that is silent gets no islands back until it responds again', async () => {
    let lateMs = 0;
    const run = await hosted({ nowMs: () => performance.now() + lateMs }, { leaseMs: 1e6, rest: { gatherMs: 1e9 } });
    ends.push(() => run.close());
    const { puppet: relay, token } = await scripted(run, 'mute');
    relay.say({ kind: 'ready', restored: null });
    const key = newIdentity();
    const porto = island(run.server.port, 'porto', key);
    await porto.hears('challenge');
    porto.say({ kind: 'through', token });
    await porto.hello(await run.invite());
    await porto.hears('welcome');
    porto.close();
    // Its earlier messages are recorded at the next tick.
    await sleep(600);
    lateMs = 6e5;
    const direct = island(run.server.port, 'porto', key);
    const code = new Promise((resolve) => direct.socket.once('close', resolve));
    await direct.hello(null);
    await direct.hears('welcome');
    await sleep(800);
    expect(direct.closed).toBe(false);
    relay.say({ kind: 'alive' });
    expect(await code).toBe(RELAY_IS_BACK);
  });

  it('is disconnected when the host revokes its invitation and its members', async () => {
    const run = await coordinator(1);
    const { over } = await ready(run);
    const sentAway = expect(over).rejects.toThrow('The host has revoked this invitation.');
    await fetch(`http://127.0.0.1:${run.server.port}/v1/invitations/i/revoke`, {
      method: 'POST',
      headers: { authorization: `Bearer ${ADMIN}`, 'content-type': 'application/json' },
      body: JSON.stringify({ islands: true }),
    });
    await sentAway;
  });

  it('has the same message rate limit as an island', async () => {
    const run = await coordinator(1);
    const { puppet } = await scripted(run, 'busy');
    for (let i = 0; i < 200; i++) puppet.say({ kind: 'alive' });
    await sleep(200);
    expect(puppet.closed).toBe(false);
  });

  it('that sends a false sum or none is excluded with its islands, and the others are merged', async () => {
    const run = await coordinator(2);
    const { puppet: liar, token } = await scripted(run, 'liar');
    const [porto, oslo] = [island(run.server.port, 'porto'), island(run.server.port, 'oslo')];
    await porto.hears('challenge');
    porto.say({ kind: 'through', token });
    await Promise.all([porto, oslo].map((each) => each.untilPulled(run.invite())));
    await porto.handOver([1, 1, 1, 1, 1, 1], Math.sqrt(6));
    await expect.poll(() => arrived(run)).toBe(1);
    await oslo.contribute([1, 1, 1, 1, 1, 1]);
    const { session } = await liar.hears('sum');
    const far = new Uint8Array(new Float32Array(6).fill(-1_000).buffer);
    await liar.transfer({ kind: 'sum', fragment: 0, session, codec: 'f32' }, far);
    await oslo.hears('receipt');
    expect((await received(oslo)).at(-1)).toEqual([1, 1, 1, 1, 1, 1]);
    const merge = run.records.find((record) => record.kind === 'merge')!;
    expect([merge.contributions.map(({ island }) => island), merge.missing]).toEqual([['oslo'], ['porto']]);
  });

  it('averages its training islands within a round, without involving the coordinator', async () => {
    const run = await coordinator(2);
    const { port } = await ready(run, { merges: 3 });
    const both = [island(port, 'porto'), island(port, 'faro')];
    const at = { kind: 'regional', fragment: 0, version: 0, part: 1, codec: 'int8' } as const;
    await Promise.all(
      both.map(async (each) => {
        await each.hello(run.invite(), { capabilities: ['regional'] });
        expect((await each.hears('region')).merges).toBe(3);
        each.say({ kind: 'ready', restored: null });
        await each.answerValidation();
        await each.hears('start');
      }),
    );
    const far = (value: number): Uint8Array<ArrayBuffer> => {
      const codec = codecFor('int8', FRAGMENT);
      const [parameters, none] = [new Float32Array(6).fill(value), new Float32Array(6)];
      const update = { parameters, base: none, residual: none, memory: new Float32Array(codec.memoryElements) };
      return packUpdate(codec, { ...update, sign: 1 }).encoded.payload;
    };
    await both[0]!.transfer({ ...at, tokens: 100 }, far(4));
    await both[1]!.transfer({ ...at, tokens: 300 }, far(8));
    for (const each of both) {
      await each.until(() => each.frames.length === 3);
      const all = await transfers(each);
      const { content, payload } = all.at(-1)!;
      expect(content).toMatchObject({ ...at, tokens: 400 });
      expect(decodeAll(codecFor('int8', FRAGMENT), payload)[0]).toBeCloseTo(7, 1);
    }
    expect(run.server.state.merges).toBe(0);
    // A malformed update closes only its sender's connection.
    await both[0]!.transfer({ ...at, part: 2, tokens: 1 }, new Uint8Array(3));
    await both[0]!.until(() => both[0]!.closed);
    expect(both[1]!.closed).toBe(false);
  });

  it('rejoins a restarted coordinator, even after its invitation has expired', async () => {
    const identity = await newIdentity();
    const first = await coordinator(1);
    await ready(first, { identity });
    const second = await hosted({ state: first.server.state });
    ends.push(() => second.close());
    const over = await first.invite({ expiresAt: 1 });
    const known = await relayTo(second.server.port, over, { identity });
    await expect.poll(() => known.said).toContain('the coordinator accepted this relay: islands can now join');
    const stranger = await relayTo(second.server.port, over, { name: 'porto' });
    await expect(stranger.over).rejects.toThrow(/HELIO-4003/);
  });

  it('is refused with a reason if the run cannot use it', async () => {
    const median = await coordinator(1, { averaging: 'median' });
    const refused = await relayTo(median.server.port, await median.invite());
    await expect(refused.over).rejects.toThrow(/rule median, which needs each island's update.*outer.averaging/s);
    const delayed = 'data: a\nouter: { strategy: dilocox }\nislands: 1\nstop: { steps: 100 }';
    const late = await hosted({ job: resolveJob(parseRunFile(delayed, 'late.yaml'), 'late') });
    ends.push(() => late.close());
    const often = await relayTo(late.server.port, await late.invite(), { merges: 4 });
    await expect(often.over).rejects.toThrow(/--merges 4 is incompatible with this run's outer.oneStepDelay/);
    const run = await coordinator(1);
    const { port } = await ready(run);
    const second = await relayTo(run.server.port, await run.invite());
    await expect(second.over).rejects.toThrow(/name lisbon belongs to another member.*--name.*--state folder/s);
    const behind = await relayTo(port, await run.invite(), { name: 'porto' });
    await expect(behind.over).rejects.toThrow(/is a relay. Relays cannot be chained/);
  });
});

function arrived({ server }: Hosted): number {
  const { stage } = server.state.fragments[0]!;
  return stage.kind === 'pulling' ? stage.arrived.size : 0;
}
