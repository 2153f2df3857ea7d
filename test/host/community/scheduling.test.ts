import { describe, expect, it } from 'vitest';
import { median } from '../../../bench/common/figures.ts';
import { explainedStatus } from '../../../src/exchange/protocol/status.ts';
import { costEstimateOf } from '../../../src/host/community/cost-range.ts';
import { hoursOfJob, rangeAt } from '../../../src/host/community/daily-hours.ts';
import { JobPlacer } from '../../../src/host/community/job-placer.ts';
import type { JobPlan } from '../../../src/host/community/job-record.ts';
import { withSamples } from '../../../src/host/community/measured-speeds.ts';
import { DEFAULT_QUOTAS } from '../../../src/host/community/tenants.ts';
import { LeaseMonitor } from '../../../src/market/agents/tenant/lease-monitor.ts';
import { freeIslandsOf } from '../../../src/market/core/matching/capacity.ts';
import { reliabilityOf } from '../../../src/market/core/matching/reputation.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { BEGIN_S, bidTerms, keyOf, OFFER, World } from '../../market/world.ts';
import { seeds } from '../../soak.ts';
import { type VirtualJob, type VirtualMachine, VirtualServer } from './virtual-server.ts';

// `BEGIN_S` is 08:00 UTC in January.
const [HOUR_S, DAY_S] = [3_600, 86_400];
const CHEAP = { perHourMicro: OFFER.perHourMicro / 10 };
const OVERSIZED = { wants: { memoryGB: 999 }, seconds: 1e9 };
const NIGHT = { market: { hours: '22:00-06:00' } };

const windowOf = (fromHour: number, untilHour: number) => ({
  ...{ fromS: BEGIN_S + fromHour * HOUR_S, untilS: BEGIN_S + untilHour * HOUR_S },
  ...{ islands: 1, chance: 1, perHourMicro: OFFER.perHourMicro, gPerKWh: 50 },
});

function serverWith(machines: Record<string, VirtualMachine>, ...jobs: VirtualJob[]): VirtualServer {
  const server = new VirtualServer(machines);
  for (const [i, job] of jobs.entries()) server.submit(String.fromCharCode(97 + i), job);
  return server;
}
function placed(server: VirtualServer, seconds = 0): string[] {
  server.run(seconds);
  return server.placed;
}

/** The only home trains from 6 to 12 hours after `BEGIN_S`, and again a day later. */
function serverAtNight(isSwitchedOff: boolean, ...jobs: VirtualJob[]): VirtualServer {
  const server = serverWith({ P: { windows: [windowOf(6, 12), windowOf(30, 36)] } }, ...jobs);
  if (isSwitchedOff) server.world.silent.add(keyOf('P'));
  server.world.pass(600);
  return server;
}

