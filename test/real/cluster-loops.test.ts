import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished } from 'vitest';
import { installDeepSpeed } from '../../scripts/install/deepspeed.mjs';
import { installTorchtitan } from '../../scripts/install/torchtitan.mjs';
import { ROOT, type Running, scratch, start } from '../e2e/command.ts';
import { PYTHON } from '../pytorch/python.ts';
import { HAS_S3, startS3 } from '../services/s3.ts';

/** The real torchtitan and DeepSpeed on CPU ranks. */

const EXAMPLES = path.join(ROOT, 'examples/pytorch');
const TIMEOUT_MS = 900_000;

/** Runs Python to completion, and returns what it printed. */
async function python(program: string, args: readonly string[], cwd: string, env = {}): Promise<string> {
  const running = promisify(execFile)(program, args, {
    cwd,
    env: {
      ...process.env,
      OMP_NUM_THREADS: '1',
      HELIOTROPE_STATE: path.join(cwd, 'state'),
      PYTHONPATH: [path.join(ROOT, 'python'), EXAMPLES].join(path.delimiter),
      ...env,
    },
    maxBuffer: 2 ** 26,
  });
  onTestFinished(() => void running.child.kill());
  return (await running).stdout;
}

const torchrun = (ranks: number, ...args: string[]): string[] => [
  ...['-m', 'torch.distributed.run', '--standalone', '--nproc-per-node', String(ranks), ...args],
];

const passedIn = (output: string): string[] => [...output.matchAll(/^passed (.*)$/gm)].map(([, name]) => name!);

async function printed(host: Running, pattern: RegExp): Promise<string> {
  await host.said(pattern);
  return pattern.exec(host.stderr())![1]!;
}

/** Starts a host on the run file of the examples, with one change. */
function serve(folder: string, change: readonly [string, string], flags: readonly string[] = [], env = {}): Running {
  const text = readFileSync(path.join(EXAMPLES, 'llama.yaml'), 'utf8');
  writeFileSync(path.join(folder, 'llama.yaml'), text.replace(...change));
  const host = start(['serve', 'llama.yaml', '--port', '0', '--no-lan', ...flags], folder, env);
  onTestFinished(() => void host.child.kill());
  return host;
}

const invitationOf = async (host: Running): Promise<object> => ({
  HELIOTROPE_INVITATION: await printed(host, /HELIOTROPE_INVITATION='(.*)'/),
});

/** Prints the loss of each run folder on another novel, as `transformers` computes it. */
const LOSSES = `
import sys, torch, transformers
ids = torch.tensor(list(open(sys.argv[1], "rb").read(20_000)[-64 * 256 :])).view(-1, 64)
for folder in sys.argv[2:]:
    model, info = transformers.AutoModelForCausalLM.from_pretrained(folder, output_loading_info=True)
    assert not any(info.values()), info
    with torch.no_grad():
        print(model(input_ids=ids, labels=ids).loss.item())`;

async function lossesOf(...folders: string[]): Promise<number[]> {
  const runs = folders.map((folder) => path.join(folder, 'runs/llama'));
  const args = ['-c', LOSSES, path.join(ROOT, 'data/austen/persuasion.txt'), ...runs];
  return (await python(PYTHON!, args, folders[0]!)).trim().split('\n').map(Number);
}

/** Guessing each byte from the bytes' frequencies in English has a loss of about 3.1. */
const UNIGRAM_LOSS = 3;

describe.runIf(PYTHON !== undefined)('cluster loops', { timeout: TIMEOUT_MS }, () => {
  it("torchtitan's trainer joins with FSDP2, tensor and pipeline parallelism", async () => {
    const args = torchrun(4, path.join(import.meta.dirname, 'titan_islands.py'));
    const passed = passedIn(await python(installTorchtitan(), args, scratch()));
    expect(passed).toEqual(['pipeline', 'tensor', 'pipeline-tensor', 'fsdp', 'data']);
  });

  it('DeepSpeed joins with ZeRO 1 to 3, and trains as DDP does', async () => {
    const args = torchrun(2, path.join(import.meta.dirname, 'zero_islands.py'));
    const passed = passedIn(await python(installDeepSpeed(), args, scratch()));
    expect(passed).toEqual(expect.arrayContaining(['stage-1', 'stage-3-bfloat16', 'refusals', 'example']));
  });

  it.runIf(HAS_S3)(
    'a pipeline and an FSDP2 island train one model through workers, one of which is killed',
    async () => {
      const [titan, s3] = [installTorchtitan(), await startS3()];
      onTestFinished(() => s3.stop());

      async function train(host: Running, folder: string): Promise<void> {
        const env = await invitationOf(host);
        const pipeline = python(titan, torchrun(2, path.join(EXAMPLES, 'titan.py'), '--pp', '2'), folder, env);
        // The first island supplies the initial weights, which must be the same in both runs.
        await Promise.race([host.said('is ready'), pipeline]);
        await Promise.all([pipeline, python(PYTHON!, torchrun(2, path.join(EXAMPLES, 'fsdp.py')), folder, env)]);
        const { status, stderr } = await host.done;
        expect(status, stderr).toBe(0);
      }

      const [sliced, whole] = [scratch(), scratch()];
      const host = serve(sliced, ['', ''], ['--merge-workers', '2', '--blobs', 's3://runs/llama'], s3.environment);
      const link = await printed(host, /heliotrope worker '(.*)'/);
      function worker(): Running {
        const running = start(['worker', link], sliced, s3.environment);
        onTestFinished(() => void running.child.kill());
        return running;
      }
      const [killed] = [worker(), worker()];
      async function replaceWorker(): Promise<void> {
        const merges = (): number =>
          readFileSync(path.join(sliced, 'runs/llama/metrics.jsonl'), 'utf8').split('"kind":"merge"').length - 1;
        await expect.poll(merges, { timeout: TIMEOUT_MS, interval: 100 }).toBeGreaterThanOrEqual(3);
        killed.child.kill('SIGKILL');
        await host.said('left: its connection closed');
        worker();
      }
      await Promise.all([train(host, sliced), replaceWorker()]);
      await train(serve(whole, ['sliceElements: 262144', 'sliceElements: 1048576']), whole);

      const [loss, expected] = await lossesOf(sliced, whole);
      expect(expected).toBeLessThan(UNIGRAM_LOSS);
      expect(Math.abs(loss! / expected! - 1), `${loss} against ${expected}`).toBeLessThan(0.01);
    },
  );
});
