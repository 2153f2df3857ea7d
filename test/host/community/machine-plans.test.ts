import { expect, it } from 'vitest';
import { JobPlacer } from '../../../src/host/community/job-placer.ts';
import { type JobRecord, NO_PROGRESS } from '../../../src/host/community/job-record.ts';
import { DEFAULT_QUOTAS, type Tenant } from '../../../src/host/community/tenants.ts';
import { BEGIN_S, keyOf, OFFER, WANTS, World } from '../../market/world.ts';

const HOUR_S = 3_600;
const TENANTS = [{ id: 'a', quotas: DEFAULT_QUOTAS, isSuspended: false, usage: { flop: 0, atS: 0 } } as Tenant];

/** The real placer and market, with two machines that sleep between jobs, and a job that trains on A. */
function serverOf(grids = { A: 'north', B: 'south' }) {
  const [world, silent] = [new World(), new Set<string>()];
  const placer = new JobPlacer((provider) => silent.has(provider[0]!));
  /** The grid has this rate for four hours, and none after that. */
  const offer = (name: 'A' | 'B', nowGPerKWh: number): void => {
    const gPerKWh = Array.from({ length: 48 }, (_, hour) => (hour < 4 ? nowGPerKWh : 0));
    const emissions = { signal: 'marginal' as const, grid: grids[name], fromS: BEGIN_S, curtailedShare: [] };
    const standby = { sleeps: true, idleW: 60, sleepW: 3 };
    world.do(name, {
      kind: 'offer',
      offer: { ...OFFER, islands: 1, standby, emissions: { ...emissions, nowGPerKWh, gPerKWh } },
    });
  };
  offer('A', 400);
  offer('B', 400);
  world.fund('j', 1_000);
  const { order } = world.deploy('j', { depositMicro: 1e9 }, { providers: [keyOf('A')] }, true);
  const lease = world.lease('j', 'A', order);
  world.do('j', { kind: 'report-health', lease, state: 'ready' });
  let job = {
    ...{ id: 'j', tenant: 'a', account: keyOf('j'), stage: 'running', createdMs: 1000 * BEGIN_S, budgetMicro: null },
    ...{ deadlineS: BEGIN_S + 96 * HOUR_S, hasDeadline: true, progress: NO_PROGRESS, countedTokens: 0 },
    placeable: { minIslands: 1, maxIslands: 1, handsOver: true, handOverBytes: 672e6, baseBytes: 0 },
    plan: {
      order: WANTS,
      tokens: 36e6,
      steps: 1_000,
      base: null,
      parameters: 1,
      sharing: { islands: 1, handsOver: true },
    },
    placement: { islands: [{ provider: keyOf('A'), sinceS: BEGIN_S - HOUR_S }] },
  } as unknown as JobRecord;
  const decide = () => {
    const { placements } = placer.place(world.market, { jobs: [job], tenants: TENANTS, room: 8 }, world.nowS);
    job = { ...job, placement: placements.get('j') };
    const { islands, reason, pausedOn } = job.placement!;
    return [islands[0]?.provider[0] ?? reason, pausedOn?.[0]];
  };
  const planOf = (name: string) => placer.plans.of(world.market, keyOf(name));
  const pause = (): void => {
    // Longer ago than the three days for which a server expects jobs without a deadline.
    placer.plans.rushedAtS = 0;
    expect(decide()).toEqual(['cleaner-later', 'A']);
    world.do('j', { kind: 'assign', group: world.market.orders.get(order)!.group, providers: [] });
    decide();
  };
  return { world, silent, placer, offer, decide, planOf, pause, jobOf: () => job };
}

it('keeps a machine awake while it trains, and says how fast it must be', () => {
  const { offer, decide, planOf } = serverOf();
  offer('A', 0);
  expect(decide()).toEqual(['A', undefined]);
  expect([planOf('A'), planOf('B')]).toEqual([
    { wakeAtS: null, keeps: [], delivers: [], neededSpeed: 0.75 },
    { wakeAtS: BEGIN_S + 0.75 * HOUR_S, keeps: [], delivers: [] },
  ]);
});

it('lets the machine of a paused job sleep until the clean hours, and plans only for its latest offer', () => {
  const { offer, decide, planOf, pause, silent, placer } = serverOf({ A: 'north', B: 'north' });
  decide();
  silent.add('B');
  pause();
  expect(planOf('A')).toMatchObject({ keeps: [keyOf('j')], delivers: [] });
  expect(Math.floor((planOf('A')!.wakeAtS! - BEGIN_S) / HOUR_S)).toBe(4);
  offer('A', 0);
  expect(planOf('A')).toBeUndefined();
  expect(decide()).toEqual(['A', 'A']);
  expect([planOf('A'), placer.plans.changed]).toMatchObject([{ wakeAtS: null, delivers: [] }, [keyOf('A')]]);
});

it('quotes a sleeping machine from its wake-up on', () => {
  const { world, decide, planOf, pause, silent, placer, jobOf } = serverOf();
  pause();
  const wakeAtS = Math.min(planOf('A')!.wakeAtS!, planOf('B')!.wakeAtS!);
  silent.add('A').add('B');
  expect(decide()).toEqual(['closed', 'A']);
  const { forecast } = placer.forecast(world.market, { jobs: [jobOf()], tenants: TENANTS, room: 8 }, ['j'], world.nowS);
  expect(forecast!.startsAtS).toBe(wakeAtS);
});

it('moves a paused job only while its machine is awake to upload the state', () => {
  const { offer, decide, planOf, pause, silent } = serverOf();
  pause();
  silent.add('A');
  offer('B', 0);
  expect(decide()).toEqual(['asleep', 'A']);
  silent.delete('A');
  expect(decide()).toEqual(['B', 'A']);
  expect(planOf('A')).toMatchObject({ keeps: [keyOf('j')], delivers: [keyOf('j')] });
});

it('gives up a machine that misses its wake-up, also after a restart', () => {
  const { world, offer, decide, planOf, pause, placer } = serverOf();
  pause();
  const wakeAtS = planOf('A')!.wakeAtS!;
  world.do('A', { kind: 'offer', offer: null });
  placer.restore(JSON.parse(JSON.stringify(placer.save(world.nowS))));
  offer('B', 0);
  world.pass(wakeAtS - world.nowS + 600);
  expect(decide()).toEqual(['asleep', 'A']);
  world.pass(900);
  expect(decide()).toEqual(['B', undefined]);
});
