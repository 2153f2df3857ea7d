import { type ChildProcess, spawn } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { loadOrCreateIdentity } from '../../src/config/identity-file.ts';
import type { CoordinatorConnection, OwnerRules } from '../../src/island/core/platform.ts';
import { runIsland } from '../../src/island/node/run-island.ts';
import { readLink } from '../../src/protocol/invitation.ts';
import { islandPath } from '../../src/protocol/messages.ts';
import { openSite } from '../../src/provider/control-loop.ts';
import { readSiteFile } from '../../src/provider/site-file.ts';
import type { ServeLine } from '../../src/report/records.ts';
import { seeded } from '../../test/energy/schedule/islands.ts';
import { type Figure, median } from '../common/figures.ts';
import { PRINTED } from '../common/printed-phrases.ts';
import type { Section } from '../common/sections.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
const EVENTS = 200;
const SEED = 11;
const MAX_STOP_S = 30;
/** Sized so that a step takes about 0.1 s. */
const RUN_FILE = {
  data: path.join(ROOT, 'data/austen/*.txt'),
  model: { layers: 4, width: 96, heads: 4 },
  islands: 1,
  outer: { innerSteps: 20, fragments: 1, quorum: 1 },
  stop: { steps: 1_000_000 },
  evaluation: { everyMerges: 100_000, tokens: 4_096 },
  checkpoints: { everyMerges: 100_000 },
};
const SITE = `location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: Europe/Berlin }
signals: { port: 0 }
policy: { mode: always }
`;
/** Maximum random delay from resuming to the next event, and the range of event durations, sampled log-uniformly. */
const TRAINS_MS = 300;
const RESTS_MS = [5, 1_200] as const;

/**
 * Response time to unannounced 0 W limits from a grid operator: from the HTTP request to the end of the current step.
 * Runs a real coordinator in a child process, and a real island in this one, set up as by `join --site`.
 */
export const signals: Section = {
  id: 'signals',
  figures: async ({ short }) => {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-bench-signals-'));
    const host = new Host(folder);
    try {
      return await measure(folder, host, short ? 20 : EVENTS);
    } finally {
      host.child.kill('SIGKILL');
      rmSync(folder, { recursive: true, force: true });
    }
  },
};

async function measure(folder: string, host: Host, events: number): Promise<readonly Figure[]> {
  const { addresses, run, secure, fingerprint, invitation } = readLink(await host.link);
  const siteFile = path.join(folder, 'site.yaml');
  writeFileSync(siteFile, SITE);
  let port = '';
  let trained = '';
  const log = (text: string): void => {
    port = new RegExp(`${PRINTED.signalsAddress.phrase}(\\S+)`).exec(text)?.[1] ?? port;
    trained = new RegExp(`${PRINTED.trainedTokens.phrase}.* ([\\d,]+) tokens`).exec(text)?.[1] ?? trained;
  };
  const site = await openSite({ site: readSiteFile(siteFile), folder: path.join(folder, 'home'), say: log });
  const emitter = new EventEmitter();
  const stop = new AbortController();
  const trace = path.join(folder, 'trace.json');
  const over = runIsland({
    rules: watchedRules(site.governor, emitter),
    books: site.books,
    onBytes: site.onBytes,
    routes: addresses.map((address) => ({
      url: `${secure ? 'wss' : 'ws'}://${address}${islandPath(run)}`,
      fingerprint,
      localAddress: undefined,
    })),
    name: 'attic',
    identity: await loadOrCreateIdentity(path.join(folder, 'island.key')),
    invitation,
    software: 'heliotrope bench',
    threads: 1,
    device: 'cpu',
    stateFolder: () => path.join(folder, 'state'),
    data: { kind: 'delivered' },
    cacheBytes: 1e9,
    evaluates: true,
    patienceS: 60,
    log,
    traceFile: trace,
    signal: stop.signal,
    over: (inner) => watchedConnection(inner, emitter),
  }).finally(() => site.close());
  const random = seeded(SEED);
  const asked: Event[] = [];
  for (let event = 0; event < events; event++) {
    await once(emitter, 'step');
    await sleep(TRAINS_MS * random());
    const stops = once(emitter, 'away');
    const sleeps = event === events - 1 ? once(emitter, 'sleep') : undefined;
    const askedMs = Date.now();
    await limit(port, 'PUT');
    // An island that is reconnecting sends no status, hence the timeout.
    await Promise.race([stops, sleep(MAX_STOP_S * 1000)]);
    // The last event lasts until all work is uploaded.
    if (sleeps !== undefined) await sleeps;
    else await sleep(RESTS_MS[0] * (RESTS_MS[1] / RESTS_MS[0]) ** random());
    asked.push({ askedMs, liftedMs: Date.now() });
    if (event < events - 1) await limit(port, 'DELETE');
  }
  stop.abort();
  await over;
  const tokens = Number(trained.replaceAll(',', ''));
  const steps = stepsOf(trace);
  return figuresOf(stopTimes(steps, asked), steps, tokens, await host.merged(tokens));
}

async function limit(url: string, method: 'PUT' | 'DELETE'): Promise<void> {
  const body = method === 'PUT' ? { body: '{"limitW": 0, "from": "The grid operator"}' } : {};
  const { status } = await fetch(`${url}/v1/limit`, { method, ...body });
  if (status !== 200) throw new Error(`${method} /v1/limit returned HTTP ${status}.`);
}