describe('admission', () => {
  it('starts one job on each machine, past jobs that fit nowhere or wait for their hours', () => {
    expect(placed(serverWith({ P: {}, Q: CHEAP }, OVERSIZED, NIGHT, {}, {}, {}))).toEqual([
      'nobody-fits',
      'hours',
      'Q',
      'P',
      'busy',
    ]);
  });

  it('looks past hundreds of jobs that wait for another machine', () => {
    const server = serverWith({ P: { memoryGB: 64 }, Q: {} }, ...Array(250).fill({ wants: { memoryGB: 64 } }), {});
    expect(placed(server).at(-1)).toBe('Q');
  });

  it.each([false, true])('says at night when a machine is expected (switched off: %s)', (isSwitchedOff) => {
    const { placements } = serverAtNight(isSwitchedOff, {}, OVERSIZED).decide();
    expect([...placements.values()].map(({ nextS }) => nextS)).toEqual([BEGIN_S + 6 * HOUR_S, null]);
  });

  it.each([
    [{ maxJobs: 1 }, ['P', 'busy']],
    [{ tenant: { quotas: { ...DEFAULT_QUOTAS, running: 1 } } }, ['P', 'quota']],
    [{ tenant: { isSuspended: true } }, ['quota', 'quota']],
  ])('respects the limits of the hosts and of the tenant (%#)', (limits, expected) => {
    expect(placed(Object.assign(serverWith({ P: {}, Q: {} }, {}, {}), limits))).toEqual(expected);
  });

  it.each([
    ['price', 'P'],
    ['speed', 'Q'],
    ['carbon', 'R'],
  ] as const)('follows market.prefer: %s', (prefer, machine) => {
    expect(placed(serverWith({ P: CHEAP, Q: { flopPerS: 2e9 }, R: { gPerKWh: 1 } }, { market: { prefer } }))).toEqual([
      machine,
    ]);
  });

  it("lends free machines to a job, and takes one back for another tenant's", () => {
    const server = serverWith({ P: {}, Q: {} }, { wants: { islands: 4 } });
    expect(placed(server, 10)).toEqual(['PQ']);
    server.submit('b', { tenant: 'y', seconds: 20 });
    expect([placed(server), placed(server, 20)]).toEqual([['P', 'Q'], ['PQ']]);
  });

  it('starts the next job, and only that one, in the minute before its machine is free', () => {
    const server = serverWith({ P: {} }, { seconds: 300 }, {}, {});
    const stages = (): string[] => [...server.jobs.values()].map(({ stage }) => stage);
    expect([placed(server, 230), stages()]).toEqual([
      ['P', 'busy', 'busy'],
      ['running', 'queued', 'queued'],
    ]);
    expect([placed(server, 20), stages()]).toEqual([
      ['P', 'busy', 'busy'],
      ['running', 'running', 'queued'],
    ]);
    expect(placed(server, 50)).toEqual(['P', 'busy']);
  });

  it("starts a job in the minute before its machine's window, and keeps its place from the jobs behind it", () => {
    const server = serverWith({ P: { windows: [windowOf(1, 3)] } }, {}, {});
    server.maxJobs = 1;
    server.run(HOUR_S - 70);
    expect(server.jobs.get('a')!.stage).toBe('queued');
    server.run(60);
    expect([server.jobs.get('a'), server.leasesOf('P')]).toMatchObject([{ stage: 'running', isParked: false }, []]);
    expect(placed(server, 10)).toEqual(['P', 'busy']);
  });

  it('leaves a job that version 0.4.0 started on the machine that it has rented', () => {
    const server = serverWith({ P: {} }, {});
    server.run(10);
    server.world.do('Q', { kind: 'offer', offer: { ...OFFER, ...CHEAP } });
    server.jobs.set('a', { ...server.jobs.get('a')!, placement: undefined });
    expect(placed(server)).toEqual(['P']);
  });
});

it.each([
  ['Asia/Kolkata', '22:00-06:00', '2027-01-15T08:00Z', '2027-01-15T16:30Z', 8],
  ['America/Los_Angeles', '22:00-06:00', '2027-01-15T08:00Z', '2027-01-15T06:00Z', 8],
  // Clocks go from 02:00 to 03:00 in this night.
  ['Europe/Berlin', '22:00-06:00', '2027-03-27T12:00Z', '2027-03-27T21:00Z', 7],
  ['Europe/Berlin', '2:30-6:00', '2027-03-27T12:00Z', '2027-03-28T01:30Z', 2.5],
])('in %s, %s at %s begins at %s and lasts %f hours', (timeZone, hours, now, from, length) => {
  const [nowS, fromS] = [Date.parse(now) / 1000, Date.parse(from) / 1000];
  expect(rangeAt(hoursOfJob({ timeZone, plan: { market: { hours } } as JobPlan }, nowS), nowS)).toEqual({
    fromS,
    untilS: fromS + length * HOUR_S,
  });
});

it("a bid that loses to a solar home's releases its machine at once", () => {
  const world = new World();
  world.fund('T', 10);
  world.do('Q', { kind: 'offer', offer: { ...OFFER, islands: 1 } });
  const { order } = world.deploy('T', {}, {}, true);
  world.do('Q', { kind: 'bid', bid: bidTerms(order) });
  world.lease('T', 'P', order, { hours: { fromS: BEGIN_S, untilS: BEGIN_S + HOUR_S } });
  expect(freeIslandsOf(world, keyOf('Q'), undefined)).toBe(1);
});

