import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { listExports, restoreWildcard } from '../../scripts/build/exports.mjs';
import { removeForwarding } from '../../scripts/forwarding.mjs';
import { copyAsPacked } from './packed.ts';
import { exportedNames, type PublicInterface, publicInterfaceOf, removedFrom } from './public-interface.ts';
import { fixturesOf, RELEASES, ROOT } from './releases.ts';

const ADVICE = 'Released names must keep working: add each to deprecated/modules.json or keep a deprecated alias';

describe('the public interface', () => {
  const packed = mkdtempSync(path.join(tmpdir(), 'heliotrope-packed-'));
  let current: PublicInterface;
  beforeAll(async () => {
    copyAsPacked(packed);
    current = await publicInterfaceOf(packed);
  });
  afterAll(() => rmSync(packed, { recursive: true }));

  it.each(RELEASES)('includes everything that $version released', ({ commit }) => {
    const released = JSON.parse(readFileSync(path.join(fixturesOf(commit), 'interface.json'), 'utf8'));
    expect(removedFrom(released, current), ADVICE).toEqual([]);
  });

  it('is listed in package.json only while packing', () => {
    const manifest = (root: string) => readFileSync(path.join(root, 'package.json'), 'utf8');
    listExports(packed);
    expect(manifest(packed)).toContain('"./dist/util/errors.*"');
    expect(manifest(packed)).not.toContain('"./*"');
    restoreWildcard(packed);
    expect(manifest(packed)).toBe(manifest(ROOT));
  });

  it('has forwarding modules that can be removed without a trace', () => {
    const sources = (root: string) =>
      globSync('src/**', { cwd: root })
        .toSorted()
        .map((file) => [file, file.endsWith('.ts') && readFileSync(path.join(root, file), 'utf8')]);
    expect(sources(packed).length).toBeGreaterThan(sources(ROOT).length);
    removeForwarding(packed);
    expect(sources(packed)).toEqual(sources(ROOT));
  });
});

describe('the comparison', () => {
  it('reports removed names and owners, and accepts additions', () => {
    const released = { 'command: a': ['--kept', '--removed'], 'command: b': [] };
    const current = { 'command: a': ['--added', '--kept'], 'command: c': [] };
    expect(removedFrom(released, current)).toEqual(['command: a: --removed', 'command: b']);
  });

  it('counts forwarding exports, and neither comments nor private names', () => {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-exports-'));
    writeFileSync(path.join(folder, 'moved.ts'), 'export async function* a() {}\nconst hidden = 1;\n');
    const lines = [
      "export * from './moved.ts';",
      "export {\n  /** @deprecated Use x, or y. */\n  x as b,\n  type C,\n} from './other.ts';",
      'export const [d, e] = [1, 2];',
      '// export const removed = 1;',
    ];
    writeFileSync(path.join(folder, 'old.ts'), lines.join('\n'));
    expect(exportedNames(path.join(folder, 'old.ts')).toSorted()).toEqual(['C', 'a', 'b', 'd', 'e']);
    rmSync(folder, { recursive: true });
  });
});
