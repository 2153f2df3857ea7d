import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { readSiteFile } from '../../../src/energy/provider/site-file.ts';
import { saveSite } from '../../../src/energy/provider-page/save-site.ts';
import { formOf, revisionOf, type SiteForm } from '../../../src/energy/provider-page/site-form.ts';

const FRESNO = 'location: { latitudeDeg: 36.75, longitudeDeg: -119.77 }\npolicy: { mode: always }\n';

async function saved(text: string, change: Partial<SiteForm>) {
  const folder = mkdtempSync(path.join(tmpdir(), 'grid-region-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const file = path.join(folder, 'site.yaml');
  writeFileSync(file, text);
  const site = readSiteFile(file);
  await saveSite(file, { ...formOf(site), ...change }, revisionOf(site));
  return { text: readFileSync(file, 'utf8'), intensity: readSiteFile(file).grid.intensity };
}

it('leaves an existing Californian home without a signal until its owner chooses one', async () => {
  expect((await saved(FRESNO, {})).text).toBe(FRESNO);
  expect((await saved(FRESNO, { gridRegion: 'PGE' })).intensity).toMatchObject({ kind: 'midas', region: 'PGE' });
});

it("changes or removes a region, and keeps an owner's own source", async () => {
  const midas = `${FRESNO}grid:\n  intensity: { kind: midas, region: PGE, fallback: [ { kind: constant, gPerKWh: 200 } ] }\n`;
  expect((await saved(midas, { gridRegion: 'SCE' })).text).toBe(midas.replace('PGE', 'SCE'));
  expect((await saved(midas, { gridRegion: 'GB' })).intensity.kind).toBe('gb-carbon-intensity');
  expect((await saved(midas, { gridRegion: 'none' })).intensity).toEqual({ kind: 'constant', gPerKWh: 475 });
  const own = `${FRESNO}grid: { intensity: { kind: constant, gPerKWh: 200 } }\n`;
  expect((await saved(own, { gridRegion: 'PGE' })).text).toBe(own);
});
