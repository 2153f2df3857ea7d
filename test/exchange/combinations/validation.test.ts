import { spawnSync } from 'node:child_process';
import { existsSync, rmSync } from 'node:fs';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { combinationNotices } from '../../../src/coordinator/config/checks/combination-checks.ts';
import { checkOuter } from '../../../src/coordinator/config/checks/outer-checks.ts';
import { checkRl } from '../../../src/coordinator/config/checks/rl-checks.ts';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { type JoiningIsland, joinNotices } from '../../../src/coordinator/features/combinations/server.ts';
import { detectsSlowDownlinks } from '../../../src/coordinator/features/slow-links/slow-downlinks.ts';
import { whyUnverifiable } from '../../../src/coordinator/run/verification/verifiable.ts';
import { CONFLICTS } from '../../../src/exchange/combinations/conflicts.ts';
import { FEATURES, NOT_SYNCHRONOUS, RUN_FEATURES } from '../../../src/exchange/combinations/features.ts';
import { whyOff } from '../../../src/exchange/combinations/lookup.ts';
import { isSynchronous } from '../../../src/exchange/outer/round-properties.ts';
import { isPlainRounds } from '../../../src/exchange/outer/settings.ts';
import { upCodecsOf } from '../../../src/exchange/outer/up-codecs.ts';
import { pyTorchReason } from '../../../src/exchange/protocol/run-file/requirements.ts';
import type { Job } from '../../../src/exchange/protocol/run-file/run-file.ts';
import { CAPABILITIES } from '../../../src/exchange/protocol/versions.ts';
import { embeddedEngineReason } from '../../../src/island/node/trainer/pytorch-engine.ts';
import { ROOT, scratch } from '../../e2e/command.ts';
import {
  EXAMPLE_IDS,
  type ExampleId,
  isAccepted,
  pairsOf,
  reasonPattern,
  rowsAmong,
  runFileWith,
  withNeeds,
} from './examples.ts';

const folder = scratch();
afterAll(() => rmSync(folder, { recursive: true, force: true }));

const jobWith = (...ids: readonly ExampleId[]): Job =>
  resolveRunFile(JSON.stringify(runFileWith(ids)), 'run.yaml', folder, { place: (named) => named });

function validated(ids: readonly ExampleId[]): Job {
  const job = jobWith(...ids);
  checkRl(job);
  checkOuter(job);
  return job;
}

const featuresOf = (job: Job): readonly ExampleId[] =>
  EXAMPLE_IDS.filter((id) => RUN_FEATURES[id].valueIn(job) !== false);

const PAIRS = pairsOf(EXAMPLE_IDS);
const ACCEPTED = PAIRS.filter(isAccepted).map((pair) => ({ pair, name: pair.join(' + '), job: validated(pair) }));

describe('pairs of run-file features', () => {
  it.each(EXAMPLE_IDS)('the example of %s turns on that feature and its needs, and no other', (id) => {
    expect(featuresOf(validated([id])).toSorted()).toEqual(withNeeds([id]).toSorted());
  });

  it("a refused pair is refused with the table's reason", () => {
    for (const pair of PAIRS.filter((each) => !isAccepted(each))) {
      const rows = rowsAmong(pair).filter(({ outcome }) => outcome === 'refused');
      const [first, second] = pair;
      // Two values of one key cannot be written into one file.
      if (RUN_FEATURES[first].key === RUN_FEATURES[second].key) continue;
      // The data decide the default of data.packing, so training.test.ts checks this pair.
      if (first === 'dpo' && second === 'packing') continue;
      // The schema refuses some pairs first, in its own words and with the key's position.
      const isInSchema = rows.some(({ reportedIn }) => reportedIn !== undefined);
      const reasons = [...rows.map((row) => reasonPattern(row).source), ...(isInSchema ? ['run\\.yaml:\\d+'] : [])];
      expect
        .soft(() => validated(pair), pair.join(' + '))
        .toThrow(
          expect.objectContaining({ code: 'HELIO-1001', what: expect.stringMatching(RegExp(reasons.join('|'), 'i')) }),
        );
    }
  });

  it('an accepted pair gives one notice for each feature that is turned off, and no other', () => {
    for (const { pair, name, job } of ACCEPTED) {
      const rows = rowsAmong(pair).filter(({ reportedIn }) => reportedIn === undefined);
      const expected = [...Map.groupBy(rows, ({ feature }) => feature)].map(([feature, [first]]) =>
        expect.stringMatching(RegExp(`^${FEATURES[feature].name} is off: ${reasonPattern(first!).source}`, 'i')),
      );
      expect.soft(combinationNotices(job), name).toEqual(expected);
    }
  });

  it('the table agrees with the code below it in the import order', () => {
    for (const { pair, name, job } of ACCEPTED) {
      const { outer } = job;
      const adaptive = { ...job, outer: { ...outer, adaptiveRates: true } };
      const actual = {
        synchronous: isSynchronous(outer),
        plainRounds: isPlainRounds(outer),
        adaptiveCompression: upCodecsOf(outer, []).length > 0,
        slowDownlinks: detectsSlowDownlinks(outer),
        embeddedEngine: pyTorchReason(job) === undefined && !withNeeds(pair).includes('external'),
        pyTorchEngine: embeddedEngineReason(job) === undefined && !withNeeds(pair).includes('external'),
      };
      expect.soft(actual, name).toEqual({
        synchronous: !NOT_SYNCHRONOUS.some((id) => withNeeds(pair).includes(id)),
        plainRounds: whyOff('adaptive-rates', adaptive) === undefined,
        adaptiveCompression: whyOff('adaptive-compression', job, ['adaptive-compression']) === undefined,
        slowDownlinks: whyOff('slow-downlinks', job, ['slow-downlinks']) === undefined,
        embeddedEngine: isAccepted([...pair, 'embedded-engine']),
        pyTorchEngine: isAccepted([...pair, 'pytorch-engine']),
      });
    }
  });

  it('site weights are off with the median, but not with the geometric median', () => {
    const job = jobWith('site-weights', 'robust-averaging');
    expect(whyOff('site-weights', job)).toMatchObject({ other: 'robust-averaging' });
    expect(whyOff('site-weights', { ...job, outer: { ...job.outer, averaging: 'geometric-median' } })).toBeUndefined();
  });

  it.each(EXAMPLE_IDS)('verification with %s', (id) => {
    const row = rowsAmong([id, 'verification']).find(({ feature }) => feature === 'verification');
    expect(whyUnverifiable(jobWith(id), 1_000)).toEqual(row && expect.stringMatching(reasonPattern(row)));
  });
});

