import { describe, expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../../../src/coordinator/config/run-file.ts';
import { allIslands, islandOf } from '../../../../src/coordinator/core/membership/roster.ts';
import { planNoise } from '../../../../src/exchange/privacy/differential/noise-plan.ts';
import { newIdentity } from '../../../../src/exchange/protocol/identity.ts';
import { SecAggClient } from '../../../../src/island/features/secagg/client.ts';
import { seededRandom } from '../../../../src/util/random.ts';
import { type Chances, settingsFor, World } from '../../world.ts';

/** Regression tests for secure aggregation, client sampling and differential privacy. */
const SECURE = { secureAggregation: { minSites: 3, range: 8 } };
const SAMPLED = { ...SECURE, sampling: { sites: 3, by: 'chance', spare: 0 } };
/** Enough for 15 sums. */
const NOISE = { epsilon: 8, delta: 1e-5, clip: 1, noise: 2.5 };

function world(
  outer: object,
  rest: object,
  chances: Partial<Chances>,
  islands: number,
  seed = 0,
  stepMs = (_: string) => 100,
) {
  const settings = settingsFor({ innerSteps: 5, ...outer }, { steps: 400, seed, expectedIslands: islands, ...rest });
  return new World({ settings, islands, random: seededRandom(seed, 5), chances, stepMs });
}
function sumsOf(w: World): number[] {
  const times = new Map<string, number>();
  for (const { sum, contributors } of w.unmasks)
    for (const { site } of contributors) {
      const { island } = sum.sites[site]!;
      times.set(island, (times.get(island) ?? 0) + 1);
    }
  return [...times.values()];
}

describe('a federation', () => {
  it('never pulls a sum of fewer than minSites when a site disconnects', () => {
    const w = world(
      { secureAggregation: { minSites: 6, range: 8 } },
      { steps: 100 },
      { crash: 0.003 },
      6,
      0,
      (n) => 60 + 30 * Number(n.at(-1)),
    ).run(900_000);
    expect(w.asks.filter(({ sites }) => sites < 6)).toEqual([]);
  });
  it('keeps an island’s spent privacy budget across reconnects', () => {
    const w = world({ ...SAMPLED, differentialPrivacy: NOISE }, {}, { crash: 0.004 }, 6).run(900_000);
    expect(Math.max(...sumsOf(w))).toBeLessThanOrEqual(15);
  });
  it('does not end for lack of budget while sites are briefly disconnected', () => {
    const w = world({ ...SAMPLED, differentialPrivacy: NOISE }, {}, { cut: 0.01, kill: 0.001 }, 6, 1).run(900_000);
    expect(w.merges.length).toBeGreaterThanOrEqual(25);
  });
  it('charges the privacy budget for an update that arrived too late', () => {
    const outer = {
      ...SECURE,
      sampling: { sites: 6, by: 'chance', spare: 0.5, deadlineS: 1 },
      differentialPrivacy: NOISE,
    };
    const w = world(outer, { steps: 200 }, { stall: 0.004 }, 20, 2, (n) => 60 + 20 * Number(n.split('-')[1])).run(
      900_000,
    );
    const own = Map.groupBy(w.asks, ({ island }) => island);
    for (const asks of own.values()) expect(new Set(asks.map(({ round }) => round)).size).toBeLessThanOrEqual(15);
  });
  it('starts although one of 100 sites is missing and others reconnect', () => {
    expect(world({}, { steps: 100 }, { cut: 0.0001 }, 100, 1).run(1).state.phase).toBe('gathering');
    const settings = settingsFor({ innerSteps: 5 }, { steps: 100, seed: 1, expectedIslands: 100 });
    const w = new World({
      settings,
      islands: 99,
      random: seededRandom(1, 5),
      chances: { cut: 0.0001 },
      stepMs: () => 100,
    });
    expect(w.run(900_000).end?.status).toBe('finished');
  });
  it('does not pull the same update repeatedly after a deadline', () => {
    const outer = {
      ...SECURE,
      innerSteps: 100,
      graceS: 30,
      sampling: { sites: 6, by: 'chance', spare: 0, deadlineS: 12 },
    };
    const w = world(outer, { steps: 500, leaseMs: 10_000 }, {}, 6, 1, (n) => (Number(n.at(-1)) > 2 ? 2_000 : 100)).run(
      1_200_000,
    );
    expect(w.asks.length).toBeLessThan(100);
  });
  it('backs off while a slow site has too few steps to hide the others', () => {
    const outer = { ...SECURE, innerSteps: 800, graceS: 0.25 };
    const w = world(outer, { steps: 1_600, leaseMs: 10_000 }, {}, 3, 1, (n) => (n.endsWith('2') ? 200 : 5)).run(
      600_000,
    );
    expect(w.end?.status).toBe('finished');
    // The slow site needs 20 s for an eighth of a round. Doubling from 0.25 s, that is eight pulls of three sites.
    expect(w.asks.length).toBeLessThanOrEqual(w.merges.length * 10 * 3);
  });
  it('backs off while a site that crashed trains its round again', () => {
    const outer = { ...SECURE, innerSteps: 800, graceS: 0.25 };
    // Only a site that restarted is slow.
    const stepMs = (name: string): number => ((islandOf(w.state.islands, name)?.joins ?? 1) > 1 ? 200 : 5);
    const w: World = world(outer, { steps: 2_400, leaseMs: 10_000 }, { crash: 0.0001 }, 3, 1, stepMs);
    w.run();
    expect(w.end?.status).toBe('finished');
    const rejoins = allIslands(w.state.islands).reduce((sum, { joins }) => sum + joins - 1, 0);
    expect(rejoins).toBeGreaterThan(0);
    expect(w.asks.length).toBeLessThanOrEqual(w.merges.length * 10 * 3);
  });
  it('siteWeights do not single out an update', async () => {
    const text =
      'data: a\nislands: 4\nouter: { strategy: fedavg, innerSteps: 100, secureAggregation: {}, siteWeights: { w-0: 1000 } }';
    const { outer } = resolveJob(parseRunFile(text, 'f'), 'f');
    const wards = await Promise.all(
      Array.from({ length: 4 }, async (_, i) => {
        const id = await newIdentity();
        return { id, site: new SecAggClient(`w-${i}`, id) };
      }),
    );
    const sites = await Promise.all(
      wards.map(async ({ id, site }, i) => ({ island: `w-${i}`, key: id.publicKey, ...(await site.maskingKey('r')) })),
    );
    const work = { fragment: 0, round: 1, steps: 100, tokens: 1000, model: 'm' };
    await expect(
      wards[0]!.site.mask('r', outer, 0, { session: '0-1', sites, wholeWeight: 1e6 }, work),
    ).rejects.toMatchObject({ code: 'HELIO-4011' });
  });
  it('plans a positive noise multiplier', () => {
    expect(planNoise({ epsilon: 1, delta: 0.01 }, { rate: 0.001, steps: 5 })!.noise).toBeGreaterThan(0);
  });
  it('keeps a site’s initial validation result across reconnects', () => {
    const w = world({}, { steps: 100, evaluation: { everyMerges: 2, parts: 4, own: true } }, { cut: 0.004 }, 4, 1).run(
      600_000,
    );
    for (const { measured } of allIslands(w.state.islands)) expect(measured?.before).not.toBeNull();
  });
});

it('ends when all connected sites have spent their budget and no other returns', () => {
  const late = { from: Number.POSITIVE_INFINITY };
  const run = (lost: string): World => {
    const outer = { innerSteps: 5, ...SECURE, sampling: { sites: 3, by: 'chance', spare: 0 } as const };
    const settings = settingsFor(
      { ...outer, differentialPrivacy: NOISE },
      { steps: 400, seed: 6, expectedIslands: 5, gatherMs: 30_000 },
    );
    const stepMs = (name: string): number => (name === lost && found.nowMs > late.from ? 1e9 : 100);
    const found: World = new World({ settings, islands: 5, random: seededRandom(6, 5), chances: {}, stepMs });
    return found.run(400_000);
  };
  const whole = run('');
  late.from = whole.nowMs - 1_700;
  for (const { island } of whole.merges.at(-1)!.weights) expect(run(island).end?.status).toBe('finished');
});
