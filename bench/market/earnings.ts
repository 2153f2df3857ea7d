import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { readRunFile } from '../../src/config/run-file.ts';
import { BENCHMARK_PARAMETERS, measureSpeed } from '../../src/engine-choice/benchmark.ts';
import { trainingOf } from '../../src/island/core/layout.ts';
import { flopPerStep } from '../../src/island/core/step-flop.ts';
import type { RentalSummary } from '../../src/market/agents/tenant/tenant.ts';
import { flopPerTokenOf, sustainedTokensPerS } from '../../src/market/core/model/throughput.ts';
import type { ParticipantView } from '../../src/market/server/schema.ts';
import type { Summary } from '../../src/report/summary.ts';
import { measureSpeeds } from '../../src/run/market/workload.ts';
import { prepareRun } from '../../src/run/prepare/prepare-run.ts';
import type { Figure } from '../common/figures.ts';
import { PRINTED } from '../common/printed-phrases.ts';

/** Whether a provider earns its hourly price, on models of very different sizes. */

const ROOT = path.resolve(import.meta.dirname, '../..');
const PRICE_MICRO = 100_000;
const TEXT = { data: path.join(ROOT, 'data/austen/persuasion.txt'), islands: 1, tokenizer: { vocabularySize: 512 } };

/** 20 k, 140 k, 0.9 M and 11 M parameters, with the default optimizer and strategy. */
const RUNS = {
  micro: { model: { layers: 1, width: 24, heads: 2 }, context: 32, batch: 4 },
  tiny: { model: { layers: 2, width: 64, heads: 4 }, context: 64, batch: 4 },
  small: { model: { layers: 4, width: 128, heads: 4 }, context: 128, batch: 8 },
  large: { model: { layers: 6, width: 384, heads: 6 }, context: 128, batch: 4, evaluation: { tokens: 2_048 } },
} as const;

function writeRun(folder: string, name: keyof typeof RUNS, more: object = {}): string {
  const file = path.join(folder, `${name}.yaml`);
  writeFileSync(file, JSON.stringify({ ...TEXT, ...RUNS[name], ...more }));
  return file;
}

const ratio = (id: string, value: number, note: string, [min, max]: readonly number[] = []): Figure => ({
  id: `market.${id}`,
  value,
  unit: '×',
  target: min === undefined ? null : `${min} to ${max}`,
  met: min === undefined ? null : value >= min && value <= max!,
  note,
});

function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}

