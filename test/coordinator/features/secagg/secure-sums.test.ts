import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, describe, expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../../../src/coordinator/config/run-file.ts';
import { islandOf } from '../../../../src/coordinator/core/membership/roster.ts';
import type { RunSettings } from '../../../../src/coordinator/core/state.ts';
import { contextOf } from '../../../../src/exchange/privacy/secure-sum/committee.ts';
import { packMasked } from '../../../../src/exchange/privacy/secure-sum/masked.ts';
import { contentHash } from '../../../../src/exchange/protocol/hash.ts';
import { newIdentity } from '../../../../src/exchange/protocol/identity.ts';
import type { CoordinatorMessage } from '../../../../src/exchange/protocol/messages.ts';
import { maskContext, SecAggClient } from '../../../../src/island/features/secagg/client.ts';
import { openWebSocket } from '../../../../src/island/node/transport/web-socket-wire.ts';
import { IslandSession } from '../../../../src/island/runtime.ts';
import { ReconnectingConnection } from '../../../../src/island/transport/reconnecting-connection.ts';
import { fakeHost, fakeTrainer, realExchange } from '../../../island/fakes.ts';
import { type Hosted, hosted, Puppet, RUN } from '../../hosted.ts';

/** A real coordinator, and islands that upload masked updates over real sockets. Some drop out or are malicious. */

const SECURE = { secureAggregation: { minSites: 3, range: 8 }, graceS: 0.1, innerSteps: 5 };
const NAMES = ['north', 'east', 'south', 'west'];

let run: Hosted | undefined;
let wards: readonly Ward[] = [];
afterEach(async () => {
  for (const ward of wards) ward.close();
  await run?.close();
});

interface Lie {
  readonly commitments?: (bytes: string) => string;
  readonly shares?: (bytes: string) => string;
}

class Ward extends Puppet {
  #site: SecAggClient | undefined;
  hostKey = '';
  lie: Lie = {};

  async joins(invitation: Promise<string>, change: object = {}): Promise<void> {
    this.#site = new SecAggClient(this.name, await this.identity);
    const masking = await this.#site.maskingKey(RUN);
    await this.hello(invitation, { masking, ...change });
    this.hostKey = (await this.hears('welcome')).hostKey;
    this.say({ kind: 'ready', restored: null });
  }

  async trains(): Promise<CoordinatorMessage & { kind: 'pull' }> {
    await Promise.race([this.hears('evaluate'), this.hears('start')]);
    for (const message of this.told)
      if (message.kind === 'evaluate')
        for (const part of message.parts)
          this.say({ kind: 'evaluated', evaluation: message.evaluation, part, lossSum: 3, tokens: 1 });
    await this.hears('start');
    this.say({ kind: 'due', fragment: 0, version: 0, slackMs: 0 });
    return this.hears('pull');
  }

  /** @param value the change in every parameter */
  async handsIn(value: number): Promise<void> {
    const { version, sum } = await this.hears('pull');
    const outer = run!.server.settings.outer;
    const work = { fragment: 0, round: 1, steps: 5, tokens: 50, model: await this.#model() };
    const { hiding, shares } = await this.#site!.mask(RUN, outer, version, sum!, work);
    const { payload } = packMasked(new Float32Array(6).fill(value), hiding).encoded;
    const { commitments = (same) => same } = this.lie;
    await this.contributeMasked(payload, { ...shares, commitments: commitments(shares.commitments) });
  }

  /** The mask context as a real island computes it, for an all-zero model without frozen weights. */
  async #model(): Promise<string> {
    const { job } = await this.hears('welcome');
    const preparation = await contentHash(new TextEncoder().encode('{}'));
    return maskContext({ job: JSON.stringify(job), runStep: 0, preparation, base: '', fragment: new Uint8Array(24) });
  }