describe('failures', () => {
  const healthOf = (server: VirtualServer, name: string) => server.placer.health.of(keyOf(name));
  const runJobs = (server: VirtualServer, ids: string): void => {
    for (const id of ids) {
      server.submit(id, { seconds: 20 });
      server.run(60);
      expect(server.outcomes.get(id)).toBe('succeeded');
    }
  };

  it.each([
    ['disk', 1, /^Disk full/],
    ['crashes', 2, /2 jobs in a row .* kept crashing/],
  ] as const)('bench the cheapest machine (%s) after %i, until its owner restarts it', (fault, jobs, reason) => {
    const server = serverWith({ P: { ...CHEAP, fault }, Q: {} });
    runJobs(server, 'abcd');
    expect(server.leasesOf('P')).toHaveLength(jobs);
    const memory = server.placer.save(server.world.nowS);
    server.placer = new JobPlacer();
    server.placer.restore(memory);
    server.decide();
    expect(healthOf(server, 'P')).toMatchObject({ state: 'benched', reason: expect.stringMatching(reason) });
    server.machines.P!.fault = undefined;
    server.world.do('P', { kind: 'offer', offer: { ...OFFER, ...CHEAP, islands: 1, flopPerS: 1.01e9 } });
    server.submit('e');
    expect([placed(server, 10), healthOf(server, 'P').state]).toEqual([['P'], 'healthy']);
  });

  it('bench a machine whose islands never connect, and then try it only when the others are busy', () => {
    const server = serverWith({ P: { ...CHEAP, fault: 'stalls' }, Q: {} }, ...Array(3).fill({ seconds: 100 }));
    server.run(400);
    expect([server.outcomes.size, healthOf(server, 'P').state]).toEqual([3, 'benched']);
    server.run(HOUR_S, 600);
    for (const id of 'de') server.submit(id);
    expect(placed(server)).toEqual(['Q', 'P']);
  });

  it.each([
    [['x', 'x', 'y'], 'benched'],
    [['x', 'x', 'x'], 'failing'],
  ])('judge a machine that fails the jobs of %j, while the other is busy for days, as %s', (tenants, state) => {
    const server = serverWith({ P: { fault: 'crashes' }, Q: CHEAP }, { seconds: 3 * DAY_S });
    server.run(10);
    for (const [i, tenant] of tenants.entries()) server.submit('bcd'[i]!, { tenant });
    server.run(200);
    expect(healthOf(server, 'P').state).toBe(state);
  });

  it('cost a benched machine one further try, also after the market has forgotten its leases', () => {
    const server = serverWith({ P: { ...CHEAP, fault: 'crashes' }, Q: {} });
    runJobs(server, 'ab');
    server.world.pass(2 * DAY_S, true);
    const memory = server.placer.save(server.world.nowS);
    server.placer = new JobPlacer();
    server.placer.restore(memory);
    expect(server.leasesOf('P')).toEqual([]);
    for (const id of 'cdef') server.submit(id, { seconds: 3_000 });
    server.run(500);
    expect([server.leasesOf('P').length, healthOf(server, 'P').state]).toEqual([1, 'benched']);
    server.machines.P!.fault = undefined;
    server.run(1_000);
    expect(healthOf(server, 'P').state).toBe('healthy');
  });

  it("lower a machine's reliability only if the job trains on another", () => {
    const reliability = (server: VirtualServer) =>
      [...'PQ'].map((name) => reliabilityOf(server.world.market, keyOf(name)));
    const [crashing, broken] = [
      serverWith({ P: {}, Q: {} }, { crashes: true }),
      serverWith({ P: { ...CHEAP, fault: 'crashes' }, Q: {} }),
    ];
    crashing.run(200);
    runJobs(broken, 'a');
    // A new machine counts as having kept two of three leases.
    expect([crashing.outcomes.size, reliability(crashing)]).toEqual([1, [2 / 3, 2 / 3]]);
    expect(reliability(broken)).toEqual([2 / 4, 3 / 4]);
  });

  it('keep a job from the machine that its run has suspended, which still trains other jobs', () => {
    const server = serverWith({ P: {} }, { seconds: DAY_S });
    server.run(10);
    const lease = server.leasesOf('P')[0]!;
    const island = { standing: explainedStatus('gone', 'suspended', null), tokens: 1 };
    const health = new LeaseMonitor(0).observe(lease, [island], 0, 0)!;
    server.world.do('a', { kind: 'report-health', lease: lease.id, ...health });
    server.world.do('P', { kind: 'close-lease', lease: lease.id, fault: { what: 'Exit 4.', isOfMachine: false } });
    server.run(600);
    expect(server.leasesOf('a')).toHaveLength(1);
    expect(server.placer.placementOf('a')!.what).toContain('waits for another machine');
    runJobs(server, 'b');
  });

  it('keep a broken machine out of quotes, also while it is not benched', () => {
    const server = serverWith({ P: { ...CHEAP, fault: 'crashes' }, Q: {} }, { seconds: 3 * DAY_S });
    server.run(200);
    expect(healthOf(server, 'P').state).toBe('failing');
    const { fits, forecast } = server.quote();
    expect(fits.map(({ machine }) => server.placer.health.of(machine.id).state)).toEqual(['healthy']);
    expect(forecast!.first.machine).toBe(fits[0]!.machine);
    expect(server.quote().hasFailingMachine).toBe(false);
  });

  it('mark a quote that only a broken machine fits', () => {
    const server = serverWith({ P: { fault: 'crashes' } }, {});
    expect(server.quote().hasFailingMachine).toBe(false);
    server.run(200);
    expect(server.quote()).toMatchObject({ hasFailingMachine: true, forecast: { islands: 1 } });
  });

  it('take no machine from a job for one that has crashed on it', () => {
    const server = serverWith({ P: {}, Q: {} }, { crashes: true });
    server.run(20);
    server.submit('b', { wants: { islands: 2 } });
    expect([placed(server, 200), server.leasesOf('b').length]).toEqual([['crashing', 'PQ'], 2]);
  });

  it('leave a job the machine that trains it, while its other one has not started', () => {
    const server = serverWith({ P: { memoryGB: 64 }, Q: { fault: 'stalls' } }, { wants: { islands: 2 } });
    server.run(10);
    server.submit('b', { wants: { memoryGB: 64 } });
    expect(placed(server)).toEqual(['PQ', 'busy']);
  });

  it('let only the first job wait for a machine that does not answer', () => {
    const server = serverWith({ P: { ...CHEAP, fault: 'silent' }, Q: {} });
    runJobs(server, 'a');
    server.submit('b');
    expect(placed(server)).toEqual(['Q']);
  });

  it('explain and end jobs that crash everywhere, and bench no machine for them', () => {
    const server = serverWith({ P: {}, Q: {} }, { crashes: true }, { crashes: true });
    expect(placed(server, 20)).toEqual(['crashing', 'crashing']);
    expect(server.placer.placementOf('a')!.what).toBe(
      'The job failed 2 times on 2 machines. Out of memory. The server tries again.',
    );
    server.run(100);
    expect([...server.outcomes.values()]).toEqual(
      Array(2).fill('The job failed 3 times on 2 machines. Out of memory.'),
    );
    expect([healthOf(server, 'P').state, healthOf(server, 'Q').state]).toEqual(['healthy', 'healthy']);
  });

  it('end a job whose model two machines refuse, without trying the others', () => {
    const server = serverWith({ P: {}, Q: {}, R: {}, S: {} }, { isRefused: true });
    server.run(60);
    expect(server.outcomes.get('a')).toBe('The job failed 2 times on 2 machines. Refused.');
    expect([...'PQRS'].map((name) => healthOf(server, name).state)).toEqual(Array(4).fill('healthy'));
  });

  it('end no job for the refusals of one machine, or once it has trained', () => {
    const lone = serverWith({ P: { fault: 'refuses' } }, {});
    lone.run(600);
    expect([lone.leasesOf('P').length > 2, lone.outcomes.size]).toEqual([true, 0]);

    const [P, Q]: VirtualMachine[] = [{ ...CHEAP }, { ...CHEAP }];
    const begun = serverWith({ P: P!, Q: Q!, R: {} }, { seconds: 200 });
    begun.run(10);
    P!.fault = Q!.fault = 'refuses';
    begun.run(600);
    expect(begun.outcomes.get('a')).toBe('succeeded');
  });

  it('keep the crashes of a job in its status while machines are off, until it trains', () => {
    const server = serverWith({ P: { fault: 'crashes' } }, { seconds: DAY_S });
    const switchOffFor = (seconds: number) => {
      server.world.silent.add(keyOf('P'));
      server.world.pass(seconds, true);
      server.decide();
      return server.placer.placementOf('a');
    };
    const crashing = {
      reason: 'crashing',
      what: expect.stringMatching(/^The job failed 1 time on 1 machine\. Out of memory\. .*The job waits/),
    };
    server.run(10);
    expect(switchOffFor(HOUR_S)).toMatchObject(crashing);
    // The server restarts, and the market forgets the lease.
    server.placer = new JobPlacer();
    expect(switchOffFor(2 * DAY_S)).toMatchObject(crashing);
    expect(server.leasesOf('a')).toEqual([]);

    const job = server.jobs.get('a')!;
    server.jobs.set('a', { ...job, progress: { ...job.progress, step: 1 } });
    expect(switchOffFor(10)!.reason).toBe('no-offers');
  });

  it('end a job on the only machine once another job has shown that the machine works', () => {
    const server = serverWith({ P: {} }, { crashes: true });
    expect(placed(server, 600)).toEqual(['crashing']);
    runJobs(server, 'b');
    expect(server.outcomes.get('a')).toMatch(/on 1 machine/);
  });
});

