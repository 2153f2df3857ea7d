import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { globSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { JOIN_DEFAULTS } from '../../src/api/join/options.ts';
import { joinRun } from '../../src/api/join.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { type DatasetHub, parquetOf, startDatasetHub } from '../data/hub/dataset-hub.ts';
import { storedCursorKey } from '../data/preparation/stored-cursors.ts';
import { IS_SOAK } from '../soak.ts';
import { NOVEL, type Running, scratch, start, tinyRun } from './command.ts';

/** Runs that stream a novel from a local Hub through a cache of a fifth of its size. */

const CACHE_BYTES = 90_000;
const SETTINGS = {
  data: `hf://datasets/sun/novel?cacheGB=${CACHE_BYTES / 1e9}&shuffleTokens=5600`,
  model: { layers: 1, width: 16, heads: 1 },
  islands: 2,
  batch: 8,
  stop: { steps: 240 },
  sample: { tokens: 1 },
  outer: { schedule: 'fixed', innerSteps: 10, graceS: 600 },
};

const certificate = path.join(scratch(), 'ca.pem');
const running: Running[] = [];
let hub: DatasetHub;

beforeAll(async () => {
  hub = await startDatasetHub();
  writeFileSync(certificate, hub.ca);
  const rows = readFileSync(NOVEL, 'utf8').match(/.{1,500}/gs)!;
  const part = (n: number) => parquetOf({ text: rows.filter((_, row) => row % 4 === n) }, 10);
  hub.push('sun/novel', { files: Object.fromEntries([0, 1, 2, 3].map((n) => [`${n}.parquet`, part(n)])) });
});
afterEach(() => {
  for (const { child } of running.splice(0)) child.kill('SIGKILL');
  hub.intercept = undefined;
});
afterAll(() => hub.close());

function heliotrope(folder: string, ...args: string[]): Running {
  const access = { HF_ENDPOINT: hub.endpoint, HF_HOME: folder, HF_TOKEN: '', HF_HUB_OFFLINE: '' };
  running.push(start(args, folder, { ...access, NODE_EXTRA_CA_CERTS: certificate }));
  return running.at(-1)!;
}

/** Bytes of all text and tokens of the host and its islands. */
const dataBytes = (cwd: string): number =>
  globSync(['home/{datasets,unpacked}/**', '**/{delivery,pieces,tokens}/**'], { cwd })
    .map((file) => statSync(path.join(cwd, file), { throwIfNoEntry: false }))
    .reduce((sum, stat) => sum + (stat?.isFile() ? stat.size : 0), 0);

const weightsOf = (folder: string): string =>
  createHash('sha256')
    .update(readFileSync(path.join(folder, 'runs/novel/model.safetensors')))
    .digest('hex');

describe('a run on a streamed data set', () => {
  it('keeps within its cache, and waits out a Hub outage', async () => {
    const folder = scratch();
    let peakBytes = 0;
    let isOutageOver = false;
    hub.intercept = (_, response) => {
      // Sample the size at each download, just before the cache grows.
      peakBytes = Math.max(peakBytes, dataBytes(folder));
      return !isOutageOver && hub.requests.length > 70 && !!response.writeHead(503).end();
    };
    const training = heliotrope(folder, 'train', tinyRun(folder, 'novel', SETTINGS), '--json');
    await training.said('the Hub is unavailable');
    isOutageOver = true;
    const { status, stdout, stderr } = await training.done;
    expect([status, stderr]).toEqual([0, expect.stringContaining('streaming continues')]);
    const { validationLoss } = JSON.parse(stdout) as Summary;
    expect(validationLoss.after!).toBeLessThan(validationLoss.before! - 1);
    expect(hub.cdnBytes).toBeGreaterThan(4 * CACHE_BYTES);
    expect(peakBytes).toBeGreaterThan(CACHE_BYTES / 2);
    expect(peakBytes).toBeLessThan(CACHE_BYTES);
  });

  it.runIf(IS_SOAK)('[soak] gives the same bits after a Hub outage and a resume', async () => {
    const [straight, broken] = [scratch(), scratch()];
    const first = await heliotrope(straight, 'train', tinyRun(straight, 'novel', SETTINGS)).done;
    expect(first.status, first.stderr).toBe(0);

    // The outage begins at a fixed request, about a third of the way through the run.
    hub.requests = [];
    hub.intercept = (_, response) => hub.requests.length > 70 && !!response.writeHead(503).end();
    const training = heliotrope(broken, 'train', tinyRun(broken, 'novel', SETTINGS));
    await training.said('the Hub is unavailable');
    hub.intercept = (_, response) => hub.requests.length > 120 && !!response.writeHead(503).end();
    await training.said(/streaming continues.*the Hub is unavailable/s);
    training.child.kill('SIGINT');
    const stopped = await training.done;
    expect([stopped.status, stopped.stderr]).toEqual([130, expect.stringMatching(/step +\d\d/)]);

    hub.intercept = undefined;
    rmSync(path.join(broken, 'home/datasets'), { recursive: true });
    const keyBefore = await storedCursorKey(path.join(broken, 'runs/novel'));
    const resumed = await heliotrope(broken, 'train', '--resume', 'novel').done;
    expect(resumed.status, resumed.stderr).toBe(0);
    expect(weightsOf(broken)).toBe(weightsOf(straight));
    // With another key, the resumed run would have read the data set from its start.
    expect(await storedCursorKey(path.join(broken, 'runs/novel'))).toBe(keyBefore);
  });

  it('trains remote islands on leased ranges, directly and through a relay', async () => {
    const host = scratch();
    const outer = { innerSteps: 10, dataAssignment: 'ranges' };
    const file = tinyRun(host, 'novel', { ...SETTINGS, outer, stop: { totalSteps: 120 } });
    const serving = heliotrope(host, 'serve', file, '--port', '0', '--json');
    await serving.said(/heliotrope join '/);
    const link = /heliotrope join '(http[^']+)'/.exec(serving.stderr())![1]!;
    // The relay's process and the islands in this one have neither the Hub's address nor its certificate.
    vi.stubEnv('HF_HUB_OFFLINE', '1');
    const leave = new AbortController();
    onTestFinished(() => {
      leave.abort();
      vi.unstubAllEnvs();
    });
    const relay = start(['relay', link, '--name', 'town', '--port', '0', '--tls', 'self-signed', '--json'], scratch());
    running.push(relay);
    const [announcement] = await once(relay.child.stdout!, 'data');
    const links = [link, (JSON.parse(String(announcement)) as { link: string }).link];
    const islands = links.map((each, n) =>
      joinRun(
        each,
        { ...JOIN_DEFAULTS, name: `island-${n}`, threads: 1, device: 'cpu' },
        { environment: { ...process.env, HELIOTROPE_HOME: scratch() }, signal: leave.signal, notify: () => {} },
      ),
    );
    expect(await Promise.all(islands)).toMatchObject([{ ending: 'finished' }, { ending: 'finished' }]);
    const { tokens, validationLoss } = JSON.parse((await serving.done).stdout) as Summary;
    expect(tokens).toBe(2 * 60 * 8 * 64);
    expect(validationLoss.after!).toBeLessThan(validationLoss.before! - 1);
  });
});
