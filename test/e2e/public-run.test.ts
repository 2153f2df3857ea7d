/** An open run from the first invitation to the published model: a real host, islands, Chromium and transformers. */
import { execFile, execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readdirSync, readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { hostname } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished, vi } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import type { PublicRun } from '../../src/api/schemas/public-run.ts';
import type { LiveRecord } from '../../src/coordinator/report/records.ts';
import { openRun } from '../../src/coordinator/run/lifecycle/open-run.ts';
import { adminTokenOf } from '../../src/coordinator/run-folder/admin-token.ts';
import { readLink, writeLink } from '../../src/exchange/protocol/invitation.ts';
import { RunHost } from '../../src/host/host.ts';
import { endpoint, hub, resetHub, server } from '../data/hub/upload-hub.ts';
import { hostOptions } from '../host/host-options.ts';
import { forkedPython, PYTHON } from '../pytorch/python.ts';
import { SLOW_STEPS } from '../slow-steps.ts';
import { expectAccessible } from '../web/page-checks.ts';
import { run, runWarm, scratch, startWarm, tinyRun } from './command.ts';

const WAIT = { timeout: 300_000, interval: 250 };
const GOAL = 'A small open model of English prose. <img src=x onerror=alert(1)> **stays text**';
const NAME = '<b>Ada</b> Lovelace';
const LOAD = `
import sys
from transformers import AutoModelForCausalLM, AutoTokenizer
model, info = AutoModelForCausalLM.from_pretrained(sys.argv[1], output_loading_info=True)
assert not any(info.values()), info
ids = AutoTokenizer.from_pretrained(sys.argv[1])("she had been so much in the habit of the family", return_tensors="pt").input_ids
print(model(ids, labels=ids).loss.item())`;

async function openRunOnHost() {
  resetHub();
  await once(server.listen(0, '127.0.0.1'), 'listening');
  for (const [name, value] of Object.entries({ HF_ENDPOINT: endpoint(), HF_TOKEN: 'hf_right', HF_HUB_OFFLINE: '' }))
    vi.stubEnv(name, value);
  // No sample may reach the public page.
  vi.stubEnv('TEST_REAL_SAMPLES', '1');
  onTestFinished(() => void [server.close(), vi.unstubAllEnvs()]);
  const folder = scratch();
  const file = tinyRun(folder, 'commons', {
    islands: 1,
    outer: { innerSteps: 10, schedule: 'fixed' },
    stop: { steps: 1_000_000, minutes: 600 },
    checkpoints: { everyMerges: 4, keep: 10 },
    sample: { prompt: 'Confidential prompt', tokens: 8 },
    publish: { page: { goal: GOAL, join: 'Write to ada@example.org.' }, hub: { repo: 'ada/tiny', public: true } },
  });
  const runs = path.join(folder, 'runs');
  const opened = await openRun({ kind: 'file', file, runs });
  const records: LiveRecord[] = [];
  const notices: string[] = [];
  const host = await RunHost.open(
    hostOptions(runs, {
      ...{ folder: opened.folder, isLasting: false, leaseS: 60, waitsForIslands: true },
      emit(_, line) {
        if (line.kind === 'record') records.push(line.record);
        if (line.kind === 'notice') notices.push(line.sentence);
        if (line.kind === 'fault') notices.push(`fault: ${line.what}`);
      },
    }),
  );
  onTestFinished(() => host.close());
  const hosted = await host.begin(opened);
  const life = () => (hosted.stage as typeof hosted.stage & { kind: 'live' }).life;
  const origin = `http://127.0.0.1:${life().served.addresses[0]!.split(':').at(-1)}`;
  const bodies: string[] = [];
  const view = async (): Promise<PublicRun> => {
    // A changed run file ends the cached view, which spares the test its seconds.
    utimesSync(path.join(opened.folder, 'run.yaml'), new Date(), new Date());
    bodies.push(await (await fetch(`${origin}/v1/public/commons`)).text());
    return JSON.parse(bodies.at(-1)!) as PublicRun;
  };
  const join = (name: string, ...args: string[]) =>
    startWarm(
      ['join', ...args, '--threads', '1', '--engine', 'embedded', '--device', 'cpu', '--state', name],
      folder,
      SLOW_STEPS,
    );
  const invite = async (...args: string[]) => (await run(['invite', 'commons', ...args], folder)).stdout;
  return { folder, opened, host, hosted, life, origin, records, notices, bodies, view, join, invite };
}