it('gives a job that awaits its last checks no machine in place of the one that it has lost', () => {
  const server = serverWith({ P: CHEAP, Q: {} }, {});
  server.run(100);
  const job = server.jobs.get('a')!;
  server.jobs.set('a', { ...job, isVerifying: true, progress: { ...job.progress, step: job.plan!.steps } });
  server.submit('b');
  server.world.do('P', { kind: 'offer', offer: null });
  expect(placed(server)).toEqual(['not-ordering', 'Q']);
});

describe("the server's memory", () => {
  const needing = (gigabytes: number) => ({ needs: { memoryBytes: 1e9 * gigabytes, resultBytes: 0 } });

  it('takes any one job, and further ones as far as they fit its 64 GB', () => {
    expect(placed(serverWith({ P: {}, Q: {} }, needing(70), needing(1)), 0)).toEqual(['P', 'busy']);
    expect(placed(serverWith({ P: {}, Q: {} }, needing(30), needing(30)), 0)).toEqual(['P', 'Q']);
  });

  it.each([{}, { P: {} }])('is named as the reason if a quota stops a job, with the offers %j', (machines) => {
    const server = serverWith(machines, needing(29.2), { ...needing(29.2), ...OVERSIZED });
    server.tenant = { quotas: { ...DEFAULT_QUOTAS, memoryBytes: 16e9 } };
    expect(placed(server, 0)).toEqual(['over-quota', 'over-quota']);
  });
});

