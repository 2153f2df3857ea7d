import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { RlRecord } from '../../src/coordinator/core/feature-state/rl-state.ts';
import type { ServeLine } from '../../src/coordinator/report/records.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { answersOf, httpDevice } from '../../test/services/http-device.ts';
import { ThrottledLink } from '../common/throttle.ts';
import { heliotrope, joinFrom } from './programs.ts';
import { runFileOf, type Settings } from './settings.ts';

export const LINK = { bitsPerS: 20e6, roundTripMs: 40, loss: 0 } as const;
/** The shares of the run after which one rollout island is killed, and the other's sun sets. */
const [KILL_AT, SUNSET_AT] = [0.25, 0.5];

export interface IslandsResult {
  readonly summary: Summary;
  readonly records: readonly RlRecord[];
  /** The steps at which the host saw the killed island gone and the solar island paused; null if it did not. */
  readonly goneAt: number | null;
  readonly pausedAt: number | null;
  /** Traffic of the solar island from the first step until its sunset, per policy version. */
  readonly bytesPerVersion: { readonly down: number; readonly up: number } | null;
}

/**
 * Runs `serve`, a learner beside it, and two rollout islands behind throttled links. One is killed. The other follows
 * a simulated grid meter whose solar surplus ends; once it has paused, the first is started again and finishes the run.
 * An interrupted run in `folder` continues from its last checkpoint.
 */
export async function trainOnIslands(settings: Settings, folder: string): Promise<IslandsResult> {
  const file = path.join(folder, 'rl.yaml');
  writeFileSync(file, JSON.stringify(runFileOf(settings)));
  const power = { total_power_import_kwh: 1, total_power_export_kwh: 1, active_power_w: -3_000 };
  const meter = await httpDevice((asked) => answersOf({ '/api/v1/data': power })(asked));
  const site = path.join(folder, 'site.yaml');
  writeFileSync(site, JSON.stringify(siteAtNoon(meter.host)));
  // The policy limits starts per hour, and would remember those of an interrupted run.
  rmSync(path.join(folder, 'solar/site'), { recursive: true, force: true });

  const runs = path.join(folder, 'runs');
  const serve = heliotrope('serve', file, '--continue', '--jsonl', '--no-lan', '--port', '0', '--runs', runs);
  const islands = new Map<string, ChildProcess>();
  const links = new Map<string, ThrottledLink>();
  let invitation = '';
  async function join(name: string, role: string, ...more: readonly string[]): Promise<void> {
    const url = new URL(invitation);
    if (role === 'rollout') {
      if (!links.has(name)) links.set(name, await ThrottledLink.open(LINK, { host: url.hostname, port: +url.port }));
      url.port = String(links.get(name)!.port);
    }
    const flags = ['--role', role, '--name', name, '--engine', 'embedded'];
    const island = joinFrom(
      path.join(folder, name),
      url.href,
      ...flags,
      '--device',
      'cpu',
      '--threads',
      '1',
      '--quiet',
      ...more,
    );
    // The host would wait an hour for an island that has failed.
    islands.set(
      name,
      island.once('exit', (status) => status !== null && status !== 0 && serve.kill()),
    );
    island.stdout!.resume();
  }
  const traffic = (step: number) => {
    const { up, down } = links.get('solar')!;
    return { step, up: sum(up.windows), down: sum(down.windows) };
  };

  try {
    let [step, isKilled] = [0, false];
    let [first, last]: (ReturnType<typeof traffic> | undefined)[] = [];
    let [goneAt, pausedAt]: [number | null, number | null] = [null, null];
    let summary: Summary | undefined;
    for await (const text of createInterface({ input: serve.stdout! })) {
      const line = JSON.parse(text) as ServeLine;
      if (line.kind === 'error') throw new Error(`${line.code}: ${line.what}`);
      if (line.kind === 'result') summary = line.summary;
      if (line.kind === 'serving') {
        ({ invitation } = line);
        await join('learner', 'learner');
        await join('killed', 'rollout');
        await join('solar', 'rollout', '--site', site);
      }
      if (line.kind !== 'record') continue;
      const { record } = line;
      if (record.kind === 'rl-validation') console.error(`step ${record.runStep}: validation reward ${record.reward}`);
      if (record.kind === 'island') console.error(`step ${step}: ${record.island} is ${record.status}`);
      if (record.kind === 'island' && record.island === 'killed' && record.status === 'gone' && isKilled)
        goneAt ??= step;
      if (record.kind === 'island' && record.island === 'solar' && record.status === 'away') {
        if (last === undefined) throw new Error(`the solar island paused before its sunset: ${record.reason}`);
        if (pausedAt === null) await join('killed', 'rollout');
        pausedAt ??= step;
      }
      if (record.kind !== 'rl-step') continue;
      step = record.runStep;
      first ??= traffic(step);
      if (step >= KILL_AT * settings.steps && !isKilled) isKilled = islands.get('killed')!.kill('SIGKILL');
      if (step >= SUNSET_AT * settings.steps && step > first.step && last === undefined) {
        last = traffic(step);
        power.active_power_w = 1_000;
      }
    }
    if (summary === undefined) throw new Error('the run ended without a result');
    const perVersion = (key: 'up' | 'down'): number => (last![key] - first![key]) / (last!.step - first!.step);
    const bytesPerVersion = last === undefined ? null : { down: perVersion('down'), up: perVersion('up') };
    return { summary, records: recordsOf(path.join(runs, 'rl')), goneAt, pausedAt, bytesPerVersion };
  } finally {
    const alive = [serve, ...islands.values()].filter((child) => child.exitCode === null && child.signalCode === null);
    await Promise.all(alive.map((child) => (child.kill() ? once(child, 'exit') : undefined)));
    for (const link of links.values()) link.close();
    await meter.stop();
  }
}

/** The reinforcement learning records in a run's folder. */
export function recordsOf(run: string): readonly RlRecord[] {
  const file = path.join(run, 'metrics.jsonl');
  const lines = existsSync(file) ? readFileSync(file, 'utf8').trim().split('\n') : [];
  return lines.map((line) => JSON.parse(line) as RlRecord).filter(({ kind }) => kind.startsWith('rl-'));
}

const siteAtNoon = (meter: string) => ({
  name: 'solar',
  location: { latitudeDeg: 0, longitudeDeg: 15 * (12 - new Date().getUTCHours()), timeZone: 'UTC' },
  solar: { arrays: [{ peakW: 8_000, tiltDeg: 10, azimuthDeg: 180 }] },
  weather: { kind: 'clear-sky' },
  grid: { intensity: { kind: 'constant', gPerKWh: 400 } },
  meters: [{ template: 'homewizard-p1', host: meter }],
  policy: { mode: 'sun', startDelayS: 0, stopDelayS: 0, minOnMinutes: 0, minOffMinutes: 0, importToleranceWh: 0 },
});

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