it.skipIf(findChromium() === undefined || PYTHON === undefined)(
  'a visitor without a token follows an open run, and downloads a checkpoint that loads in transformers',
  async () => {
    await buildWeb();
    const { folder, opened, host, hosted, life, origin, records, notices, bodies, view, join, invite } =
      await openRunOnHost();
    expect(notices).toContain(`public page: ${origin}/public/commons`);
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const page = await browser.newPage({ viewport: { width: 1280, height: 900 } });
    page.setDefaultTimeout(WAIT.timeout);
    const requested = new Set<string>();
    page.on('request', (request) => requested.add(new URL(request.url()).pathname.replace(/^\/assets\/.*/, 'assets')));
    await page.clock.install();
    await page.goto(`${origin}/public/commons`);
    await page.getByText(GOAL).waitFor();
    await page.getByText('Contributors appear with the first merge.').waitFor();

    // One volunteer gets an invitation and consents to be named. Another asks the host, and stays anonymous.
    const [, link, ...named] = /^heliotrope join '(.*)' (--name) (.*)\n$/.exec(await invite('--name', 'attic-pc'))!;
    const ada = join('ada', link!, ...named, '--public-name', NAME, '--public-region', 'Kent');
    const bob = join('bob', writeLink({ ...readLink(link!), invitation: null }), '--name', 'cellar-pc');
    await expect.poll(() => life().server.joinRequests.length, WAIT).toBe(1);
    expect((await run(['admit', 'commons', 'cellar-pc'], folder)).status).toBe(0);
    const shown = async () => {
      await view();
      await page.clock.fastForward(20_000);
      return page.locator('main').textContent();
    };
    await expect.poll(shown, WAIT).toMatch(/^(?=.*<b>Ada<\/b> Lovelace)(?=.*Anonymous)(?=.*Download checkpoint)/s);
    expect(await page.locator('main img, td b').count()).toBe(0);
    expect([...requested].filter((at) => at !== '/icon.svg')).toEqual([
      '/public/commons',
      'assets',
      '/v1/public/commons',
    ]);

    const [download] = await Promise.all([
      page.waitForEvent('download'),
      page.getByText('Download checkpoint').click(),
    ]);
    const archive = readFileSync(await download.path());
    const models = path.join(folder, 'models');
    mkdirSync(models);
    execFileSync('tar', ['-x', '-C', models], { input: archive });
    const loading = promisify(execFile)(forkedPython(), ['-c', LOAD, path.join(models, readdirSync(models)[0]!)]);
    // The untrained model has ln 300 = 5.7.
    expect(Number((await loading).stdout)).toBeLessThan(5);

    // After a rollback, the page shows only what led to the current model.
    life().restorePoints.save('sound');
    await expect.poll(() => life().store.restorePointIds(), WAIT).toContain('sound');
    const soundStep = (await host.find('commons'))!.now().runStep;
    await expect.poll(async () => (await view()).curve.step.at(-1), WAIT).toBeGreaterThan(soundStep + 40);
    ada.child.kill('SIGINT');
    await ada.done;
    const [, approval] = /^(\S+) .*used by cellar-pc$/m.exec(await invite('--list'))!;
    await invite('--revoke', approval!, '--evict');
    expect((await bob.done).stderr).toContain('revoked the invitation');
    life().restorePoints.rollBack('sound', `a spike in ${folder}`);
    await expect.poll(async () => (await view()).rollbacks, WAIT).toHaveLength(1);
    const returned = await view();
    const { toStep } = returned.rollbacks[0]!;
    const sound = records.flatMap((each) => (each.kind === 'evaluation' && each.runStep <= toStep ? [each] : []));
    expect(returned.curve.step).toEqual([...new Set(sound.map(({ runStep }) => runStep))]);
    expect(returned.checkpoint?.runStep ?? 0).toBeLessThanOrEqual(toStep);
    const merged = records.flatMap((each) =>
      each.kind === 'merge' && each.runStep <= toStep ? each.contributions : [],
    );
    const tokensOf = (name: string) => merged.reduce((sum, each) => sum + (each.island === name ? each.tokens : 0), 0);
    expect(returned.contributors).toContainEqual({ name: NAME, region: 'Kent', tokens: tokensOf('attic-pc') });
    expect(returned.tokens).toBe(tokensOf('attic-pc') + tokensOf('cellar-pc'));

    await expect.poll(shown, WAIT).toContain('The run was rolled back');
    for (const width of [1280, 360]) {
      await page.setViewportSize({ width, height: 900 });
      await expect.poll(() => page.evaluate('document.documentElement.scrollWidth'), WAIT).toBeLessThanOrEqual(width);
      await expectAccessible(page);
    }

    // The page opens no other route.
    const open: string[] = [];
    for (const at of new Set(host.routes.map((route) => `${route.method} ${route.path}`))) {
      const [method, pattern] = at.split(' ') as [string, string];
      if (method === 'ALL' || !/^\/(v1|metrics|openai)/.test(pattern)) continue;
      const body = method === 'GET' ? {} : { body: '{}', headers: { 'content-type': 'application/json' } };
      const answer = await fetch(origin + pattern.replace(':run', 'commons').replaceAll(/:\w+/g, 'x'), {
        method,
        ...body,
      });
      bodies.push(pattern === '/v1/openapi.json' ? '' : await answer.text());
      if (answer.ok) open.push(at);
    }
    expect(open.toSorted()).toEqual(['DELETE /v1/session', 'GET /v1/openapi.json', 'GET /v1/public/:run']);

    // The operator can hide a name without a restart.
    const stored = path.join(opened.folder, 'run.yaml');
    const runFile = readFileSync(stored, 'utf8');
    writeFileSync(stored, runFile.replace(/^ {2}page:\n/m, '$&    anonymous: [attic-pc]\n'));
    expect((await view()).contributors.map(({ name, region }) => name ?? region)).toEqual([null, null]);
    writeFileSync(stored, runFile);
    expect((await view()).contributors.map(({ name }) => name)).toContain(NAME);

    // The same invitation admits the volunteer again, who now withdraws her consent.
    const again = join('ada', link!, ...named);
    await expect.poll(async () => (await view()).contributors.map(({ name }) => name), WAIT).toEqual([null, null]);

    const secrets = [
      ...[folder, 'persuasion', hostname(), '127.0.0.1', 'attic-pc', 'cellar-pc', 'hf_right', 'Confidential prompt'],
      ...[adminTokenOf(opened.folder), readLink(link!).invitation!, readLink(life().invitation).invitation!],
      readFileSync(JSON.parse(readFileSync(path.join(folder, 'commons.yaml'), 'utf8')).data, 'utf8').slice(500, 530),
    ].filter((secret) => secret.length > 6);

    // A shorter run finishes at its next merge, and pushes its result.
    await hosted.pause();
    writeFileSync(stored, runFile.replace('minutes: 600', 'minutes: 0.001'));
    await hosted.begin(() => openRun({ kind: 'resume', folder: opened.folder }));
    const summary = await hosted.concluded;
    await again.done;
    expect(String(hub.files.get('README.md'))).toContain('The run has finished');
    expect(hub.files.get('model.safetensors').equals(readFileSync(path.join(opened.folder, 'model.safetensors')))).toBe(
      true,
    );
    await expect
      .poll(view, WAIT)
      .toMatchObject({ state: 'finished', checkpoint: { runStep: summary.steps, isFinal: true } });
    const final = await (await fetch(origin + (await view()).checkpoint!.path)).text();

    const samples = [...records.flatMap((each) => (each.kind === 'sample' ? [each.text] : [])), summary.samples!.after];
    const published = [...bodies, String(archive), final, ...hub.files.values()].join('\n');
    expect(
      [...secrets, ...samples.filter((text) => text.length > 10)].filter((each) => published.includes(each)),
    ).toEqual([]);
    expect(readFileSync(path.join(opened.folder, 'README.md'), 'utf8')).not.toContain('attic-pc');
    expect(notices.filter((notice) => notice.startsWith('fault'))).toEqual([]);
    expect(readdirSync(opened.folder).filter((name) => name.startsWith('.checkpoint'))).toEqual([]);
  },
  600_000,
);

it('says how to keep the public page of a finished run open', async () => {
  const folder = scratch();
  const file = tinyRun(folder, 'brief', { islands: 1, stop: { steps: 10 }, publish: { page: { goal: 'A test.' } } });
  const { status, stdout, stderr } = await runWarm(['train', file], folder);
  expect(status).toBe(0);
  expect(stdout + stderr).toContain(
    'the public page closes now; to keep it open: heliotrope serve --resume brief --linger 24h',
  );
});
