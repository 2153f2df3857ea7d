import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { exportedNames, type PublicInterface, publicInterfaceOf, removedFrom } from './public-interface.ts';
import { fixturesOf, RELEASES, ROOT } from './releases.ts';

const ADVICE = 'Released names must keep working: keep each as a deprecated alias. See docs/compatibility.md';

describe('the public interface', () => {
  let current: PublicInterface;
  beforeAll(async () => {
    current = await publicInterfaceOf(ROOT);
  });

  it.each(RELEASES)('includes everything that $commit released', ({ commit }) => {
    const released = JSON.parse(readFileSync(path.join(fixturesOf(commit), 'interface.json'), 'utf8'));
    expect(removedFrom(released, current), ADVICE).toEqual([]);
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