describe('a quote', () => {
  it.each([false, true])('trains 15 hours over three days, and pauses at night (switched off: %s)', (isSwitchedOff) => {
    const { startsAtS, endsAtS, costMicro, energyWh, attributionalG } = serverAtNight(isSwitchedOff).quote({
      seconds: 15 * HOUR_S,
    }).forecast!;
    expect([startsAtS - BEGIN_S, endsAtS - BEGIN_S]).toEqual([6 * HOUR_S, 2 * DAY_S + 9 * HOUR_S]);
    expect([costMicro, energyWh, attributionalG]).toEqual([15 * 36_000, 15 * 200, 3 * 50]);
  });

  it('waits only for the jobs that will have its machines, and for its own hours', () => {
    const server = serverWith({ P: {} }, OVERSIZED, NIGHT, { seconds: 900 });
    server.decide();
    expect(server.quote()).toMatchObject({
      jobsAhead: 1,
      forecast: { startsAtS: BEGIN_S + 900, endsAtS: BEGIN_S + 1_500 },
    });
    expect(server.quote({ ...NIGHT, timeZone: 'Europe/Berlin' }).forecast!.startsAtS).toBe(BEGIN_S + 13 * HOUR_S);
  });

  it('has the price of the machine that will be free', () => {
    const costs = [[], [{}]].map((ahead) => serverWith({ P: CHEAP, Q: {} }, ...ahead).quote().forecast!.costMicro);
    expect(costs).toEqual([600, 6_000]);
  });

  it('leaves out a machine that has never finished a round, also while the proven one is shut down', () => {
    const server = serverWith({ P: { windows: [windowOf(0, 6), windowOf(24, 30)] } }, {});
    server.run(600);
    server.world.do('Q', { kind: 'offer', offer: { ...OFFER, ...CHEAP } });
    expect(server.quote()).toMatchObject({ hasUnprovenMachine: false, forecast: { costMicro: 6_000 } });
    server.world.do('P', { kind: 'offer', offer: null });
    expect(server.quote().forecast).toMatchObject({ costMicro: 6_000, startsAtS: BEGIN_S + DAY_S });
    server.world.pass(3 * DAY_S);
    expect(server.quote()).toMatchObject({ hasUnprovenMachine: true, forecast: { costMicro: 600 } });
  });

  it("ranges up to a bid's limit of twice the offer, on a machine without a record", () => {
    expect(serverWith({ P: {} }).cost()).toEqual({
      lowMicro: expect.closeTo(4_500, -1),
      medianMicro: 6_000,
      highMicro: expect.closeTo(12_000, -1),
    });
  });

  it("has a narrow range that holds the market's bills, for jobs of days on unequal PCs that their owners also use", () => {
    const random = seededRandom(1);
    const usual = { P: 1.05, Q: 1.5, R: 1.2 };
    const machines: Record<string, VirtualMachine> = {
      P: { perHourMicro: 40_000 },
      Q: { perHourMicro: 30_000 },
      R: {},
    };
    const server = serverWith(machines);
    const quotes = [...'abcdefghijklmnopqrstuvwABCDEFGHIJKLMNO'].map((id) => {
      for (const [name, slowdown] of Object.entries(usual))
        machines[name]!.slowdown = slowdown * (0.85 + 0.3 * random.uniform());
      const job = { seconds: (20 + random.integer(30)) * HOUR_S };
      const cost = server.cost(job);
      server.submit(id, job);
      while (!server.outcomes.has(id)) server.run(HOUR_S, HOUR_S);
      return { ...cost, billedMicro: server.leasesOf(id).reduce((sum, lease) => sum + lease.billedMicro, 0) };
    });
    const within = quotes.filter((each) => each.lowMicro <= each.billedMicro && each.billedMicro <= each.highMicro);
    expect(within.length / quotes.length).toBeGreaterThanOrEqual(0.9);
    expect(median(quotes.map(({ lowMicro: low, highMicro: high }) => (high - low) / (high + low)))).toBeLessThan(0.25);
  });

  it('reaches the price of the other machine as more jobs are ahead, any of which may change the plan', () => {
    const server = serverWith({ P: {}, Q: { perHourMicro: 3 * OFFER.perHourMicro } }, {}, {});
    server.run(600);
    const { forecast, likelyFits: fits } = server.quote();
    const [alone, behind] = [0, 3].map((jobsAhead) => costEstimateOf(forecast!, { fits, jobsAhead }, BEGIN_S));
    expect(alone!.highMicro).toBeLessThan(12_000);
    expect(behind!.highMicro).toBeGreaterThan(18_000);
  });

  it('reaches the price of the other machine behind a queue, even if no lease has ever been cut', () => {
    const server = serverWith({ P: {}, Q: { perHourMicro: 3 * OFFER.perHourMicro } }, ...Array(24).fill({}));
    server.run(12 * 600, 300);
    const { forecast, likelyFits: fits } = server.quote();
    // 600 s cost 6,000 on P, and 18,000 on Q.
    expect(costEstimateOf(forecast!, { fits, jobsAhead: 2 }, BEGIN_S).highMicro).toBeGreaterThan(17_000);
  });

  it('counts a reclaimed lease as cut, also if its job has moved before the notice period passed', () => {
    const server = serverWith({ P: CHEAP, Q: {} }, {});
    server.run(100);
    server.world.do('P', { kind: 'offer', offer: null });
    server.world.do('P', { kind: 'reclaim', lease: server.leasesOf('P')[0]!.id });
    server.run(10);
    expect(server.leasesOf('P')).toMatchObject([{ life: { end: 'closed-by-tenant' } }]);
    expect(withSamples([], server.leasesOf('P'))).toMatchObject([{ wasCut: true }]);
  });

  it('has a narrower range for a job that averages the prices of several machines', () => {
    const priced = (times: number) => ({ perHourMicro: times * OFFER.perHourMicro });
    const server = serverWith({ P: priced(1), Q: priced(1), R: priced(3), S: priced(3) }, {}, {}, {}, {});
    server.run(600);
    const [single, spread] = [1, 4].map((islands) => {
      const { forecast, likelyFits: fits } = server.quote({ seconds: 2_400, wants: { islands } });
      return costEstimateOf(forecast!, { fits, jobsAhead: 6 }, BEGIN_S);
    });
    // 2,400 s cost 24,000 on a cheap machine, and 72,000 on an expensive one.
    expect(single!.lowMicro).toBeLessThan(24_000);
    expect(single!.highMicro).toBeGreaterThan(72_000);
    expect(spread!.lowMicro).toBeGreaterThan(30_000);
    expect(spread!.highMicro).toBeLessThan(70_000);
    expect(spread!.medianMicro / 48_000).toBeCloseTo(1, 1);
  });

  it('promises nothing without offers or beyond 90 days', () => {
    expect(serverWith({}).quote().forecast).toBeUndefined();
    expect(serverWith({ P: {} }).quote({ seconds: 91 * DAY_S }).forecast).toBeUndefined();
  });

  it.each([0.5, 1.6, 4])(
    "equals the market's bill after one job on a machine that takes %f times as long",
    (slowdown) => {
      const server = serverWith({ P: { slowdown } }, {});
      server.run(2_400);
      const { costMicro, startsAtS, endsAtS } = server.quote({ seconds: 1_000 }).forecast!;
      server.submit('b', { seconds: 1_000 });
      server.run(4_000);
      expect(costMicro / server.leasesOf('b')[0]!.billedMicro).toBeCloseTo(1, 2);
      expect((endsAtS - startsAtS) / (1_000 * slowdown)).toBeCloseTo(1, 1);
    },
  );
});

