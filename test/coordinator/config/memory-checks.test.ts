import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { openLearning } from '../../../src/api/launch/simulated/open-learning.ts';
import { checkLocalRunMemory } from '../../../src/coordinator/config/checks/memory-checks.ts';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { openRun } from '../../../src/coordinator/run/lifecycle/open-run.ts';
import { islandMemoryNeed, minParameterCounts } from '../../../src/island/core/memory-need.ts';
import {
  explainAllocationFailure,
  memoryLimitsOf,
  requireMemory,
  spareBytesOf,
} from '../../../src/ml/engine/machine-memory.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'memory-checks-'));
afterAll(() => rmSync(folder, { recursive: true }));

const GB = 1e9;
/** The file contents follow proc(5) and the kernel's documentation of cgroup v1 and v2. */
const limitsOf = (files: Readonly<Record<string, string | number>>, platform: NodeJS.Platform = 'linux') =>
  memoryLimitsOf({ platform, totalBytes: 16 * GB, read: (file) => String(files[file] ?? '') });
const SWAP = { '/proc/meminfo': 'MemTotal: 15625000 kB\nSwapTotal:       7812500 kB\n' };
const V2 = {
  '/proc/self/cgroup': '0::/pods/a\n',
  '/sys/fs/cgroup/pods/a/memory.max': 'max\n',
  '/sys/fs/cgroup/pods/a/memory.high': GB,
  '/sys/fs/cgroup/pods/memory.max': 2 * GB,
};
/** In a container the group is mounted at the root. */
const V1 = {
  '/proc/self/cgroup': '5:cpu:/\n4:memory:/docker/a\n0::/\n',
  '/sys/fs/cgroup/memory/memory.limit_in_bytes': 2 * GB,
};

describe('the spare memory of a machine with 10 GB available', () => {
  const used = {
    '/sys/fs/cgroup/pods/a/memory.high': 'max\n',
    '/sys/fs/cgroup/pods/memory.current': 1.5 * GB,
    '/sys/fs/cgroup/pods/memory.stat': `anon ${GB / 2}\nfile ${GB}\ninactive_file ${GB / 4}\nactive_file ${0.75 * GB}\n`,
  };
  const usedInV1 = {
    '/sys/fs/cgroup/memory/memory.usage_in_bytes': 1.5 * GB,
    '/sys/fs/cgroup/memory/memory.stat': `inactive_file 7\ntotal_inactive_file ${GB}\ntotal_active_file 0\n`,
  };
  it.each([
    ['all of that, without swap', SWAP, 10],
    ["what an ancestor's limit leaves, including the page cache", { ...V2, ...used }, 1.5],
    ['limited by memory.high', V2, 1],
    ['what cgroup v1 leaves', { ...V1, ...usedInV1 }, 1.5],
    ['limited by ulimit -v', { '/proc/self/limits': `Max address space  ${3 * GB}  unlimited  bytes\n` }, 3],
  ])('is %s', (_, files: Readonly<Record<string, string | number>>, gigabytes) => {
    const read = (file: string): string => String(files[file] ?? '');
    expect(spareBytesOf({ platform: 'linux', totalBytes: 16 * GB, read }, 10 * GB)).toBe(gigabytes * GB);
  });
});

describe('the memory limit', () => {
  it.each([
    ['RAM', {}, 16],
    ['RAM and swap', SWAP, 24],
    ['the hard limit of an ancestor in cgroup v2', V2, 2],
    ['cgroup v2 with swap', { ...V2, ...SWAP }, 10],
    ['cgroup v2 without swap', { ...V2, ...SWAP, '/sys/fs/cgroup/pods/a/memory.swap.max': 0 }, 2],
    ['cgroup v1', { ...V1, ...SWAP, '/sys/fs/cgroup/memory/memory.memsw.limit_in_bytes': 3 * GB }, 3],
    ['cgroup v1 without a limit', { ...V1, '/sys/fs/cgroup/memory/memory.limit_in_bytes': '9223372036854771712' }, 16],
  ])('is %s', (_, files, gigabytes) => expect(limitsOf(files).resident.bytes).toBe(gigabytes * GB));

  it('allows for swap that grows on demand', () => expect(limitsOf({}, 'darwin').resident.bytes).toBe(64 * GB));

  it('applies ulimit per process and RAM to all processes together', () => {
    const limits = limitsOf({
      '/proc/self/limits':
        'Max data size  unlimited  unlimited  bytes\nMax address space  4000000000  unlimited  bytes',
      '/proc/self/status': 'VmSize:\t 1000000 kB\n',
    });
    const need = (resident: number, allocated: number) => () =>
      requireMemory(
        { task: 'It', parameters: 1_000, residentBytes: resident * GB, allocatedBytes: allocated * GB },
        limits,
      );
    expect(need(16, 2.9)).not.toThrow();
    expect(need(16, 3)).toThrow('3 GB of memory in one process for 1,000 parameters, but ulimit -v allows 4 GB');
    expect(need(17, 1)).toThrow('at least 17 GB of memory for 1,000 parameters, but this machine has 16 GB');
  });
});

