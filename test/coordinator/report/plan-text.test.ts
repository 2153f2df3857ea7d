import { expect, it } from 'vitest';
import { findPlan, groupOf, judge, MEASURED_NUMBERS_PER_S, type Question } from '../../../src/api/plan/index.ts';
import { checkOuter } from '../../../src/coordinator/config/checks/outer-checks.ts';
import { parseRunFile, resolveJob } from '../../../src/coordinator/config/run-file.ts';
import { planLines } from '../../../src/coordinator/report/plan-text.ts';

const question: Question = {
  model: { parameters: 1e9 },
  until: { tokens: 2e10 },
  groups: [groupOf({ count: 4, devices: 8 }, {}, 0)],
  host: { bitsPerS: 1e10, numbersPerS: MEASURED_NUMBERS_PER_S },
  goal: 'time',
};
const plan = findPlan(question)!;
const verdict = judge(question, plan);

it.each(['rounds', 'delayed', 'decoupled'] as const)('prints settings that are valid in a run file: %s', (kind) => {
  const fragments = kind === 'decoupled' ? 8 : 1;
  const planned = { ...plan, innerSteps: 60, overlapSteps: 3, exchange: { kind, fragments, codec: 'int4' } as const };
  const line = planLines(question, planned, verdict).find((text) => text.includes('outer: '))!;
  const job = resolveJob(parseRunFile(`data: a\n${line.slice(line.indexOf('outer: '))}`, 'f'), 'f');
  checkOuter(job);
  expect(job.outer).toMatchObject({ innerSteps: 60, fragments, upCodec: 'int4', oneStepDelay: kind === 'delayed' });
});

it('names the topology, and why it is better', () => {
  const groups = [groupOf({ count: 16 }, {}, 0)];
  const narrow = { ...question, groups, host: { ...question.host, bitsPerS: 1e9 } };
  const found = findPlan(narrow)!;
  const lines = planLines(narrow, found, judge(narrow, found)).join('\n');
  expect(lines).toMatch(/outer: .*topology: butterfly \}/);
  expect(lines).toMatch(/an exchange takes [\d.]+ seconds, against [\d.]+ seconds through the coordinator/);
});

it('begins with the verdict', () => {
  expect(planLines(question, plan, verdict)[0]).toMatch(
    /^Yes: 1 B parameters and 20 B tokens take 4 islands \(8 H100 each\) [\d.]+ hours, and end \d\.\d % above the loss of one cluster\.$/,
  );
});

const large = (islands: object, bitsPerS = question.host.bitsPerS): readonly string[] => {
  const groups = [groupOf({ count: 20, ...islands }, {}, 0)];
  const host = { ...question.host, bitsPerS };
  const asked = { ...question, model: { parameters: 107e9 }, until: { tokens: 2.14e12 }, groups, host };
  const found = findPlan(asked)!;
  return planLines(asked, found, judge(asked, found));
};

it('mentions a faster alternative, with its deadline and its cost', () => {
  const lines = large({}, 1e9);
  expect(lines[0]).toMatch(/^Yes, with 10 of the 20: .* take 10 islands \(32 H100 each\) 133 days, /);
  expect(lines[1]).toMatch(
    /^ {2}sooner +15 islands 86 days \(--deadline 87d\), and end 5\.1 % above the loss of one cluster$/,
  );
  expect(lines.join('\n')).toMatch(/8 times as fast .*, 20 islands would take 72 days, and end 4\.2 % above the loss/);
  expect(lines.join('\n')).toMatch(
    /workers +35 merge workers.*\n +bucket +[\d.]+ TB\n +ranks +per island, 32 .*\n +computing +\d+.%/,
  );
});

it('starts with a negative verdict if training takes years, then suggests remedies', () => {
  const [first, second, third] = large({ uplinkMbitPerS: 20, hoursPerDay: 7 });
  expect(first).toMatch(/^Not in practice: .* take 4 islands \(32 H100 each\) 3\.1 years at the soonest, /);
  expect(second).toMatch(/^ {2}would work +with links 4 times as fast: 18 islands/);
  expect(third).toMatch(/^ +with a model of 10 B parameters on the same devices: 16 islands/);
});

it('says that a faster coordinator would lower the loss, if it would not shorten the run', () => {
  const home = { count: 20, device: 'rtx-4090', uplinkMbitPerS: 40, downlinkMbitPerS: 250, hoursPerDay: 7 } as const;
  const asked = { ...question, model: { parameters: 7e9 }, until: { tokens: 1.4e11 }, groups: [groupOf(home, {}, 0)] };
  const found = findPlan(asked)!;
  const lines = planLines(asked, found, judge(asked, found)).join('\n');
  expect(lines).toMatch(/sooner +20 islands 22 days .* 6\.9 % above/);
  expect(lines).toMatch(/19 islands would take 24 days, and end 4\.2 % above .*, instead of 6\.9 % without\./);
});

function linesFor(parameters: number, islands: Parameters<typeof groupOf>[0]): string {
  const until = { tokens: 20 * parameters };
  const asked = { ...question, model: { parameters }, until, groups: [groupOf(islands, {}, 0)] };
  const found = findPlan(asked)!;
  return planLines(asked, found, judge(asked, found)).join('\n');
}

it('suggests the next smaller size for a model that barely exceeds the cards', () => {
  const islands = { count: 8, device: 'rtx-4090' } as const;
  expect(linesFor(9e9, islands)).toMatch(/^Yes/);
  expect(linesFor(10e9, islands)).toMatch(/^No: .*would work +with a model of 9 B parameters/s);
});

it('warns about comparisons of loss only if there are several islands to compare', () => {
  expect(linesFor(1e6, { count: 1 })).toMatch(/far outside the scaling law's range \(.*\)\.\n/);
  expect(linesFor(1e6, { count: 4 })).toContain('The comparisons of loss');
});
