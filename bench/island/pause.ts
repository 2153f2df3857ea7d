/**
 * `npm run bench island -- --only pause`: the time from `heliotrope pause` until the PyTorch process of a provider's
 * island has exited, and the memory that this frees. Each pause interrupts training. Needs Linux.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ServeLine } from '../../src/coordinator/report/records.ts';
import { ENTRY } from '../../src/util/cli-entry.ts';
import { hubDownloadsFolder } from '../../src/util/state-folder.ts';
import type { Figure } from '../common/figures.ts';
import { childrenNamed, residentBytes } from '../memory/process-peaks.ts';

/** Training all weights gives the largest state that the island has to write to disk. */
const MODELS = {
  'one-layer': { model: { layers: 1, width: 32 }, tokenizer: { vocabularySize: 300 } },
  '135m-full': { model: { base: 'HuggingFaceTB/SmolLM2-135M' } },
};
const SITE = { location: { latitudeDeg: 48, longitudeDeg: 8, timeZone: 'Europe/Berlin' }, policy: { mode: 'always' } };
const TIMEOUT_MS = 900_000;
const POLL_MS = 20;

interface Pause {
  readonly seconds: number;
  /** Resident in the PyTorch process before the pause. */
  readonly freedBytes: number;
  /** Resident in the island's own process afterwards. */
  readonly keptBytes: number;
}

export async function pauseFigures(text: string, python: string, short: boolean): Promise<readonly Figure[]> {
  if (process.platform !== 'linux') throw new Error('The pause section needs Linux, to read /proc.');
  const figures: Figure[] = [];
  for (const [name, settings] of Object.entries(MODELS).slice(0, short ? 1 : undefined)) {
    console.error(`pause: ${name} …`);
    const runFile = { ...settings, data: text, islands: 1, stop: { steps: 100_000 }, evaluation: { tokens: 256 } };
    const pauses = await measurePauses(runFile, python, short ? 2 : 3);
    const { seconds, freedBytes, keptBytes } = pauses.toSorted((a, b) => b.seconds - a.seconds)[0]!;
    const figure = (id: string, value: number, unit: string, note: string): Figure => ({
      ...{ id: `island.pause.${name}.${id}`, value, unit, target: null, met: null, note },
    });
    const all = pauses.map((each) => each.seconds.toFixed(1)).join(', ');
    figures.push(
      figure('time', seconds, 's', `the slowest of ${all}; with the start of \`heliotrope pause\``),
      figure('freed', freedBytes / 1e9, 'GB', 'resident in the PyTorch process before that pause'),
      figure('kept', keptBytes / 1e9, 'GB', "resident in the island's own process afterwards"),
    );
  }
  return figures;
}

async function measurePauses(runFile: object, python: string, count: number): Promise<readonly Pause[]> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-pause-'));
  writeFileSync(path.join(folder, 'run.yaml'), JSON.stringify(runFile));
  writeFileSync(path.join(folder, 'site.yaml'), JSON.stringify(SITE));
  const env = {
    ...process.env,
    ...{ HELIOTROPE_HOME: path.join(folder, 'home'), HELIOTROPE_DOWNLOADS: hubDownloadsFolder(process.env) },
    ...{ HELIOTROPE_PYTHON: python, HELIOTROPE_SLEEP: 'never' },
  };
  const command = ['--disable-warning=ExperimentalWarning', ENTRY];
  const children: ChildProcess[] = [];
  const exits: Promise<unknown>[] = [];
  const start = (...args: readonly string[]): ChildProcess => {
    const stdout = args[0] === 'serve' ? 'pipe' : 'ignore';
    const child = spawn(process.execPath, [...command, ...args, '--exit-on-stdin-close'], {
      ...{ cwd: folder, env },
      stdio: ['pipe', stdout, 'inherit'],
    });
    children.push(child);
    exits.push(once(child, 'exit'));
    return child;
  };
  const override = (kind: 'pause' | 'resume'): void => {
    const { status, stderr } = spawnSync(process.execPath, [...command, kind], { cwd: folder, env });
    if (status !== 0) throw new Error(`heliotrope ${kind} exited with ${status}: ${stderr}`);
  };
  const until = async (what: string, isDone: () => boolean): Promise<void> => {
    for (const endMs = performance.now() + TIMEOUT_MS; !isDone(); await sleep(POLL_MS)) {
      const hasExited = children.some(({ exitCode, signalCode }) => (exitCode ?? signalCode) !== null);
      if (hasExited) throw new Error(`The host or the island exited before ${what}; see the error above.`);
      if (performance.now() > endMs) throw new Error(`Timed out before ${what}.`);
    }
  };
  try {
    let invitation: string | undefined;
    let tokens = 0;
    const host = start('serve', 'run.yaml', '--jsonl', '--port', '0', '--no-lan');
    createInterface({ input: host.stdout! }).on('line', (text) => {
      // A killed process may leave a truncated line.
      const line = text.endsWith('}') ? (JSON.parse(text) as ServeLine) : undefined;
      if (line?.kind === 'serving') ({ invitation } = line);
      if (line?.kind === 'error') console.error(`${line.code}: ${line.what}`);
      if (line?.kind === 'record' && line.record.kind === 'progress') ({ tokens } = line.record.progress);
    });
    await until('the host served', () => invitation !== undefined);
    const pid = start('join', invitation!, '--site', 'site.yaml', '--engine', 'pytorch', '--quiet').pid!;
    const pauses: Pause[] = [];
    while (pauses.length < count) {
      // The first report after a pause may be of steps before it.
      for (let reports = pauses.length === 0 ? 1 : 2; reports > 0; reports--) {
        const before = tokens;
        await until('the island trained', () => tokens > before);
      }
      const engines = childrenNamed(pid, 'heliotrope.engine');
      if (engines.length === 0) throw new Error('The island trains without a PyTorch process.');
      const freedBytes = engines.reduce((sum, each) => sum + residentBytes(each), 0);
      const startMs = performance.now();
      override('pause');
      await until('the PyTorch process exited', () => engines.every((each) => !existsSync(`/proc/${each}`)));
      pauses.push({ seconds: (performance.now() - startMs) / 1_000, freedBytes, keptBytes: residentBytes(pid) });
      if (pauses.length < count) override('resume');
    }
    return pauses;
  } finally {
    for (const child of children) child.kill('SIGKILL');
    await Promise.all(exits);
    rmSync(folder, { recursive: true, force: true });
  }
}
