/** Compares today's parameters with the snapshots that scripts/generate/write-release-arguments.ts took of each release. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { brokenCalls, type Signatures, signaturesOf } from './arguments.ts';
import { copyAsPacked } from './packed.ts';
import { publicNames } from './released-modules.ts';
import { fixturesOf, RELEASES } from './releases.ts';

const ADVICE = 'Released calls must keep working: make the new argument optional, or add a wrapper to deprecated/';

const snapshotOf = ({ commit }: { readonly commit: string }): Signatures =>
  JSON.parse(readFileSync(path.join(fixturesOf(commit), 'arguments.json'), 'utf8'));

const packed = mkdtempSync(path.join(tmpdir(), 'heliotrope-packed-'));
let current: Signatures;
beforeAll(() => {
  copyAsPacked(packed);
  current = signaturesOf(packed, publicNames('module', RELEASES), RELEASES.map(snapshotOf));
});
afterAll(() => rmSync(packed, { recursive: true }));

// 0.1.0 has no public modules.
it.each(RELEASES.slice(1))('accepts the arguments that $version accepted', (release) => {
  const released = snapshotOf(release);
  expect(Object.keys(released).length).toBeGreaterThan(0);
  // No user doc shows `openRun`.
  const broken = brokenCalls(released, current).filter((call) => !call.includes('#openRun:'));
  expect(broken, ADVICE).toEqual([]);
});
