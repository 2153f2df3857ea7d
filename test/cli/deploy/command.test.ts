import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it, vi } from 'vitest';
import { type DeployKind, type DeployOptions, deploy } from '../../../src/cli/commands/deploy.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-deploy-command-'));
const out = path.join(folder, "it's.yaml");
afterAll(() => rmSync(folder, { recursive: true, force: true }));

/** @returns the command's stderr */
function run(kind: DeployKind, words: readonly string[], options: Partial<DeployOptions> = {}): string {
  const told = vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  try {
    deploy(kind, words, { name: 'attic', gpus: 1, out, ...options }, { json: false, runs: 'runs', environment: {} });
    return told.mock.calls.join('');
  } finally {
    told.mockRestore();
  }
}

describe('heliotrope deploy', () => {
  it('writes the file, and prints how to supply the invitation and start it', () => {
    const told = run('kubernetes', [], { image: 'a:1', namespace: 'ml', out });
    expect(readFileSync(out, 'utf8')).toContain('kind: Job');
    expect(told).toContain('secret generic attic-invitation --from-file=link=/dev/stdin --namespace ml');
    expect(told).toContain(`kubectl apply -f '${out.replace("'", "'\\''")}'`);
  });

  it.each([
    ['the full island with the PyTorch engine', ['--data', 'texts', '--max-up=5Mbit/s'], {}],
    ['the Python island, because it runs your own script', [], { script: 'train.py' }],
    ['the Python island, because it spans 2 nodes', [], { nodes: 2 }],
    ['the Python island, because only the Python island accepts --exact', ['--exact'], {}],
    ['the Python island, because only the Python island accepts --thread', ['--thread=2'], {}],
    ['the Python island, because only the Python island accepts --device xpu', ['--device', 'xpu'], {}],
    ['the Python island, because --island python is set', [], { island: 'python' }],
  ] as const)('says that it starts %s', (type, words, options) => {
    expect(run('slurm', words, options)).toContain(`The file starts ${type}`);
    expect(readFileSync(out, 'utf8').includes('join --engine pytorch')).toBe(type.startsWith('the full'));
  });

  it('refuses --island full where only the Python island can run', () => {
    expect(() => run('slurm', [], { island: 'full', nodes: 2 })).toThrow(/spans 2 nodes/);
  });

  it('warns that a volume claim shared by several nodes needs ReadWriteMany', () => {
    const options = { image: 'a:1', claim: 'keys' };
    expect(run('jobset', [], { ...options, nodes: 2 })).toContain('ReadWriteMany');
    expect(run('jobset', [], options)).not.toContain('ReadWriteMany');
  });

  it.each([
    ['in place of options', ['https://h.example:1/join/run#invitation=eyJy.abc'], {}],
    [
      'as an option of a script',
      ['--link=https://h.example:1/join/run#fingerprint=a&invitation=eyJy.abc'],
      { script: 'train.py' },
    ],
  ])('refuses to write an invitation into the file: %s', (_, words, options) => {
    const refused = () => run('slurm', words, options);
    expect(refused).toThrow('An invitation is secret');
    expect(refused).not.toThrow('eyJy');
  });

  it('rejects a script passed without --script, and Kubernetes without an image', () => {
    expect(() => run('torchrun', ['train.py'])).toThrow('pass it with --script');
    expect(() => run('trainjob', [])).toThrow('--image is missing');
  });
});