  get #joined() {
    return { run: RUN, hostKey: this.hostKey, outer: run!.server.settings.outer };
  }

  async isWitness(): Promise<void> {
    this.say((await this.#site!.witness(this.#joined, await this.hears('witness')))!);
  }

  async helpsToOpen(): Promise<void> {
    const asked = await this.hears('unmask');
    const { shares = (same) => same } = this.lie;
    for (const answer of await this.#site!.unmask(this.#joined, asked))
      this.say(answer.kind === 'unmasked' ? { ...answer, shares: shares(answer.shares) } : answer);
  }
}

const another = (base64: string): string => (base64.startsWith('A') ? 'B' : 'A') + base64.slice(1);

/** Joins all islands, and waits until they are pulled. */
async function pulled(
  leaseMs = 5_000,
  names = NAMES,
  outer = {},
  rest: Partial<RunSettings> = {},
): Promise<readonly Ward[]> {
  run = await hosted({}, { islands: names.length, outer: { ...SECURE, ...outer }, leaseMs, rest });
  wards = names.map((name) => new Ward(run!.server.port, name));
  const invitation = run.invite({ uses: names.length });
  await Promise.all(wards.map((ward) => ward.joins(invitation)));
  await Promise.all(wards.map((ward) => ward.trains()));
  return wards;
}

const merged = async (ward: Puppet): Promise<number> => {
  await ward.until(() => run!.server.state.merges > 0 && ward.frames.length > 2);
  // The model starts at zero, and its step is the full mean.
  const frame = ward.frames.at(-1)!;
  return frame.readFloatLE(frame.length - 4);
};

describe('a secure sum over real connections', () => {
  it('is unmasked although one of four islands drops out after uploading', async () => {
    const [north, east, south, west] = await pulled();
    await Promise.all([north!.handsIn(1), east!.handsIn(2), south!.handsIn(3), west!.handsIn(6)]);
    await north!.hears('unmask');
    west!.close();
    await Promise.all([north, east, south].map((ward) => ward!.helpsToOpen()));
    expect(await merged(north!)).toBeCloseTo(-3, 6);
  });

  it('is followed by the scheduled validation and checkpoint', async () => {
    const wards = await pulled(
      5_000,
      NAMES,
      {},
      { evaluation: { everyMerges: 1, parts: 1 }, checkpointEveryMerges: 1 },
    );
    const measured = wards.flatMap(({ told }) => told).filter(({ kind }) => kind === 'evaluate').length;
    await Promise.all(wards.map((ward) => ward.handsIn(1)));
    await Promise.all(wards.map((ward) => ward.helpsToOpen()));
    await Promise.all(wards.map((ward) => ward.hears('checkpoint')));
    expect(wards.flatMap(({ told }) => told).filter(({ kind }) => kind === 'evaluate').length).toBeGreaterThan(
      measured,
    );
  });

  it('excludes an island that drops out before uploading, and removes its pairwise masks', async () => {
    const [north, east, south, west] = await pulled();
    await Promise.all([north!.handsIn(1), east!.handsIn(2), south!.handsIn(3)]);
    west!.close();
    await Promise.all([north, east, south].map((ward) => ward!.helpsToOpen()));
    expect(await merged(north!)).toBeCloseTo(-2, 6);
  });

  it('is unmasked by a committee of ten once most sites have signed the contributor list', async () => {
    const names = Array.from({ length: 11 }, (_, i) => `ward-${i}`);
    const all = await pulled(10_000, names);
    await Promise.all(all.map((ward, i) => ward.handsIn(i / 2)));
    // Three committee members, and four sites in all, may be silent.
    await all[0]!.hears('witness');
    all[10]!.close();
    await Promise.all(all.slice(0, 10).map((ward) => ward.isWitness()));
    const { sum } = await all[0]!.hears('pull');
    const { committee } = contextOf(RUN, 0, 0, sum!);
    const members = committee.map((site) => all.find(({ name }) => name === sum!.sites[site]!.island)!);
    await Promise.all(members.filter((ward) => ward !== all[10]).map((ward) => ward.helpsToOpen()));
    expect(await merged(all[0]!)).toBeCloseTo(-2.5, 5);
  });

  it('is not unmasked with fewer than minSites', async () => {
    const [north, east, south, west] = await pulled(1_500);
    await Promise.all([north!.handsIn(1), east!.handsIn(2)]);
    south!.close();
    west!.close();
    await north!.until(() => run!.server.state.phase === 'paused');
    expect(north!.told.some(({ kind }) => kind === 'unmask')).toBe(false);
    expect(run!.server.state.merges).toBe(0);
  });

  it('restarts the round if too few committee members answer', async () => {
    const [north, east, south, west] = await pulled(1_500);
    await Promise.all([north, east, south, west].map((ward) => ward!.handsIn(1)));
    const alive = setInterval(() => north!.say({ kind: 'alive' }), 200);
    await north!.helpsToOpen();
    await north!.until(() => north!.closed);
    clearInterval(alive);
    expect(north!.told.at(-1)).toMatchObject({ kind: 'standing', reason: 'contribution-left-out' });
    const island = islandOf(run!.server.state.islands, 'north')!;
    expect([island.merged, island.offences, run!.server.state.merges]).toEqual([[1], 0, 0]);
  });

  it('does not stop islands when its committee drops out', async () => {
    const file = `data: a\nouter: { strategy: fedavg, innerSteps: 5, secureAggregation: {} }\nislands: 5\nstop: { steps: 50 }`;
    const job = resolveJob(parseRunFile(file, 'hosted.yaml'), 'hosted');
    run = await hosted({ job }, { islands: 5, outer: { ...SECURE, quorum: 1 }, leaseMs: 1_500 });
    const invitation = await run.invite();
    const routes = [
      { url: `ws://127.0.0.1:${run.server.port}/v1/run`, fingerprint: undefined, localAddress: undefined },
    ];
    const islands = await Promise.all(
      ['north', 'east', 'south'].map(async (name) => {
        const connection = new ReconnectingConnection({
          openWire: openWebSocket,
          routes,
          patienceS: 10,
          log: () => {},
        });
        const host = fakeHost({ name, identity: await newIdentity(), invitation });
        const trainer = fakeTrainer({ snapshot: async () => new Float32Array(6).fill(-1) });
        return { connection, ending: new IslandSession(host, connection, trainer, realExchange()).run() };
      }),
    );
    wards = ['west', 'center'].map((name) => new Ward(run!.server.port, name));
    await Promise.all(wards.map((ward) => ward.joins(Promise.resolve(invitation), { evaluates: false })));
    const alive = setInterval(() => wards.map((ward) => ward.say({ kind: 'alive' })), 200);
    await Promise.all(wards.map((ward) => ward.trains()));
    // Four of five must answer, but these two upload and then go silent.
    await Promise.all(wards.map((ward) => ward.handsIn(1)));
    await wards[0]!.hears('unmask');
    clearInterval(alive);
    for (const ward of wards) ward.close();
    while (run.server.state.phase !== 'finished') await sleep(50);
    const out = run.records.flatMap((record) => (record.kind === 'left-out' ? [record.island] : []));
    expect(out.toSorted()).toEqual(['center', 'east', 'north', 'south', 'west']);
    expect(run.server.state.merges).toBeGreaterThanOrEqual(10);
    expect(await Promise.all(islands.map(({ ending }) => ending))).toEqual(['finished', 'finished', 'finished']);
    for (const { connection } of islands) connection.close();
  });

  it('is correct although a committee member sends false shares', async () => {
    const [north, east, south, west] = await pulled();
    west!.lie = { shares: another };
    await Promise.all([north!.handsIn(1), east!.handsIn(2), south!.handsIn(3), west!.handsIn(6)]);
    await west!.helpsToOpen();
    await Promise.all([north, east, south].map((ward) => ward!.helpsToOpen()));
    expect(await merged(north!)).toBeCloseTo(-3, 6);
  });

  it('is dropped, with a violation, if a site commits to false masks', async () => {
    const [north, east, south, west] = await pulled();
    // The first commitment involves the first site.
    const first = (await north!.hears('pull')).sum!.sites[0]!.island;
    const liar = wards.find(({ name }) => name === first)!;
    liar.lie = { commitments: another };
    await Promise.all([north, east, south, west].map((ward) => ward!.handsIn(1)));
    await Promise.all([north, east, south, west].map((ward) => ward!.helpsToOpen()));
    await north!.until(() => north!.closed);
    const offences = NAMES.map((name) => [name, islandOf(run!.server.state.islands, name)!.offences]);
    expect(offences.filter(([, count]) => count !== 0)).toEqual([[first, 1]]);
    expect(run!.server.state.merges).toBe(0);
  });

  it('refuses unmasked updates, and islands without a masking key', async () => {
    const [north] = await pulled();
    await north!.contribute([1, 1, 1, 1, 1, 1]);
    expect((await north!.hears('refused')).what).toMatch(/arrived unmasked/);
    const old = new Puppet(run!.server.port, 'old', newIdentity());
    await old.hello(run!.invite());
    expect(await old.hears('refused')).toMatchObject({
      code: 'HELIO-4006',
      what: expect.stringMatching(/secure aggregation, which this island does not support/),
    });
    old.close();
  });
});
