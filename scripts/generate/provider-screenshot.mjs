/** Takes the manual's picture of the provider's page: a home with a simulated meter, at noon, that trains a small run. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { buildWeb } from '../build/build-web.mjs';
import { launchChromium } from '../test/launch-chromium.mjs';

const root = path.resolve(import.meta.dirname, '../..');
/** As evcc reports it, in watts. */
const METER = { pvPower: 4_200, homePower: 900, grid: { power: -3_300 }, battery: { power: 0, soc: 100 } };
const RUN = { name: 'novel', data: path.join(root, 'data/austen/persuasion.txt'), stop: { steps: 1_000 }, islands: 1 };

function siteAtNoon(meterPort) {
  const offsetH = 12 - new Date().getUTCHours();
  // The names of these zones have the opposite sign.
  const timeZone = `Etc/GMT${offsetH > 0 ? '' : '+'}${-offsetH}`;
  return {
    location: { latitudeDeg: 30, longitudeDeg: 15 * offsetH, timeZone },
    solar: { arrays: [{ peakW: 9_000, tiltDeg: 30, azimuthDeg: 180 }] },
    battery: { capacityWh: 10_000, chargeW: 5_000, dischargeW: 5_000 },
    weather: { kind: 'clear-sky' },
    meters: [{ template: 'evcc', host: '127.0.0.1', port: meterPort }],
    machine: { device: 'cpu', threads: 1, trainW: 300 },
    policy: { startDelayS: 0 },
  };
}

export async function shootProvider(file) {
  await buildWeb();
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-home-'));
  const meter = createServer((_, response) => response.end(JSON.stringify(METER))).listen(0, '127.0.0.1');
  await once(meter, 'listening');
  mkdirSync(path.join(folder, 'site'));
  writeFileSync(path.join(folder, 'site/site.yaml'), JSON.stringify(siteAtNoon(meter.address().port)));
  writeFileSync(path.join(folder, 'run.yaml'), JSON.stringify(RUN));
  const children = [];
  /** Resolves with the first match in the command's output. */
  const start = (args, pattern) =>
    new Promise((resolve, reject) => {
      const env = { ...process.env, HELIOTROPE_HOME: folder };
      const child = spawn(process.execPath, [path.join(root, 'src/cli/main.ts'), ...args], { cwd: folder, env });
      let output = '';
      for (const stream of [child.stdout, child.stderr])
        stream.on('data', (text) => {
          output += text;
          if (pattern.test(output)) resolve(pattern.exec(output)[1]);
        });
      children.push({ child, ended: once(child, 'exit').then(() => reject(new Error(output))) });
    });
  const browser = await launchChromium();
  try {
    const invitation = await start(['serve', 'run.yaml', '--port', '0', '--no-lan'], /join '(http[^']+)'/);
    const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, reducedMotion: 'reduce' });
    page.setDefaultTimeout(120_000);
    await page.goto(await start(['provide', '--page', '--port', '0'], /(http\S+#open=\S+)\n/));
    await page.getByLabel('Invitation').fill(invitation);
    await page.getByLabel('Download PyTorch').uncheck();
    await page.getByRole('button', { name: 'Join', exact: true }).click();
    await page.locator('[data-figure="Merged work today"]', { hasText: /^[1-9]/ }).waitFor();
    await page.locator('[role=progressbar]:not([aria-valuenow="0"])').waitFor();
    // The history of a new home is nearly empty.
    const { y } = await page.getByRole('heading', { name: 'History' }).boundingBox();
    await page.screenshot({ path: file, fullPage: true, clip: { x: 0, y: 0, width: 1280, height: y - 28 } });
  } finally {
    await browser.close();
    for (const { child, ended } of children.toReversed()) await (child.kill() && ended);
    meter.close();
    rmSync(folder, { recursive: true, force: true });
  }
}
