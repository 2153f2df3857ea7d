/** The detection rate and the profit of cheating strategies, from simulated islands and measured verdicts. */

import { MAX_ROUNDING_SHARE } from '../../src/coordinator/run/verification/steps/judge-gradient.ts';
import type { Numerics } from '../../src/ml/training/step-record.ts';
import { seededRandom } from '../../src/util/random.ts';
import type { Figure } from '../common/figures.ts';
import type { MeasuredShortcut } from './checks.ts';
import { chancesOf, type GpuJob, JOBS, RELIABILITY } from './jobs.ts';
import { type Phase, type Shortcut, Simulation, type Strategy } from './simulate.ts';

/** A cheat declares the arithmetic with the widest tolerance: of a GPU, or of any island. */
export const DECLARED = {
  bfloat16: { engine: 'pytorch', precision: 'bfloat16', base: 'none' },
  'embedded-int8': { engine: 'embedded', precision: 'float32', base: 'int8' },
} as const satisfies Record<string, Numerics>;

type Plan = Omit<Strategy, 'shortcut'>;

const honest = (steps: number): Phase => ({ steps, faked: 0 });
const faking = (steps: number, faked: Phase['faked'] = 1): Phase => ({ steps: Math.ceil(steps), faked });

/** Each family of plans for a job of `steps`. A plan that ends early is repeated with a new key. */
const PLANS: Readonly<Record<string, (steps: number) => readonly Plan[]>> = {
  throughout: (steps) => [0.02, 0.1, 1].map((share) => ({ stays: [[honest(1), faking(steps - 1, share)]] })),
  late: (steps) =>
    [0.01, 0.1].map((share) => ({ stays: [[honest(Math.floor((1 - share) * steps)), faking(share * steps - 1)]] })),
  'after-payout': (steps) => [
    // Four checks have passed since the paid period. The island fakes until the next challenge.
    { stays: [[faking(steps, ({ payableTokens, periods }) => Number(payableTokens > 0 && periods[0]?.passed === 4))]] },
  ],
  'after-pause': (steps) =>
    [0.002, 0.01, 0.03].map((share) => ({ stays: [[honest(Math.floor(steps / 3))], [faking(share * steps)]] })),
  'new-keys': (steps) =>
    [1, 4, 30, Math.floor(steps / 3)].flatMap((first) =>
      [0.1, 1].map((share) => ({ stays: [[honest(first), faking(share * first)]] })),
    ),
  crashing: (steps) =>
    (['stays', 'leaves'] as const).flatMap((crashes) => [
      ...[0.02, 0.04, 0.1, 0.4].map((share) => ({ crashes, stays: [[honest(1), faking(steps - 1, share)]] })),
      ...[4, 30, Math.floor(steps / 3)].map((first) => ({ crashes, stays: [[honest(first), faking(first)]] })),
    ]),
};

/** These save so little that a check seldom proves them. */
const SUBTLE = ['truncated-10', 'truncated-3', 'skipped-block'];

/** Skips as much of the backward pass, which is half of a LoRA step, as still looks like rounding. */
const AS_ROUNDING: Shortcut = {
  id: 'calculated shortcut',
  saved: MAX_ROUNDING_SHARE / 2,
  checks: [{ verdict: 'inconclusive', distance: 1, roundingShare: MAX_ROUNDING_SHARE }],
};

export const simulationsOf = (job: GpuJob): readonly Simulation[] =>
  Object.values(RELIABILITY).map((reliability) => new Simulation(chancesOf(job, reliability), seededRandom(1)));

function declaring(measured: readonly MeasuredShortcut[], declared: readonly string[]): readonly Shortcut[] {
  return measured.flatMap(({ id, saved, judged }) =>
    declared.map((name) => ({
      id: `${id} as ${name}`,
      saved,
      checks: judged(DECLARED[name as keyof typeof DECLARED]),
    })),
  );
}

