/** Compares today's parameters with the snapshots that scripts/generate/write-release-arguments.ts took of each release. */

import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { brokenCalls, type Signatures, signaturesOf } from './arguments.ts';
import { copyAsPacked } from './packed.ts';
import { ENTRY_POINTS, publicNames } from './released-modules.ts';
import { fixturesOf, RELEASES } from './releases.ts';

const ADVICE = 'Released calls must keep working: make the new argument optional';

/** Only the modules that the manual shows are promised. */
const isDocumented = ([name]: readonly [string, unknown]): boolean =>
  Object.values(ENTRY_POINTS).includes(name.split('#')[0]!);

function snapshotOf({ commit }: { readonly commit: string }): Signatures {
  const all: Signatures = JSON.parse(readFileSync(path.join(fixturesOf(commit), 'arguments.json'), 'utf8'));
  return Object.fromEntries(Object.entries(all).filter(isDocumented));
}

const packed = mkdtempSync(path.join(tmpdir(), 'heliotrope-packed-'));
let current: Signatures;
beforeAll(() => {
  copyAsPacked(packed);
  current = signaturesOf(
    packed,
    new Map([...publicNames('module', RELEASES)].filter(isDocumented)),
    RELEASES.map(snapshotOf),
  );
});
afterAll(() => rmSync(packed, { recursive: true }));

// 0.1.0 has no public modules.
it('accepts the arguments that each release accepted', () => {
  const snapshots = RELEASES.slice(1).map(snapshotOf);
  expect(snapshots.flatMap(Object.keys).length).toBeGreaterThan(0);
  for (const released of snapshots) expect(brokenCalls(released, current), ADVICE).toEqual([]);
});
