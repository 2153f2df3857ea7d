import { createReadStream, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { crc32 } from 'node:zlib';
import type { ServeLine } from '../../src/coordinator/report/records.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { BaseCache, baseCacheFolder } from '../../src/island/node/storage/base-cache.ts';
import { weightFiles } from '../../src/ml/models/shards.ts';
import { openSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { type MockHub, PART_BYTES } from '../../test/shared/mock-hub.ts';
import type { Figure } from '../common/figures.ts';
import { PRINTED } from '../common/printed-phrases.ts';
import { ask, begin, type Ended } from '../memory/command.ts';
import { watchDisk } from './disk-peak.ts';
import { memoryCap } from './memory-cap.ts';

/** The stages of the benchmark. The host and the island have separate folders, as on two machines. */

export const BASE = 'synthetic/qwen3';
const RUN = 'large';
const TIMEOUT_MS = 3_600_000;
/** An island saves a checkpoint only after its next step, so the restart follows the third step. */
const [STEPS, CHECKPOINT_STEP] = [4, 2];
const MAX_HOST_GB = 2;

export interface Setup {
  readonly folder: string;
  readonly hub: MockHub;
  /** The size of the base's weight files. */
  readonly baseBytes: number;
  /** The limit of the island's cgroup. */
  readonly islandBytes: number;
  readonly rank: number;
  /** The environment of every command. */
  readonly variables: NodeJS.ProcessEnv;
}

function figure(id: string, value: number, unit: string, note: string, max?: number): Figure {
  const target = max === undefined ? { target: null, met: null } : { target: `≤ ${max}`, met: value <= max };
  return { id: `large.${id}`, value, unit, note, ...target };
}

const nowS = (): number => performance.now() / 1000;

/** A running command, whose output is logged with the time. */
function launch(
  { folder, variables }: Setup,
  role: 'host' | 'island',
  args: readonly string[],
  prefix: readonly string[] = [],
) {
  const startS = nowS();
  const { child, done } = begin(args, path.join(folder, role), variables, prefix);
  const lines: { readonly text: string; readonly atS: number }[] = [];
  let onLine = (): void => {};
  for (const input of [child.stdout!, child.stderr!])
    createInterface({ input }).on('line', (text) => {
      console.error(`  ${role} ${(nowS() - startS).toFixed(0).padStart(5)} s  ${text.slice(0, 150)}`);
      lines.push({ text, atS: nowS() });
      onLine();
    });
  /** The first line that matches. @throws Error if none comes */
  const until = (pattern: RegExp): Promise<(typeof lines)[number]> =>
    new Promise((resolve, reject) => {
      onLine = () => {
        const found = lines.find(({ text }) => pattern.test(text));
        if (found !== undefined) resolve(found);
      };
      onLine();
      setTimeout(() => reject(new Error(`The ${role} did not print ${pattern}.`)), TIMEOUT_MS).unref();
      void done.then(({ status }) => reject(new Error(`The ${role} exited with ${status} before ${pattern}.`)));
    });
  return { child, done, until, lines, startS };
}
type Command = ReturnType<typeof launch>;

/** Starts the host, then the island, and kills both once `work` has ended. */
async function withBoth(
  setup: Setup,
  stage: string,
  serve: readonly string[],
  work: (host: Command, island: Command) => Promise<readonly Figure[]>,
): Promise<readonly Figure[]> {
  const { folder, hub, baseBytes, islandBytes } = setup;
  const cap = memoryCap(islandBytes);
  const diskPeak = watchDisk(path.join(folder, 'island'));
  const sentBefore = hub.sentBytes;
  const host = launch(setup, 'host', ['serve', ...serve, '--port', '0', '--no-lan', '--jsonl']);
  let island: Command | undefined;
  const figures: Figure[] = [];
  try {
    const serving = await host.until(/"kind":"serving"/);
    const { invitation } = JSON.parse(serving.text) as ServeLine & { readonly kind: 'serving' };
    const hostBytes = hub.sentBytes - sentBefore;
    island = launch(setup, 'island', ['join', invitation, '--name', 'pc', '--engine', 'pytorch'], cap.prefix);
    const ready = await island.until(new RegExp(PRINTED.pyTorchPlan.phrase));
    const streamed = Number(new RegExp(`(\\d+) layers?${PRINTED.streamedLayers.phrase}`).exec(ready.text)?.[1] ?? 0);
    const copies = (role: string, bytes: number): Figure =>
      figure(`${stage}.${role}-download`, bytes / baseBytes, '× base', 'from the Hub', stage === 'start' ? 1 : 0);
    figures.push(
      figure(`${stage}.host`, serving.atS - host.startS, 's', 'until it serves'),
      figure(`${stage}.island`, ready.atS - island.startS, 's', 'until the base is loaded in 4 bits'),
      {
        ...figure(`${stage}.streamed-layers`, streamed, 'layers', 'chosen by the island'),
        target: '> 0',
        met: streamed > 0,
      },
      ...(await Promise.race([work(host, island), failure(island.done)])),
      copies('host', hostBytes),
      copies('island', hub.sentBytes - sentBefore - hostBytes),
    );
  } finally {
    for (const command of [host, island]) command?.child.kill('SIGKILL');
    await island?.done;
    await cap.remove();
  }
  const peakGB = async ({ done }: Command): Promise<number> => (await done).peaks.total / 1e9;
  // The download says when it quantizes. Python would do so only for a file of floats.
  const quantizations =
    island!.lines.filter(({ text }) => text.includes(PRINTED.quantizes.phrase)).length + floatBases(folder);
  return [
    ...figures,
    figure(`${stage}.quantizations`, quantizations, '× base', 'by the island', stage === 'start' ? 1 : 0),
    figure(`${stage}.island-disk`, diskPeak() / 1e9, 'GB', 'peak; less than the 16-bit base', baseBytes / 1e9),
    figure(`${stage}.host-memory`, await peakGB(host), 'GB', 'all its processes', MAX_HOST_GB),
    figure(
      `${stage}.island-memory`,
      await peakGB(island!),
      'GB',
      "the sum of its processes' peaks, in the cgroup",
      islandBytes / 1e9,
    ),
  ];
}

/** The number of bases in the island's cache that are not quantized. */
function floatBases(folder: string): number {
  return new BaseCache(baseCacheFolder(path.join(folder, 'island/home'))).list().filter(({ file }) => {
    const opened = openSafetensors(file);
    opened.close();
    return opened.metadata.quantization === undefined;
  }).length;
}

/** Rejects if the command fails, and never resolves. */
const failure = (done: Promise<Ended>): Promise<never> =>
  new Promise(
    (_, reject) => void done.then(({ status }) => status !== 0 && reject(new Error(`Exit status ${status}.`))),
  );

/** From empty caches to the first checkpoint. Then both processes are killed, as in a power cut. */
export function start(setup: Setup): Promise<readonly Figure[]> {
  const { folder, hub } = setup;
  for (const role of ['host', 'island']) mkdirSync(path.join(folder, role));
  const job = {
    name: RUN,
    model: { base: BASE, lora: { rank: setup.rank, alpha: 16 }, quantization: 'nf4' },
    data: path.join(PACKAGE_FOLDER, 'data/austen/persuasion.txt'),
    context: 16,
    batch: 1,
    islands: 1,
    outer: { innerSteps: 1, fragments: 1 },
    inner: { warmUpSteps: 0 },
    stop: { steps: STEPS },
    evaluation: { tokens: 16, everyMerges: STEPS },
    checkpoints: { everyMerges: CHECKPOINT_STEP, keepBest: false },
    sample: { tokens: 2 },
  };
  // JSON is valid YAML.
  writeFileSync(path.join(folder, 'host/run.yaml'), JSON.stringify(job));
  hub.listing();
  return withBoth(setup, 'start', ['run.yaml'], async (host) => {
    await host.until(/"kind":"checkpoint"/);
    return [];
  });
}

/** Resumes the run and finishes it. */
export function restart(setup: Setup): Promise<readonly Figure[]> {
  const run = path.join(setup.folder, 'host/runs', RUN);
  return withBoth(setup, 'restart', ['--resume', RUN], async (host, island) => {
    const finished = await host.until(/"phase":"finished"/);
    const result = await host.until(/"kind":"result"/);
    await Promise.all([host.done, island.done]);
    const { status, validationLoss, computeS, islandDetails, parameters } = JSON.parse(
      readFileSync(path.join(run, 'summary.json'), 'utf8'),
    ) as Summary;
    const { before, after } = validationLoss;
    if (status !== 'finished' || before === null || after === null || before === after)
      throw new Error(`The run is ${status}, with a validation loss of ${before} before and ${after} after.`);
    const { receivedBytes, steps } = islandDetails[0]!;
    const files = weightFiles(run).map((file) => statSync(file));
    const adapterLeadMs = files[0]!.mtimeMs - statSync(path.join(run, 'adapter/adapter_model.safetensors')).mtimeMs;
    const bytes = files.reduce((sum, { size }) => sum + size, 0);
    return [
      figure('step', computeS / steps, 's', `16 tokens; validation loss ${before.toFixed(3)} → ${after.toFixed(3)}`),
      figure('host-uplink', receivedBytes / 1e9, 'GB', `adapters and merges; the base has ${setup.baseBytes / 1e9} GB`),
      figure('result', result.atS - finished.atS, 's', 'saving the adapter and the merged model'),
      figure('result-size', bytes / 1e9, 'GB', `${(parameters / 1e9).toFixed(2)} B parameters`),
      {
        ...figure('adapter-lead', adapterLeadMs / 1000, 's', 'before the first shard'),
        target: '> 0',
        met: adapterLeadMs > 0,
      },
    ];
  });
}

/** Exports the adapter and the merged model, uploads each, and compares what has arrived with the files. */
export async function push({ folder, hub, variables }: Setup): Promise<readonly Figure[]> {
  // The export needs the space of both copies of the base.
  for (const cache of ['island', 'host/home']) rmSync(path.join(folder, cache), { recursive: true, force: true });
  const figures: Figure[] = [];
  for (const format of ['peft', 'transformers']) {
    const args = ['export', RUN, '--format', format, '--push', `tenant/${format}`];
    const { result, wallS, peaks } = await ask<{ readonly out: string }>(args, path.join(folder, 'host'), variables);
    const files = format === 'peft' ? [path.join(result.out, 'adapter_model.safetensors')] : weightFiles(result.out);
    let damaged = 0;
    for (const file of files)
      if ((await partSums(file)).join() !== hub.committed.get(path.basename(file))?.join()) damaged++;
    figures.push(
      figure(`push.${format}`, wallS, 's', 'export and upload'),
      figure(`push.${format}-memory`, peaks.total / 1e9, 'GB', '', MAX_HOST_GB),
      figure(`push.${format}-damaged`, damaged, 'files', `of ${files.length}, by the CRC-32 of each part`, 0),
    );
  }
  return figures;
}

async function partSums(file: string): Promise<readonly number[]> {
  const sums: number[] = [];
  for await (const part of createReadStream(file, { highWaterMark: PART_BYTES })) sums.push(crc32(part as Buffer));
  return sums;
}
