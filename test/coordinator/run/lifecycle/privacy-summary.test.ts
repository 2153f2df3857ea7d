import { describe, expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../../../src/coordinator/config/run-file.ts';
import type { Event } from '../../../../src/coordinator/core/events.ts';
import { initialState } from '../../../../src/coordinator/core/lifecycle/phases.ts';
import { privacySummary } from '../../../../src/coordinator/run/lifecycle/privacy-summary.ts';
import { transition } from '../../../../src/coordinator/state-machine.ts';
import { NO_PROGRESS } from '../../../../src/exchange/protocol/messages.ts';
import { seededRandom } from '../../../../src/util/random.ts';
import { settingsFor, World } from '../../world.ts';

const jobOf = (more: string) =>
  resolveJob(parseRunFile(`data: { table: t.csv, target: t, private: true }\n${more}`, 'run.yaml'), 'run');

describe('the ε of DP-SGD in a summary', () => {
  const job = jobOf('islands: 2\ninner: { differentialPrivacy: { epsilon: 4 } }');
  const settings = settingsFor({}, { expectedIslands: 2, evaluation: { everyMerges: 10, parts: 0 } });
  const summaryAfter = (...events: Event[]) =>
    privacySummary(
      job,
      events.reduce((state, event) => transition(settings, state, event, 0).state, initialState(settings)),
    );
  const joins = (island: string): Event[] => [
    { kind: 'joined', island, key: island, invitation: null, holds: [] },
    { kind: 'ready', island, restored: null },
  ];
  const spends = (island: string, epsilon: number): Event => ({
    kind: 'progress',
    island,
    progress: { ...NO_PROGRESS, tokens: 8, epsilon },
  });
  const begun = [...joins('north'), ...joins('south'), spends('north', 1), spends('south', 1.5)];
  const restarted: Event[] = [...begun, { kind: 'recovered', trainedMs: 0 }, ...joins('north'), spends('north', 2)];

  it('is the largest that a site reported', () => {
    expect(summaryAfter(...begun)).toEqual({ examplePrivacy: { epsilon: 1.5, delta: 1e-5 } });
  });

  it('is the budget if a site has not trained since the host crashed, and says so', () => {
    const returned: Event[] = [...joins('south'), { kind: 'progress', island: 'south', progress: NO_PROGRESS }];
    for (const events of [restarted, [...restarted, ...returned]])
      expect(summaryAfter(...events)).toEqual({
        examplePrivacy: { epsilon: 4, delta: 1e-5 },
        privacyNotes: [expect.stringMatching(/upper bound: the whole budget is counted for south, whose/)],
      });
  });

  it('is exact again once that site reports', () => {
    expect(summaryAfter(...restarted, ...joins('south'), spends('south', 2.5))).toEqual({
      examplePrivacy: { epsilon: 2.5, delta: 1e-5 },
    });
  });

  it('warns if a new name may be a site that lost its ledger', () => {
    expect(summaryAfter(...begun, ...joins('west'), spends('west', 1)).privacyNotes).toEqual([
      expect.stringMatching(/3 names trained, and the run expects 2: .* may have spent more/),
    ]);
  });
});

it('site-level DP counts the rounds that a sampled site was in under another key', () => {
  const job = jobOf(`islands: 4
outer: { sampling: { sites: 3 }, secureAggregation: {}, differentialPrivacy: { epsilon: 5, noiseMultiplier: 2 } }`);
  const { sampling, secureAggregation, differentialPrivacy } = job.outer;
  const outer = { innerSteps: 5, sampling: { ...sampling!, spare: 0 }, secureAggregation, differentialPrivacy };
  const run = (steps: number) =>
    new World({
      settings: settingsFor(outer, { steps, expectedIslands: 4 }),
      islands: 4,
      random: seededRandom(1, 5),
      chances: {},
      stepMs: () => 100,
      lies: {
        'island-1': { says: (said) => [said.kind === 'ready' ? { ...said, otherKeyRounds: 3 } : said] },
      },
    }).run(900_000);
  // Four rounds cost ε 4.73, and five 5.37 (test/e2e/secure-aggregation.test.ts).
  const { state, merges } = run(15);
  expect(merges).toHaveLength(3);
  expect(privacySummary(job, state).privacy).toMatchObject({ sums: 4, epsilon: expect.closeTo(4.73, 1) });
  const joined = run(100).merges.filter(({ weights }) => weights.some(({ island }) => island === 'island-1'));
  expect(joined).toHaveLength(1);
});