it.each(seeds(200))('no sound machine idles while a sound job that it may run is ready (seed %i)', (seed) => {
  const random = seededRandom(seed);
  const pick = <T>(...options: T[]): T => options[random.integer(options.length)]!;
  const machines: Record<string, VirtualMachine> = { P: { memoryGB: 32 } };
  for (const name of 'QRST'.slice(pick(0, 1, 2, 3)))
    machines[name] = {
      ...{ memoryGB: pick(8, 32), perHourMicro: pick(1e3, 1e5), slowdown: pick(1, 2) },
      windows: pick([], [], [windowOf(0, 1), windowOf(2, 4)]),
      fault: pick(undefined, undefined, undefined, pick('crashes', 'stalls', 'disk', 'silent')),
    };
  const server = new VirtualServer(machines);
  const quota = pick(1, 2, 4);
  Object.assign(server, { maxJobs: pick(2, 4, 8), tenant: { quotas: { ...DEFAULT_QUOTAS, running: quota } } });
  const jobs = [...'abcdefghijklmn'].map((id) => ({
    ...{ id, minute: random.integer(120), tenant: pick(...'xyz'), seconds: pick(60, 600, 1_500) },
    wants: { islands: pick(1, 4), memoryGB: pick(4, 4, 4, 16, 999) },
    market: pick<{ hours?: string }>({}, {}, { hours: '09:00-09:20' }),
    crashes: random.uniform() < 0.15,
  }));
  const sound = jobs.filter(({ crashes }) => !crashes);
  const feasible = sound.filter(({ wants, market }) => wants.memoryGB <= 32 && !market.hours);
  for (let minute = 0; minute < 480 && !feasible.every(({ id }) => server.outcomes.has(id)); minute++) {
    for (const job of jobs) if (job.minute === minute) server.submit(job.id, job);
    // A job leaves its machine, is parked, and loses its place to another in three rounds, a second apart.
    for (let round = 0; round < 3; round++) server.decide();
    const { nowS } = server.world;
    const islandsOf = (id: string) => server.placer.placementOf(id)?.islands ?? [];
    const active = jobs.filter(({ id }) => server.jobs.has(id) && islandsOf(id).length > 0);
    const isInHours = ({ market }: (typeof jobs)[number]): boolean => !market.hours || (minute >= 60 && minute < 80);
    const hasRoom = (tenant: string): boolean =>
      active.length < server.maxJobs && active.filter((job) => job.tenant === tenant).length < quota;
    const ready = sound.filter(
      (job) =>
        server.jobs.has(job.id) &&
        isInHours(job) &&
        islandsOf(job.id).length < job.wants.islands &&
        (active.includes(job) || hasRoom(job.tenant)),
    );
    const idle = Object.entries(machines).filter(
      ([name, { fault, windows = [] }]) =>
        fault === undefined &&
        freeIslandsOf(server.world, keyOf(name), undefined) > 0 &&
        // The last six minutes of a window are for the hand-over.
        (windows.length === 0 || windows.some(({ fromS, untilS }) => fromS <= nowS && nowS + 360 < untilS)),
    );
    const missed = idle.flatMap(([name, { memoryGB }]) =>
      ready.filter(({ wants }) => wants.memoryGB <= memoryGB!).map(({ id }) => `${id} on ${name}`),
    );
    expect(missed, `minute ${minute}: ${[...server.jobs.keys()]} at ${server.placed}`).toEqual([]);
    expect(active.every(isInHours) && active.length <= server.maxJobs).toBe(true);
    server.train(60);
  }
  expect(feasible.map(({ id }) => server.outcomes.get(id))).toEqual(feasible.map(() => 'succeeded'));
});
