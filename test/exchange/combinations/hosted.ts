/**
 * Trains a run with a real host and one island of each of the run's types. The host, its merge workers, the relay and
 * the full islands share one process. Python islands, the market and its provider have their own.
 */
import { type ChildProcess, execFile, fork } from 'node:child_process';
import { mkdirSync, readFileSync, symlinkSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished } from 'vitest';
import type { RunRecord } from '../../../src/coordinator/core/events.ts';
import type { Summary } from '../../../src/coordinator/report/summary.ts';
import { type FeatureId, NEEDS_PYTORCH } from '../../../src/exchange/combinations/features.ts';
import type { RentalSummary } from '../../../src/market/agents/tenant/tenant.ts';
import { pythonEnvironment } from '../../../src/ml/accelerator/install/environment.ts';
import { MAIN } from '../../e2e/command.ts';
import { ALWAYS, openedMarket } from '../../e2e/on-market.ts';
import { PYTHON } from '../../pytorch/python.ts';
import { REUSE_FLAGS } from '../../reuse-flags.ts';
import { dataFile } from './material.ts';

const ISLAND_TYPES = ['embedded-engine', 'pytorch-engine', 'python-island', 'market'] as const;
type IslandType = (typeof ISLAND_TYPES)[number];

/** One island of each type, and more of the cheapest type up to `count`. */
export function islandsOf(ids: readonly FeatureId[], count: number): readonly IslandType[] {
  const types = ISLAND_TYPES.filter((type) => ids.includes(type));
  const usual = needsEngine(ids) ? 'pytorch-engine' : ids.includes('external') ? 'python-island' : 'embedded-engine';
  return [...Array<IslandType>(Math.max(0, count - types.length)).fill(usual), ...types];
}

const needsEngine = (ids: readonly FeatureId[]): boolean => NEEDS_PYTORCH.some((id) => ids.includes(id));

/** A process of `command-process.ts`. */
class Commands {
  readonly #child: ChildProcess;
  #stdout = '';
  #sent = 0;
  stderr = '';

  constructor(cwd: string, env: NodeJS.ProcessEnv) {
    const execArgv = ['--disable-warning=ExperimentalWarning', ...REUSE_FLAGS];
    this.#child = fork(path.join(import.meta.dirname, 'command-process.ts'), [MAIN], {
      cwd,
      env,
      execArgv,
      silent: true,
    });
    this.#child.setMaxListeners(0);
    this.#child.stdout!.on('data', (data) => {
      this.#stdout += data;
    });
    this.#child.stderr!.on('data', (data) => {
      this.stderr += data;
    });
  }

  clearOutput(): void {
    this.#stdout = this.stderr = '';
  }

  kill(): void {
    this.#child.kill('SIGKILL');
  }

  /** @throws Error with the output of all commands, if this one fails */
  run(...args: readonly string[]): Promise<void> {
    const id = this.#sent++;
    this.#child.send({ id, args });
    return new Promise((resolve, reject) => {
      const fail = (status: number | null): void => {
        const errors = this.#stdout.match(/^\{"kind":"error".*/gm) ?? [];
        reject(new Error(`${args[0]} ended with ${status}:\n${errors.join('\n')}\n${this.stderr}`));
      };
      this.#child.once('exit', fail).on('message', (done: { id: number; status: number }) => {
        if (done.id === id) done.status === 0 ? resolve() : fail(done.status);
      });
    });
  }

  /** Waits for the link that a command prints, which is the pattern's first group. */
  link(pattern: RegExp): Promise<string> {
    return new Promise((resolve) => {
      const look = (): void => {
        const found = pattern.exec(this.#stdout)?.[1];
        if (found === undefined) this.#child.stdout!.once('data', look);
        else resolve(found);
      };
      look();
    });
  }
}

/** The process of the last run, if all its commands ended. Loading the program costs more than a run. */
let idle: Commands | undefined;

/** Opens a market with one provider, and rents its island until the run ends. */
async function rentIsland(run: string, ids: readonly FeatureId[], folder: string): Promise<RentalSummary> {
  const { provide, fund, ask, homeOf } = await openedMarket();
  // One self-test of PyTorch serves all runs.
  mkdirSync(homeOf('attic'));
  symlinkSync(path.join(folder, 'home/self-tests'), path.join(homeOf('attic'), 'self-tests'));
  const engine = ['--engine', needsEngine(ids) ? 'pytorch' : 'embedded', '--device', 'cpu'];
  await Promise.all([provide('attic', '--price', '1', '--name', 'attic', ...engine, ...ALWAYS), fund('tenant', '5')]);
  return ask('tenant', 'market', 'order', run, '--islands', '1', '--budget', '2', '--runs', path.join(folder, 'runs'));
}

