import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { readOverride } from '../../../src/energy/provider/inputs/manual-override.ts';
import { readSiteStatus, type SiteStatus } from '../../../src/energy/provider/status-file.ts';
import { explainedStatus } from '../../../src/exchange/protocol/status.ts';
import { OwnHome } from '../../../src/host/live/live-run.ts';

/** Controlling the host machine's own island from the dashboard. */

const SITE = 'location: { latitudeDeg: 48, longitudeDeg: 7.85 } # the attic\npolicy: { mode: always }\n';
let folder = '';
beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-own-home-'));
  writeFileSync(path.join(folder, 'site.yaml'), SITE);
});
afterEach(() => rmSync(folder, { recursive: true, force: true }));

function living(change: Partial<SiteStatus> = {}): OwnHome {
  const shown: SiteStatus = {
    ...{ site: 'home', siteFile: path.join(folder, 'site.yaml'), part: { run: 'novel-1a2b', island: 'attic' } },
    ...{ atMs: Date.now(), standing: explainedStatus('training', 'at-work', null), powerW: 200, meters: 0 },
    ...change,
  };
  writeFileSync(path.join(folder, 'standing.json'), JSON.stringify(shown));
  expect(readSiteStatus(folder)).toEqual(shown);
  return new OwnHome(folder, 'novel-1a2b');
}

describe('the island of this machine’s home', () => {
  it('can be paused, drained and resumed, as with the CLI', () => {
    const home = living();
    expect(home.of('attic')).toEqual({ may: ['pause', 'drain', 'mode'], mode: 'always' });
    for (const what of ['pause', 'drain'] as const) {
      home.steer({ kind: 'island', island: 'attic', what });
      expect(readOverride(folder)).toEqual({ kind: what, untilMs: null });
      expect(home.of('attic').may).toEqual(['resume', 'mode']);
    }
    home.steer({ kind: 'island', island: 'attic', what: 'resume' });
    expect(readOverride(folder)).toBeNull();
  });

  it('changes only the mode in its site file', () => {
    const home = living();
    home.steer({ kind: 'mode', island: 'attic', mode: 'off' });
    expect(readFileSync(path.join(folder, 'site.yaml'), 'utf8')).toBe(SITE.replace('always', 'off'));
    expect(home.of('attic').mode).toBe('off');
    // This site has no solar panels.
    expect(() => home.steer({ kind: 'mode', island: 'attic', mode: 'sun-only' })).toThrow(/no solar panels/);
    expect(home.of('attic').mode).toBe('off');
  });
});

it.each<[string, Partial<SiteStatus>]>([
  ['with another name', { part: { run: 'novel-1a2b', island: 'cellar' } }],
  ['of another run', { part: { run: 'novel-ffff', island: 'attic' } }],
  ['that is in no run', { part: null }],
  ['that ended an hour ago', { atMs: Date.now() - 3_600_000 }],
])('an island %s cannot be controlled here', (_, change) => {
  const home = living(change);
  expect(home.of('attic')).toEqual({ may: [], mode: null });
  expect(() => home.steer({ kind: 'island', island: 'attic', what: 'pause' })).toThrow(/controlled by its owner/);
  expect(readOverride(folder)).toBeNull();
});