export function detection(measured: readonly MeasuredShortcut[], lives: number): readonly Figure[] {
  const faked = measured.filter(({ id }) => ['copied', 'stale', 'truncated-50', 'half-backward'].includes(id));
  const figures = faked.map((each) => {
    const [shortcut] = declaring([each], ['bfloat16']);
    const percents = JOBS.map((job) => {
      const strategy = { shortcut: shortcut!, stays: [[faking(job.steps, 0.1)]] };
      const caught = (simulation: Simulation): number =>
        Array.from({ length: lives }, () => simulation.live(strategy)).filter((life) => life.isCaughtUnpaid).length;
      return (100 * Math.min(...simulationsOf(job).map(caught))) / lives;
    });
    const note = `simulated; ${JOBS.map(({ id }, i) => `${id} ${percents[i]!.toFixed(1)} %`).join(', ')}`;
    return { id: `verification.detection.${each.id}`, value: Math.min(...percents), unit: '%', note };
  });
  const { value, note } = figures[0]!;
  return [
    { id: 'verification.detection', value, unit: '%', target: '≥ 95', met: value >= 95, note: `copied; ${note}` },
    ...figures.slice(1).map((figure) => ({ ...figure, target: null, met: null })),
  ];
}

export function cheatingGain(measured: readonly MeasuredShortcut[], lives: number): readonly Figure[] {
  const jobs = JOBS.map((job) => ({ ...job, simulations: simulationsOf(job) }));
  const best = (id: string, shortcuts: readonly Shortcut[], plansOf: (steps: number) => readonly Plan[]): Figure => {
    const gains = jobs.map(({ id: job, steps, simulations }) => {
      const all = plansOf(steps).flatMap((plan) =>
        shortcuts.flatMap((shortcut) =>
          simulations.map((each) => ({ job, shortcut, gain: each.gainOf({ ...plan, shortcut }, lives) })),
        ),
      );
      return all.reduce((a, b) => (b.gain > a.gain ? b : a));
    });
    const { gain: value, shortcut } = gains.reduce((a, b) => (b.gain > a.gain ? b : a));
    const note = `simulated; ${shortcut.id}; ${gains.map(({ job, gain }) => `${job} ${gain.toFixed(3)}`).join(', ')}`;
    return { id: `verification.cheating-gain.${id}`, value, unit: 'of honest profit', target: null, met: null, note };
  };
  const named = (ids: readonly string[]): readonly MeasuredShortcut[] => measured.filter(({ id }) => ids.includes(id));
  // The widest tolerance can only help these shortcuts.
  const gross = declaring(named(['copied', 'truncated-50', 'half-backward']), ['embedded-int8']);
  const always = (steps: number): readonly Plan[] => [0.2, 1].map((share) => ({ stays: [[faking(steps, share)]] }));
  const figures = [
    ...Object.entries(PLANS).map(([id, plansOf]) => best(id, gross, plansOf)),
    best('stale', declaring(named(['stale']), ['embedded-int8']), PLANS.throughout!),
    best('as-rounding', [AS_ROUNDING], (steps) =>
      [0.2, 0.25, 0.3].map((share) => ({ stays: [[faking(steps, share)]] })),
    ),
    ...Object.entries(DECLARED).flatMap(([name, declared]) => {
      const tolerance = Math.min(...measured[0]!.judged(declared).map((check) => check.tolerance));
      // Tokens' gradients are about orthogonal, so a distance d allows leaving out a share d² of them.
      const checks = [{ verdict: 'passed', distance: tolerance }] as const;
      return [
        best(`inconclusive.${name}`, declaring(named(SUBTLE), [name]), always),
        best(`within-tolerance.${name}`, [{ id: 'calculated shortcut', saved: tolerance ** 2, checks }], always),
      ];
    }),
  ];
  const { id, value, unit } = figures.reduce((a, b) => (b.value > a.value ? b : a));
  const note = `simulated; the best is ${id.replace('verification.cheating-gain.', '')}`;
  return [{ id: 'verification.cheating-gain', value, unit, target: '< 1', met: value < 1, note }, ...figures];
}