export interface Hosted {
  readonly summary: Summary;
  readonly merges: readonly (RunRecord & { readonly kind: 'merge' })[];
  readonly rented: RentalSummary | undefined;
}

/** Trains `NAME.yaml` in `folder`. The environment must name PyTorch, the Hub and a state folder. */
export async function hosted(
  name: string,
  ids: readonly FeatureId[],
  islands: readonly IslandType[],
  folder: string,
): Promise<Hosted> {
  const has = (id: FeatureId): boolean => ids.includes(id);
  mkdirSync(path.join(folder, 'home/self-tests'), { recursive: true });
  const commands = idle ?? new Commands(folder, process.env);
  idle = undefined;
  commands.clearOutput();
  const ended = new AbortController();
  onTestFinished(() => {
    ended.abort();
    if (idle !== commands) commands.kill();
  });
  const python = (...args: readonly string[]): Promise<unknown> =>
    promisify(execFile)(PYTHON!, args, { cwd: folder, env: pythonEnvironment(process.env), signal: ended.signal });
  const stateOf = (who: string): readonly string[] => ['--name', who, '--state', path.join(folder, `${name}-${who}`)];

  const flags = has('merge-workers') ? ['--merge-workers', '2', '--blobs', `s3://runs/${name}`] : [];
  const running: Promise<unknown>[] = [
    commands.run('serve', `${name}.yaml`, '--port', '0', '--no-lan', '--jsonl', ...flags),
  ];
  const printed = (key: string, pattern = RegExp(`"${key}": ?"(http[^"]+)"`)): Promise<string> =>
    Promise.race([commands.link(pattern), Promise.all(running).then(() => Promise.reject(new Error(`no ${key}`)))]);
  if (has('merge-workers')) {
    const link = await printed('link for workers', /heliotrope worker '(http[^']+)'/);
    running.push(...[1, 2].map(() => commands.run('worker', link, '--state', folder)));
  }
  let link = await printed('invitation');
  const numbers = islands.map((_, index) => String(index + 1));
  const loops = (at: string, which: readonly string[]): Promise<unknown> =>
    python(path.join(import.meta.dirname, 'own_loops.py'), at, has('slices') ? '520' : '16', ...which);
  if (has('relay')) {
    // The host admits a relay once an island has uploaded the external model.
    if (has('external')) running.push(loops(link, numbers.splice(0, 1)));
    const merges = has('regional-averaging') ? '2' : '1';
    running.push(commands.run('relay', link, '--port', '0', '--merges', merges, '--json', ...stateOf('town')));
    link = await printed('link');
    // Islands would bypass a relay that is slow to answer. In reinforcement learning, it sends them to the host.
    if (!has('rl')) link = link.replace(/beyond=[^&]*&/g, '');
  }

  const join = (type: IslandType, index: number): Promise<unknown> => {
    const site = `site-${index + 1}`;
    const args = ['join', link, ...stateOf(site), '--threads', '1', '--device', 'cpu', '--quiet'];
    if (has('private-data')) args.push('--data', dataFile(ids, site));
    if (type === 'python-island') return python('-m', 'heliotrope', ...args);
    if (has('no-peer-port')) args.push(has('private-data') ? '--no-compare' : '--no-listen');
    return commands.run(...args, '--engine', type === 'pytorch-engine' ? 'pytorch' : 'embedded');
  };
  if (has('external')) running.push(loops(link, numbers));
  else running.push(...islands.filter((type) => type !== 'market').map(join));
  const [rented] = await Promise.all([has('market') ? rentIsland(name, ids, folder) : undefined, ...running]);
  idle = commands;

  const read = (file: string): string => readFileSync(path.join(folder, 'runs', name, file), 'utf8').trim();
  const summary = JSON.parse(read('summary.json')) as Summary;
  expect(summary.islandDetails, commands.stderr).toHaveLength(islands.length);
  if (has('merge-workers')) expect(commands.stderr).toContain('merging share 2');
  const records = read('metrics.jsonl')
    .split('\n')
    .map((line) => JSON.parse(line) as RunRecord);
  return { summary, merges: records.filter((record) => record.kind === 'merge'), rented };
}