const jobOf = (model: string, more = '') =>
  resolveRunFile(`model: ${model}\ndata: absent.txt\n${more}`, 'run.yaml', folder);

describe('the memory requirement', () => {
  it.each(['{ architecture: llama }', '{ architecture: gpt2 }', '{ architecture: cnn, stages: [4, 4, 4] }'])(
    'of %s is known without data',
    (model) => expect(minParameterCounts(jobOf(model))?.trained).toBeGreaterThan(0),
  );

  it('of an island follows the fragments that the host announces', () => {
    const job = jobOf('{ architecture: mlp }', 'inner: { optimizer: adamw }');
    expect(islandMemoryNeed(job, [{ index: 0, tensors: [], elements: 1_000 }])?.residentBytes).toBe(20_000);
    // A large model's merged weights are on disk.
    expect(islandMemoryNeed(job, [{ index: 0, tensors: [], elements: 1e8 }])?.residentBytes).toBe(1.6e9);
  });

  it('counts a frozen base from its config.json, once for each island', () => {
    const sizes = { hidden_size: 16_384, intermediate_size: 65_536, num_hidden_layers: 128, num_attention_heads: 128 };
    const config = { model_type: 'llama', vocab_size: 1_000, max_position_embeddings: 2_048, ...sizes };
    writeFileSync(path.join(folder, 'config.json'), JSON.stringify(config));
    // 128 layers of 16 × 16,384² weights are 2.2 TB in float32, and a quarter of that in int8.
    const check = (more: string) => () =>
      checkLocalRunMemory(jobOf(`{ base: ., lora: { rank: 1 }${more} }`), folder, 100);
    expect(check(', quantization: none')).toThrow(/Training on 100 islands needs at least 220 TB/);
    expect(check('')).toThrow(/Training on 100 islands needs at least 55(\.\d)? TB/);
  });
});

describe('a model that is too large', () => {
  const huge = jobOf('{ width: 16384, hiddenWidth: 65536, layers: 128 }');

  it('is rejected by a host before it reads data or creates a folder', async () => {
    const runs = mkdtempSync(path.join(folder, 'runs-'));
    await expect(openRun({ kind: 'job', job: huge, dataFolder: folder, runs })).rejects.toThrow(
      /The coordinator needs at least 4.4 TB/,
    );
    expect(readdirSync(runs)).toEqual([]);
  });

  it('is refused by a simulation', () =>
    expect(openLearning(huge, folder, ['a'], undefined, 1_000)).rejects.toThrow(/Training needs at least 13.2 TB/));

  it.runIf(process.platform === 'linux')('is refused by train under ulimit -v', () => {
    const file = path.join(folder, 'large.yaml');
    writeFileSync(file, 'model: { architecture: mlp, hidden: [16000, 16000] }\ndata: { table: a.csv, target: y }');
    const main = path.resolve(import.meta.dirname, '../../../src/cli/main.ts');
    const command = [process.execPath, '--disable-wasm-trap-handler', main, 'train', file, '--dry-run'];
    const { status, stderr } = spawnSync('sh', ['-c', 'ulimit -v 4000000 && exec "$@"', 'sh', ...command], {
      encoding: 'utf8',
      // Color libraries enable colors in CI; a pipe must get none.
      env: { ...process.env, CI: 'true', NO_COLOR: '' },
    });
    expect(stderr).toMatch(
      /^error HELIO-2003 Training needs at least [\d.]+ GB of memory.* for 256,080,002 parameters/m,
    );
    expect(status).toBe(2);
  });

  it('is explained if an allocation fails anyway', () => {
    const failure = ((): unknown => {
      try {
        return new ArrayBuffer(2 ** 52);
      } catch (error) {
        return error;
      }
    })();
    expect(explainAllocationFailure(failure)?.what).toMatch(/^Out of memory/);
    expect(explainAllocationFailure(new RangeError('Invalid array length'))).toBeUndefined();
  });
});
