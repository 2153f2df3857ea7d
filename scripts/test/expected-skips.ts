/** The tests that may be skipped under CI=true. Any other skip fails the run: it means that a test silently never runs. */
import { existsSync } from 'node:fs';

export interface SkippedTest {
  /** Relative to the repository's root, with forward slashes. */
  readonly file: string;
  /** The titles of the test and its suites, joined by spaces. */
  readonly name: string;
}

export interface ExpectedSkip {
  /** Every file if absent. */
  readonly file?: string;
  /** Every test of the file if absent. */
  readonly name?: RegExp;
  /** Always if absent. */
  readonly when?: boolean;
  readonly reason: string;
}

const NO_ENERGY_DATA = {
  when: process.env.HELIOTROPE_ENERGY_DATA === undefined,
  reason: 'The data set is not in the repository; HELIOTROPE_ENERGY_DATA names its folder.',
};
const NO_MOUNT = { reason: 'Mounting a small disk needs root and CAP_SYS_ADMIN.' };

/** For Linux, which the full suites need. */
export const EXPECTED_SKIPS: readonly ExpectedSkip[] = [
  { name: /\[soak\]/, when: process.env.HELIOTROPE_SOAK !== '1', reason: 'Runs in `npm run test:soak`.' },
  { file: 'test/energy/home/citylearn.test.ts', ...NO_ENERGY_DATA },
  { file: 'test/energy/sun/pvwatts.test.ts', name: /8,760 hours/, ...NO_ENERGY_DATA },
  { file: 'test/e2e/bad-input.test.ts', name: /read-only disk|full disk|disk fills up/, ...NO_MOUNT },
  { file: 'test/host/community/interruptions.test.ts', name: /full disk/, ...NO_MOUNT },
  { file: 'test/host/community/full-disk.test.ts', ...NO_MOUNT },
  { file: 'test/host/fault-isolation.test.ts', name: /fills its disk/, ...NO_MOUNT },
  {
    file: 'test/e2e/bad-input.test.ts',
    name: /without write permission/,
    when: process.getuid?.() === 0,
    reason: 'Root may write to every folder.',
  },
  { file: 'test/e2e/lan.test.ts', name: /announces its name/, reason: 'Some networks have no multicast.' },
  { file: 'test/e2e/real-base.test.ts', reason: 'The Hugging Face Hub may be unreachable.' },
  {
    file: 'test/e2e/service.test.ts',
    name: /^the systemd units/,
    when: !existsSync('/usr/bin/systemd-analyze'),
    reason: 'The tests do not install an init system.',
  },
  {
    file: 'test/exchange/outer/codecs.test.ts',
    name: /int2.* idempotent/,
    reason: 'Each round trip shrinks the levels of int2.',
  },
  {
    file: 'test/coordinator/store/store.test.ts',
    name: /in SQLite .*(two runs share|many runs open it)/,
    reason: 'Runs never share a SQLite file.',
  },
  {
    file: 'test/real/akash.test.ts',
    name: /reads the same from /,
    reason: 'Only valid examples with one service apply.',
  },
  { file: 'test/real/webgpu-node.test.ts', when: process.arch !== 'x64', reason: 'The software GPU needs x64.' },
];

export const unexpectedSkips = (
  skipped: readonly SkippedTest[],
  expected: readonly ExpectedSkip[] = EXPECTED_SKIPS,
): readonly SkippedTest[] =>
  skipped.filter(
    (test) =>
      !expected.some(
        ({ file = test.file, name = /^/, when = true }) => when && file === test.file && name.test(test.name),
      ),
  );