/** Estimated against measured speed of the steps alone, in CPU time on one thread: other load changes it little. */
export async function throughput(): Promise<readonly Figure[]> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-throughput-'));
  try {
    const { tokensPerS, speeds } = await measureSpeeds(1, cpuMs);
    const flopPerS = tokensPerS * flopPerTokenOf(BENCHMARK_PARAMETERS);
    const figures: Figure[] = [];
    for (const name of ['micro', 'tiny', 'small', 'large'] as const) {
      const { job, model, parameterCount, targets } = await prepareRun(readRunFile(writeRun(folder, name)).job, folder);
      const training = trainingOf(job, model);
      const measured = await measureSpeed(training, 1, name === 'large' ? 3 : 9, cpuMs);
      const flopPerToken = flopPerTokenOf(parameterCount);
      const steps = { tokensPerRound: 1, blockingMerges: 0, blockingBytes: 0 };
      const workload = { ...steps, flopPerToken: flopPerStep(training) / targets.perStep };
      const estimated = sustainedTokensPerS({ flopPerS, speeds }, { flopPerToken, workload });
      figures.push(
        ratio(
          `throughput.${name}`,
          measured / estimated,
          `measured / estimated throughput; ${parameterCount} parameters`,
          [0.5, 2],
        ),
        ratio(`throughput.${name}.baseline`, (measured * flopPerToken) / flopPerS, 'one probe, scaled by parameters'),
      );
    }
    return figures;
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/** Runs a real market, provider and tenant as child processes, in wall time. */
export async function earnings(short: boolean): Promise<readonly Figure[]> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-earnings-'));
  const commands = new Commands(folder);
  try {
    const url = await commands.until('operator', ['market', 'serve', '--port', '0'], /--market '([^']+)'/);
    const at = ['--market', url];
    const home = ['--yes', '--pv-peak', 'none', '--lat', '48', '--lon', '8', '--mode', 'always', '--threads', '1'];
    await commands.until(
      'provider',
      ['provide', ...at, '--price', `${PRICE_MICRO / 1e6}`, ...home],
      new RegExp(`(${PRINTED.offered.phrase})`),
    );
    const { key } = await commands.json<ParticipantView>('tenant', ['market', 'status', ...at]);
    await commands.json('operator', ['ledger', 'top-up', `funds:${key}`, '10']);
    const figures: Figure[] = [];
    for (const name of short ? (['tiny', 'large'] as const) : (['micro', 'tiny', 'small', 'large'] as const)) {
      const file = writeRun(folder, name, { outer: { innerSteps: 10 }, stop: { minutes: short ? 0.75 : 2 } });
      const train = ['train', file, '--on', 'market', ...at, '--budget', '1', '--port', '0'];
      const { rented, islandDetails, parameters } = await commands.json<Summary & { rented: RentalSummary }>(
        'tenant',
        train,
      );
      const { leases, offer } = await commands.json<ParticipantView>('provider', ['market', 'status', ...at]);
      // The island's own timers, which the bill does not use.
      const { computeS, waitS, exchangeS, evaluateS } = islandDetails[0]!;
      const trainingS = computeS + waitS + exchangeS + evaluateS;
      const tokensPerS = rented.tokens / trainingS;
      const lease = leases.find(({ id }) => id === rented.leases[0]!.id)!;
      const note = `of the hourly price; ${parameters} parameters, ${Math.round(trainingS)} s`;
      figures.push(
        ratio(`earnings.${name}`, (3_600 * rented.billedMicro) / trainingS / PRICE_MICRO, note, [0.8, 1.2]),
        ratio(
          `earnings.${name}.throughput`,
          tokensPerS / lease.tokensPerS,
          'measured throughput / estimate in the bid',
        ),
        ratio(
          `earnings.${name}.baseline`,
          (tokensPerS * flopPerTokenOf(parameters)) / offer!.flopPerS,
          'computed: the same run at a token price from one probe, without a cap',
        ),
      );
    }
    return figures;
  } finally {
    await commands.stop();
    rmSync(folder, { recursive: true, force: true });
  }
}

/** Runs `heliotrope` commands for several participants, each with its own state folder. */
class Commands {
  readonly #folder: string;
  readonly #children: ChildProcess[] = [];

  constructor(folder: string) {
    this.#folder = folder;
  }

  #start(participant: string, args: readonly string[]) {
    const child = spawn(process.execPath, [path.join(ROOT, 'src/cli/main.ts'), ...args], {
      cwd: this.#folder,
      env: { ...process.env, HELIOTROPE_HOME: path.join(this.#folder, participant) },
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    this.#children.push(child);
    const output = { stdout: '', stderr: '' };
    for (const stream of ['stdout', 'stderr'] as const)
      child[stream].setEncoding('utf8').on('data', (text: string) => {
        output[stream] += text;
      });
    return { child, output };
  }

  /** Leaves the command running. @returns the pattern's first group, once the command has printed it */
  until(participant: string, args: readonly string[], pattern: RegExp): Promise<string> {
    const { child, output } = this.#start(participant, args);
    return new Promise((resolve, reject) => {
      child.stderr.on('data', () => {
        const found = pattern.exec(output.stderr)?.[1];
        if (found !== undefined) resolve(found);
      });
      child.once('close', () => reject(new Error(output.stderr)));
    });
  }

  async json<T>(participant: string, args: readonly string[]): Promise<T> {
    const { child, output } = this.#start(participant, [...args, '--json']);
    const [status] = await once(child, 'close');
    if (status !== 0) throw new Error(`${output.stderr}${output.stdout}`);
    return JSON.parse(output.stdout) as T;
  }

  async stop(): Promise<void> {
    const running = this.#children.filter(({ exitCode, signalCode }) => exitCode === null && signalCode === null);
    await Promise.all(running.map((child) => child.kill('SIGKILL') && once(child, 'close')));
  }
}