/** Detects the end of each step: that is when the island reads `dutyShare`. */
function watchedRules(rules: OwnerRules, emitter: EventEmitter): OwnerRules {
  return {
    get rest() {
      return rules.rest;
    },
    get dutyShare() {
      emitter.emit('step');
      return rules.dutyShare;
    },
    watch: (changed) => rules.watch(changed),
  };
}

/** Emits `away` when the island has stopped after its step, and `sleep` when all its work is merged. */
function watchedConnection(inner: CoordinatorConnection, emitter: EventEmitter): CoordinatorConnection {
  return {
    send(message) {
      if (message.kind === 'standing' && message.state === 'away') emitter.emit('away');
      inner.send(message);
    },
    transfer: (packed, from) => inner.transfer(packed, from),
    next: (timeoutMs) => inner.next(timeoutMs),
    wake: () => inner.wake(),
    sleep() {
      emitter.emit('sleep');
      inner.sleep();
    },
    awaken: () => inner.awaken(),
    get beginnings() {
      return inner.beginnings;
    },
    close: () => inner.close(),
  };
}

/** `heliotrope serve` in a child process. */
class Host {
  readonly child: ChildProcess;
  readonly link: Promise<string>;
  #merged = 0;

  constructor(folder: string) {
    const file = path.join(folder, 'signals.yaml');
    writeFileSync(file, JSON.stringify(RUN_FILE));
    const main = path.join(ROOT, 'src/cli/main.ts');
    const args = ['serve', file, '--jsonl', '--port', '0', '--runs', path.join(folder, 'runs')];
    this.child = spawn(process.execPath, ['--disable-warning=ExperimentalWarning', main, ...args], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    const { promise, resolve, reject } = Promise.withResolvers<string>();
    this.link = promise;
    this.child.once('exit', (status) => reject(new Error(`The coordinator exited with status ${status}.`)));
    createInterface({ input: this.child.stdout! }).on('line', (text) => {
      const line = JSON.parse(text) as ServeLine;
      if (line.kind === 'serving') resolve(line.invitation);
      if (line.kind === 'record' && line.record.kind === 'merge')
        for (const { tokens } of line.record.contributions) this.#merged += tokens;
    });
  }

  /** Merged tokens. Waits up to ten seconds for the count to reach `trained`. */
  async merged(trained: number): Promise<number> {
    for (let i = 0; i < 100 && this.#merged < trained; i++) await sleep(100);
    return this.#merged;
  }
}

/** Wall-clock times at which a limit was requested and lifted. */
interface Event {
  readonly askedMs: number;
  readonly liftedMs: number;
}

interface Step {
  readonly beginMs: number;
  readonly endMs: number;
}

function stepsOf(trace: string): readonly Step[] {
  const spans = JSON.parse(readFileSync(trace, 'utf8').replace(/,\s*$/, '\n]')) as readonly {
    readonly ph: string;
    readonly name: string;
    readonly ts: number;
    readonly dur: number;
  }[];
  return spans
    .filter(({ ph, name }) => ph === 'X' && name === 'step')
    .map(({ ts, dur }) => ({ beginMs: ts / 1000, endMs: (ts + dur) / 1000 }))
    .sort((a, b) => a.beginMs - b.beginMs);
}

/** Seconds from each request to the end of the last step that overlaps the limit; 0 if no step was running. */
function stopTimes(steps: readonly Step[], events: readonly Event[]): readonly number[] {
  return events.map(({ askedMs, liftedMs }) => {
    const overlapping = steps.filter(({ beginMs, endMs }) => endMs > askedMs && beginMs < liftedMs);
    return Math.max(0, ...overlapping.map(({ endMs }) => (endMs - askedMs) / 1000));
  });
}

function figuresOf(
  stopsS: readonly number[],
  steps: readonly Step[],
  trained: number,
  merged: number,
): readonly Figure[] {
  const sorted = stopsS.toSorted((a, b) => a - b);
  const at = (share: number): number => sorted[Math.min(sorted.length - 1, Math.ceil(share * sorted.length) - 1)]!;
  const stepsMs = steps.map(({ beginMs, endMs }) => endMs - beginMs).toSorted((a, b) => a - b);
  const figure = (id: string, value: number, unit: string, note: string, more: Partial<Figure> = {}): Figure => ({
    id: `energy.signals.${id}`,
    value,
    unit,
    target: null,
    met: null,
    note,
    ...more,
  });
  const during = stopsS.filter((s) => s > 0).length;
  return [
    figure(
      'stop.median',
      at(0.5),
      's',
      `from the request to the end of the step; ${stopsS.length} events, seed ${SEED}`,
    ),
    figure('stop.p99', at(0.99), 's', `99th percentile; ${during} events arrived during a step`, {
      target: `at most ${MAX_STOP_S} s`,
      met: at(0.99) <= MAX_STOP_S,
    }),
    figure('stop.longest', at(1), 's', 'maximum'),
    figure('step', median(stepsMs) / 1000, 's', `step time, median of ${steps.length}; a step is never interrupted`),
    figure('lost', trained - merged, 'tokens', `of ${trained} trained`, {
      target: '0 tokens',
      met: trained === merged && trained > 0,
    }),
  ];
}