describe('an island that joins', () => {
  const full: JoiningIsland = {
    host: 'process',
    software: 'heliotrope 0.7.0',
    capabilities: [...CAPABILITIES],
    isVerified: false,
    isRelayed: false,
    isLocal: false,
  };
  const python: JoiningIsland = { ...full, software: 'heliotrope-python 0.8.0' };
  const browser: JoiningIsland = { ...full, host: 'tab' };
  const verified = { ...full, isVerified: true };
  const relayed = { ...full, isRelayed: true };
  const withoutPort = { ...full, capabilities: CAPABILITIES.filter((name) => name !== 'gather') };
  const SLOW_LINKS = /^Adaptive compression is off for some islands/;

  it.each<readonly [readonly ExampleId[], JoiningIsland, readonly RegExp[]]>([
    [['adaptive-overlap', 'butterfly', 'energy-plan'], full, []],
    [['adaptive-overlap'], verified, [SLOW_LINKS]],
    [['adaptive-overlap'], relayed, [/^Adaptive overlap is off for some islands: .* behind a relay/]],
    [['dropout'], verified, [SLOW_LINKS, /^Batch splitting is off/]],
    [['butterfly'], verified, [/^Butterfly all-reduce is not used .*: verified islands upload/, SLOW_LINKS]],
    [['butterfly'], relayed, [/upload to the relay/]],
    [['butterfly'], browser, [/browser islands cannot open a port/]],
    [['butterfly'], withoutPort, [/islands that open no port/]],
    [['energy-plan'], browser, [/^Energy plan is off for some islands: browser islands/]],
    [['butterfly', 'energy-plan'], python, []],
    [['external'], { ...python, isLocal: true }, []],
    [['secure-aggregation'], full, [/^Adaptive compression is off: /, /^Slow-downlink handling is off: /]],
    [['sampling'], full, [/^Adaptive compression is off: /, /^Slow-downlink handling is off: /]],
    [['robust-averaging'], full, [/^Adaptive compression is off: outer.averaging median/]],
    [['secure-aggregation'], { ...full, isLocal: true }, []],
  ])('case %#: a run with %j names what the island cannot use', (ids, island, notices) => {
    expect(joinNotices(jobWith(...ids), island)).toEqual(notices.map((notice) => expect.stringMatching(notice)));
  });

  it('is refused if it is a Python island whose work must be verified', () => {
    expect(() => joinNotices(jobWith(), { ...python, isVerified: true })).toThrow(
      expect.objectContaining({ code: 'HELIO-4006', what: expect.stringMatching(/a Python island does not record/) }),
    );
  });
});

it('the files that the table names exist', () => {
  const files = CONFLICTS.flatMap(({ reportedIn }) => reportedIn ?? []);
  expect(files.filter((file) => !existsSync(path.join(ROOT, file)))).toEqual([]);
});

it('the manual page is current', () => {
  const script = path.join(ROOT, 'scripts/generate/write-combinations.ts');
  const { status, stdout } = spawnSync(process.execPath, [script, '--check'], { encoding: 'utf8' });
  expect(status, stdout).toBe(0);
});
