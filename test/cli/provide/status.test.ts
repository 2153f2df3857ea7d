import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { status } from '../../../src/cli/commands/status.ts';
import { readSiteFile } from '../../../src/energy/provider/site-file.ts';
import { OverviewReader, runningStatus } from '../../../src/energy/provider-page/overview.ts';
import { writePageAddress } from '../../../src/energy/provider-page/page-address.ts';
import { explainedStatus } from '../../../src/exchange/protocol/status.ts';

/** A machine whose island was started with `join --site`, with a file outside the state folder. */
function machine(hasEnded: boolean) {
  const state = mkdtempSync(path.join(tmpdir(), 'heliotrope-status-'));
  onTestFinished(() => rmSync(state, { recursive: true }));
  const folder = path.join(state, 'site');
  mkdirSync(folder);
  const writeSite = (file: string, name: string, mode: string): string => {
    writeFileSync(file, `name: ${name}\nlocation: { latitudeDeg: 48, longitudeDeg: 8 }\npolicy: { mode: ${mode} }`);
    return file;
  };
  const siteFile = writeSite(path.join(state, 'my lab.yaml'), 'lab', 'always');
  const standing = explainedStatus('away', 'paused-by-owner', null);
  const saved = { site: 'lab', siteFile, atMs: Date.now(), standing, powerW: 0, hasEnded };
  writeFileSync(path.join(folder, 'standing.json'), JSON.stringify(saved));
  const shown = async (json = false): Promise<string> => {
    const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
    try {
      await status(undefined, { json, runs: state, environment: { HELIOTROPE_HOME: state } });
      return write.mock.calls.map(([text]) => text).join('');
    } finally {
      write.mockRestore();
    }
  };
  return { folder, siteFile, shown, writeOwn: () => writeSite(path.join(folder, 'site.yaml'), 'attic', 'off') };
}

it("describes the running island's site file while the page shows another", async () => {
  const { folder, siteFile, shown, writeOwn } = machine(false);
  const reader = new OverviewReader(readSiteFile(writeOwn()), folder);
  const overview = reader.read({ status: runningStatus(folder, Date.now()) }, Date.now());
  const page = createServer((_, response) => response.end(JSON.stringify({ overview }))).listen(0, '127.0.0.1');
  onTestFinished(() => void page.close());
  await once(page, 'listening');
  writePageAddress(folder, { port: (page.address() as AddressInfo).port, token: 't', isOnNetwork: false });
  const text = await shown();
  expect(text).toMatch(/^lab: .*Mode: +always\n/s);
  expect(text).toContain(`Site file:  ${siteFile}\n`);
  expect(JSON.parse(await shown(true))).toMatchObject({ site: 'lab', overview: { name: 'lab', mode: 'always' } });
});

it('suggests only a site file that exists', async () => {
  const { siteFile, shown, writeOwn } = machine(true);
  expect(await shown()).toContain(`join LINK --site '${siteFile}'\n`);
  rmSync(siteFile);
  expect(await shown()).toMatch(/Its site file no longer exists\. `.*provide` writes one/);
  const own = writeOwn();
  expect(await shown()).toContain(`join LINK --site ${own}\n`);
});
