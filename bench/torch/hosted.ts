import { type ChildProcess, spawn } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { LiveRecord, ServeLine } from '../../src/report/records.ts';
import type { Summary } from '../../src/report/summary.ts';

/** Local runs with a real coordinator, and full and Python islands as child processes. */

export const ROOT = path.resolve(import.meta.dirname, '../..');
const MAIN = path.join(ROOT, 'src/cli/main.ts');
/** Timeout for islands to join. */
const WAIT_S = 180;

/** A running process. */
export interface Started {
  readonly child: ChildProcess;
  /** Resolves with its stdout; rejects with the end of its stderr if it fails. */
  readonly said: Promise<string>;
}

export interface Hosted {
  readonly summary: Summary;
  /** The stdout of each island. */
  readonly said: readonly string[];
}

/**
 * Hosts a run to completion and leaves no process running. `join` starts the islands; `onRecord` receives each record.
 * @throws Error if an island or the coordinator fails
 */
export async function hosted(
  run: object,
  join: (invitation: string, folder: string) => Promise<readonly Started[]>,
  onRecord: (record: LiveRecord) => void = () => {},
): Promise<Hosted> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-torch-'));
  const file = path.join(folder, 'bench.yaml');
  writeFileSync(file, JSON.stringify(run));
  const where = ['--port', '0', '--no-lan', '--wait', String(WAIT_S), '--runs', path.join(folder, 'runs')];
  const serve = spawn(process.execPath, nodeArguments(['serve', file, '--jsonl', '--exit-on-stdin-close', ...where]), {
    stdio: ['pipe', 'pipe', 'ignore'],
  });
  let islands: readonly Started[] | undefined;
  let summary: Summary | undefined;
  try {
    for await (const text of createInterface({ input: serve.stdout })) {
      const line = JSON.parse(text) as ServeLine;
      if (line.kind === 'result') summary = line.summary;
      if (line.kind === 'record') onRecord(line.record);
      if (line.kind === 'error') throw new Error(`${line.code}: ${line.what}`);
      if (islands !== undefined || (line.kind !== 'serving' && line.kind !== 'awaits-model')) continue;
      islands = await join(line.invitation, folder);
      // Stop the run if an island fails; the others would wait for it.
      for (const { said } of islands) said.catch(() => serve.kill());
    }
    const said = await Promise.all((islands ?? []).map((island) => island.said));
    if (summary === undefined) throw new Error('the run ended without a result');
    return { summary, said };
  } finally {
    serve.kill();
    for (const { child } of islands ?? []) child.kill();
    await Promise.all((islands ?? []).map(({ said }) => said.catch(() => undefined)));
    rmSync(folder, { recursive: true, force: true });
  }
}

/** Starts a Node island. */
export const nodeIsland = (invitation: string, folder: string, name: string): Started =>
  start(process.execPath, nodeArguments(['join', '--name', name, '--threads', '1', '--quiet']), {
    HELIOTROPE_INVITATION: invitation,
    HELIOTROPE_STATE: path.join(folder, name),
  });

const nodeArguments = (args: readonly string[]): string[] => ['--disable-warning=ExperimentalWarning', MAIN, ...args];

/** Python arguments to run a program directly, or as `count` ranks of one island. */
export const ranksOf = (count: number): readonly string[] =>
  count === 1 ? [] : ['-m', 'torch.distributed.run', '--standalone', '--nproc-per-node', String(count)];

/** Starts a Python island, or a standalone program if `invitation` is undefined. */
export const pythonIsland = (
  python: string,
  args: readonly string[],
  where: { readonly invitation?: string; readonly folder?: string; readonly name?: string } = {},
): Started =>
  start(python, args, {
    ...(where.invitation === undefined ? {} : { HELIOTROPE_INVITATION: where.invitation }),
    ...(where.folder === undefined ? {} : { HELIOTROPE_STATE: path.join(where.folder, where.name ?? 'torch') }),
    HELIOTROPE_NAME: where.name ?? 'torch',
  });

export const program = (name: string): string => path.join(ROOT, 'python/bench', `${name}.py`);

function start(command: string, args: readonly string[], environment: NodeJS.ProcessEnv): Started {
  const { HELIOTROPE_INVITATION: _, ...inherited } = process.env;
  const child = spawn(command, args, {
    env: {
      ...inherited,
      // Thread synchronization makes small steps much slower.
      OMP_NUM_THREADS: '1',
      PYTHONPATH: path.join(ROOT, 'python/src'),
      ...environment,
    },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const said = new Promise<string>((resolve, reject) => {
    let [output, errors] = ['', ''];
    child.stdout.on('data', (data: Buffer) => (output += data.toString()));
    child.stderr.on('data', (data: Buffer) => (errors = (errors + data.toString()).slice(-4_000)));
    child.once('error', reject);
    child.once('close', (code) => {
      if (code === 0) resolve(output);
      else reject(new Error(`${args.at(-1)} exited with ${code}: ${errors.trim()}`));
    });
  });
  // Avoid an unhandled rejection; the caller awaits this later.
  said.catch(() => undefined);
  return { child, said };
}
