/** Whole runs on bases that only transformers can build. No command names an engine, and no host has PyTorch. */
import { execFile } from 'node:child_process';
import { globSync, mkdirSync, readFileSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { storedJobOf } from '../../src/coordinator/config/run-file.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { trainBpe } from '../../src/data/bpe-training.ts';
import { pythonEnvironment } from '../../src/ml/accelerator/install/environment.ts';
import { checkOut } from '../compat/releases.ts';
import { type Running, scratch, start } from '../e2e/command.ts';
import { ALWAYS, openedMarket } from '../e2e/on-market.ts';
import { PYTHON } from '../pytorch/python.ts';
import { writeRlRun } from './rl-run.ts';

const LINK = /heliotrope join '(https?:[^']+)'/;
const SCRIPT = path.join(import.meta.dirname, 'transformers_islands.py');
const WITH_PYTORCH = { HELIOTROPE_PYTHON: PYTHON };
const SHORT = { stop: { steps: 12 } };

const python = (...args: string[]) => promisify(execFile)(PYTHON!, args, { env: pythonEnvironment(process.env) });

async function succeeds({ done }: Running): Promise<string> {
  const { status, stdout, stderr } = await done;
  expect(status, stderr).toBe(0);
  return stdout;
}

describe.skipIf(PYTHON === undefined)('a run that needs PyTorch', { timeout: 900_000 }, () => {
  let bases: string;
  beforeAll(async () => {
    delete process.env.HELIOTROPE_PYTHON;
    bases = scratch();
    mkdirSync(path.join(bases, 'self-tests'));
    await python(SCRIPT, 'bases', bases);
    for (const name of ['gemma', 'qwen'])
      writeFileSync(path.join(bases, name, 'tokenizer.json'), JSON.stringify(trainBpe(['to be'], 257)));
  }, 600_000);
  afterAll(() => rmSync(bases, { recursive: true }));

  function workspace(base: string, model: object, more: object, folder = scratch()) {
    // One self-test of PyTorch serves all runs.
    mkdirSync(path.join(folder, 'home'), { recursive: true });
    symlinkSync(path.join(bases, 'self-tests'), path.join(folder, 'home/self-tests'));
    const write = (file: string, answers: object): void =>
      writeFileSync(
        path.join(folder, file),
        Array.from({ length: 200 }, (_, i) => JSON.stringify({ prompt: `Panel ${i} is`, ...answers })).join('\n'),
      );
    write('answers.jsonl', { completion: ' in the sun.' });
    write('pairs.jsonl', { chosen: ' in the sun.', rejected: ' broken.' });
    const file = {
      model: { base: path.join(bases, base), ...model },
      data: 'answers.jsonl',
      batch: 2,
      inner: { optimizer: 'adamw', rate: 0.005, warmUpSteps: 2 },
      outer: { innerSteps: 4 },
      sample: { tokens: 2 },
      ...more,
    };
    writeFileSync(path.join(folder, 'tune.yaml'), JSON.stringify(file));
    const helio = (args: readonly string[], env: NodeJS.ProcessEnv = {}): Running => {
      const running = start(args, folder, env);
      onTestFinished(() => void running.child.kill('SIGKILL'));
      return running;
    };
    const files = (pattern: string): string[] =>
      globSync(path.join(folder, pattern)).toSorted((a, b) => statSync(b).mtimeMs - statSync(a).mtimeMs);
    async function serve() {
      const host = helio(['serve', 'tune.yaml', '--port', '0', '--no-lan']);
      await Promise.race([host.said(LINK), succeeds(host)]);
      const joinArguments = (name: string) => [
        'join',
        LINK.exec(host.stderr())![1]!,
        '--name',
        name,
        '--state',
        path.join(folder, name),
        '--threads',
        '1',
      ];
      return { host, joinArguments };
    }
    function expectLearned(): Summary {
      const summary: Summary = JSON.parse(readFileSync(files('runs/tune/summary.json')[0]!, 'utf8'));
      expect(summary.status).toBe('finished');
      const { before, after } = summary.validationLoss;
      expect(after).toBeLessThan(0.9 * before!);
      return summary;
    }
    return { folder, helio, files, serve, expectLearned };
  }

  it.each(['gemma', 'qwen'])('trains %s on two islands, loses one, and exports their logits', async (base) => {
    const more = { islands: 2, stop: { steps: 100 }, checkpoints: { everyMerges: 2, keepBest: false } };
    const { folder, helio, files, serve, expectLearned } = workspace(base, { lora: {} }, more);
    const { host, joinArguments } = await serve();
    const [attic, barn] = ['attic', 'barn'].map((name) => helio(joinArguments(name), WITH_PYTORCH));
    await Promise.race([
      succeeds(attic!),
      expect.poll(() => files('barn/*.safetensors'), { timeout: 600_000 }).not.toEqual([]),
    ]);
    barn!.child.kill('SIGKILL');
    await Promise.all([host, attic!].map(succeeds));
    const summary = expectLearned();
    // Only the survivor has measured the final model, and the host has no PyTorch to repeat that.
    expect(summary).toMatchObject({
      lossMeasuredBy: { host: false, islands: ['attic'] },
      validationLoss: { after: expect.any(Number) },
    });
    const [survivor, killed] = summary.islandDetails;
    expect(killed!.tokens).toBeGreaterThan(0);
    expect(survivor!.tokens).toBeGreaterThan(killed!.tokens);

    const exports = ['transformers', 'peft'].map((format) => path.join(folder, format));
    for (const out of exports) await succeeds(helio(['export', 'tune', '--format', path.basename(out), '--out', out]));
    const job = JSON.stringify(storedJobOf(path.join(folder, 'runs/tune')));
    const own = [files('home/bases/*.safetensors')[0]!, files('attic/*.safetensors')[0]!];
    const { stdout } = await python(SCRIPT, 'gaps', job, ...own, path.join(bases, base), ...exports);
    const [untrained, ...gaps] = JSON.parse(stdout);
    expect(untrained).toBeGreaterThan(0.5);
    expect(Math.max(...gaps)).toBeLessThan(1e-4);
  });

  it('turns away islands that cannot train it, and trains all weights on a standalone Python island', async () => {
    const { helio, files, serve, expectLearned } = workspace('gemma', {}, { ...SHORT, islands: 1 });
    const { host, joinArguments } = await serve();
    const old = await helio(joinArguments('old'), { TEST_CLI: path.join(checkOut('2deab376'), 'src/cli/main.ts') })
      .done;
    expect(old.stderr).toContain("transformers library, which this island's version of Heliotrope does not support");
    expect((await helio(joinArguments('bare')).done).stderr).toMatch(/HELIO-2003.*PyTorch is needed.*--yes/s);
    expect(files('home/bases/*')).toEqual([]);
    await python('-m', 'heliotrope', ...joinArguments('torch'));
    await succeeds(host);
    expect(expectLearned().islandDetails).toMatchObject([{ island: 'torch' }]);
  });

  it('resumes DPO on a 4-bit base', async () => {
    const more = { data: 'pairs.jsonl', stop: { steps: 60 }, checkpoints: { everyMerges: 1 } };
    const { helio, files, expectLearned } = workspace('gemma', { lora: {}, quantization: 'nf4' }, more);
    const first = helio(['train', 'tune.yaml'], WITH_PYTORCH);
    await Promise.race([
      first.done,
      expect.poll(() => files('runs/tune/islands/*/*.safetensors'), { timeout: 600_000 }).not.toEqual([]),
    ]);
    first.child.kill('SIGINT');
    expect((await first.done).stderr).toContain('Stopped with a checkpoint');
    await succeeds(helio(['train', '--resume', 'tune'], WITH_PYTORCH));
    expect(expectLearned()).toMatchObject({ steps: 60, islandDetails: [{ joins: 2 }] });
  });

  it('rents only the home that has PyTorch, which follows its energy policy', async () => {
    const { folder, provide, fund, train, mine } = await openedMarket();
    const { expectLearned } = workspace('qwen', { lora: {} }, { ...SHORT, islands: 1 }, folder);
    await provide('bare', '--price', '0.1', '--name', 'bare', '--device', 'cpu', ...ALWAYS);
    process.env.HELIOTROPE_PYTHON = PYTHON;
    const providing = provide('attic', '--price', '1', '--name', 'attic', '--device', 'cpu', ...ALWAYS);
    delete process.env.HELIOTROPE_PYTHON;
    await providing;
    await fund('tenant', '5');
    const tenant = train('tenant', 'tune.yaml', '--budget', '2');
    await succeeds(tenant);
    expect(tenant.stderr()).toMatch(/cannot verify.*paid unchecked.*transformers/);
    expect(expectLearned().islandDetails[0]!.energy?.coveredS).toBeGreaterThan(0);
    expect((await mine('attic')).leases[0]!.billedMicro).toBeGreaterThan(0);
    expect(await mine('bare')).toMatchObject({ bids: [], leases: [] });
  });

  it('learns from rewards', async () => {
    const { folder, helio } = workspace('qwen', {}, {});
    writeRlRun(folder, 30, { model: { base: path.join(bases, 'qwen'), lora: {} }, tokenizer: undefined });
    const { rl }: Summary = JSON.parse(await succeeds(helio(['train', 'rl.yaml', '--json'], WITH_PYTORCH)));
    expect(rl!.groups.rejected).toBe(0);
    expect(rl!.heldOutReward.after).toBeGreaterThan(rl!.heldOutReward.before! + 0.5);
  });

  it('has a dry run and a simulation', async () => {
    const { helio } = workspace('gemma', { lora: {} }, SHORT);
    const plan = JSON.parse(await succeeds(helio(['train', 'tune.yaml', '--dry-run', '--json'], WITH_PYTORCH)));
    expect(plan.islands).toBe(1);
    expect(plan.tokensPerS).toBeGreaterThan(0);
    const simulated = await succeeds(helio(['simulate', 'tune.yaml', '--json'], WITH_PYTORCH));
    const { curve } = JSON.parse(simulated);
    expect(curve.at(-1).loss).toBeLessThan(0.9 * curve[0].loss);
  });
});
