/** Starts `heliotrope dashboard` on a runs folder and a signed-in browser, for tests, benchmarks and screenshots. */
import { spawn } from 'node:child_process';
import path from 'node:path';
import { buildWeb } from '../build/build-web.mjs';
import { launchChromium } from './launch-chromium.mjs';

const root = path.resolve(import.meta.dirname, '../..');
const cli = process.env.TEST_CLI ?? 'src/cli/main.ts';

/** @throws Error when Chromium is not installed; `npm test` installs it where it can */
export async function openDashboard(runs) {
  await buildWeb();
  const browser = await launchChromium();
  let host = await start(runs, 0);
  const { origin, hash } = new URL(host.link);
  const signed = await fetch(`${origin}/v1/session`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', origin },
    body: JSON.stringify({ code: hash.replace('#open=', '') }),
  });
  const [name, value] = (signed.headers.get('set-cookie') ?? '').split(';')[0].split('=');
  return {
    origin,
    browser,
    /** Fetches JSON from the API. */
    async ask(at) {
      const response = await fetch(`${origin}${at}`, { headers: { cookie: `${name}=${value}` } });
      if (!response.ok) throw new Error(`${at}: ${response.status} ${await response.text()}`);
      return response.json();
    },
    /** Opens a page in a new browser context with these Playwright options. */
    async open(options = {}) {
      const context = await browser.newContext(options);
      await context.addCookies([{ name, value, url: origin }]);
      return context.newPage();
    },
    endHost: () => host.end(),
    /** Restarts the host on the same port, as after a crash. */
    async startHost() {
      host = await start(runs, Number(new URL(origin).port));
    },
    async close() {
      await browser.close();
      await host.end();
    },
  };
}

async function start(runs, port) {
  const child = spawn(process.execPath, [cli, '--runs', runs, 'dashboard', '--port', String(port)], {
    cwd: root,
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  const ended = new Promise((resolve) => child.once('exit', resolve));
  const link = await new Promise((resolve, reject) => {
    child.stdout.on('data', (text) => {
      const found = /https?:\/\/\S+/.exec(String(text));
      if (found !== null) resolve(found[0]);
    });
    ended.then((code) => reject(new Error(`heliotrope dashboard exited with status ${code}.`)));
  });
  return {
    link,
    async end() {
      child.kill('SIGTERM');
      await ended;
    },
  };
}
