import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { JOIN_DEFAULTS } from '../../src/api/join/options.ts';
import { joinRun } from '../../src/api/join.ts';
import { invite } from '../../src/cli/commands/invite.ts';
import { BaseCache, baseCacheFolder } from '../../src/island/node/storage/base-cache.ts';
import { openSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { PYTHON } from '../pytorch/python.ts';
import { QWEN3_46M, syntheticRepository } from '../shared/synthetic-model.ts';
import { IS_SOAK } from '../soak.ts';
import { scratch, tinyRun } from './command.ts';
import { expectVerified, verifiedRun, WAIT } from './verified-run.ts';

/** The format of each base in a state folder's cache. */
const cachedFormats = (home: string): readonly (string | undefined)[] =>
  new BaseCache(baseCacheFolder(home)).list().map(({ file }) => {
    const opened = openSafetensors(file);
    opened.close();
    return opened.metadata.quantization;
  });

it.runIf(IS_SOAK && PYTHON !== undefined)(
  '[soak] an island and a trusted verifier store only the NF4 form of a base, and agree on the gradients',
  async () => {
    vi.stubEnv('HELIOTROPE_PYTHON', PYTHON);
    onTestFinished(() => void vi.unstubAllEnvs());
    const verified = await verifiedRun((folder) => {
      mkdirSync(path.join(folder, 'base'));
      for (const [name, file] of syntheticRepository({ ...QWEN3_46M, num_hidden_layers: 3, vocab_size: 512 }))
        writeFileSync(path.join(folder, 'base', name), file.subarray(0, file.length));
      const model = { base: './base', lora: { rank: 2 }, quantization: 'nf4' };
      const job = { model, tokenizer: undefined, islands: 1, context: 4, batch: 2 };
      return tinyRun(folder, 'tiny', { ...job, stop: { steps: 20 }, evaluation: { tokens: 8 } });
    });
    const { runs } = verified;
    const environment = { ...process.env, HELIOTROPE_HOME: scratch() };
    const leave = new AbortController();
    onTestFinished(() => leave.abort());
    const printed = vi.spyOn(process.stdout, 'write').mockReturnValueOnce(true);
    await invite(path.basename(verified.folder), { role: 'verifier', uses: 1 }, { json: true, runs, environment });
    const { link } = JSON.parse(String(printed.mock.lastCall![0]));
    printed.mockRestore();
    const log: string[] = [];
    const context = { environment, signal: leave.signal, notify: (sentence: string) => log.push(sentence) };
    const verifier = joinRun(link, { ...JOIN_DEFAULTS, device: 'cpu', threads: 1 }, context).catch(() => {});
    await vi.waitFor(() => expect(log.join('\n')).toMatch(/connected as a trusted verifier/), WAIT);
    verified.join('attic', 'pytorch');
    await verified.until('over');

    expectVerified(verified, 'attic');
    const recomputed = log.filter((sentence) => sentence.startsWith('recomputed a check'));
    expect(recomputed, log.join('\n')).toHaveLength(verified.finding('attic')!.account!.passed);
    expect([environment.HELIOTROPE_HOME, path.join(runs, '../home')].map(cachedFormats)).toEqual([['nf4'], ['nf4']]);
    leave.abort();
    await verifier;
  },
  600_000,
);
