/** Compares docs/reference/environment.md with the variables and default ports in the source. */
import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { buildProgram } from '../../src/cli/program.ts';
import { codeSpansOf } from './markdown.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
const read = (file: string): string => readFileSync(path.join(ROOT, file), 'utf8');
const page = read('docs/reference/environment.md');
const source = globSync(['src/**/*.ts', 'bin/*.mjs', 'python/src/**/*.py'], { cwd: ROOT }).map(read).join('\n');
const captured = (text: string, pattern: RegExp): string[] => [
  ...new Set([...text.matchAll(pattern)].map(([, value]) => value!)),
];

/** `env.NAME`, `environment.NAME`, `os.environ.get("NAME")`, and `{ NAME }` taken from an environment. */
const readVariables = [
  ...captured(source, /\benv(?:ironment)?\.([A-Z][A-Z_0-9]+)\b/g),
  ...captured(source, /\bos\.environ(?:\.get\(|\[)"([A-Z_0-9]+)"/g),
  ...captured(source, /\{([^{}]*)\}(?:: NodeJS\.ProcessEnv| = (?:process\.env|environment)\b)/g).flatMap((names) =>
    captured(names, /(?:^|,)\s*([A-Z][A-Z_0-9]+)\b/g),
  ),
];

/** The operating system, the desktop or torchrun sets these. They are not settings of Heliotrope. */
const SET_BY_OTHERS = [
  /^(HOME|USERPROFILE|PATH|PYTHONPATH|LD_LIBRARY_PATH|TERM|INVOCATION_ID|NODE_COMPILE_CACHE|CUDA_DEVICE_ORDER)$/,
  /^(USERDOMAIN|COMPUTERNAME)$/,
  /^(DISPLAY|WAYLAND_DISPLAY|XDG_SESSION_TYPE|XDG_CONFIG_\w+)$/,
  /^((LOCAL_)?(RANK|WORLD_SIZE)|TORCH_DISABLE_SHARE_RDZV_TCP_STORE)$/,
];

const documented = codeSpansOf(page).flatMap((span) => /^[A-Z][A-Z_0-9]*[A-Z0-9*](?==|$)/.exec(span) ?? []);
const isDocumented = (name: string): boolean =>
  documented.some((each) => (each.endsWith('*') ? name.startsWith(each.slice(0, -1)) : each === name));

const optionVariables = buildProgram(() => {})
  .commands.filter((command) => ['serve', 'join'].includes(command.name()))
  .flatMap(({ options }) => options.map((option) => `HELIOTROPE_${option.name().replaceAll('-', '_').toUpperCase()}`));

describe('the reference of environment variables and ports', () => {
  it('lists every variable that the source reads', () => {
    expect(readVariables).toEqual(expect.arrayContaining(['HF_TOKEN', 'HELIOTROPE_COMMAND', 'HELIOTROPE_SPILL_MB']));
    const settings = readVariables.filter((name) => !SET_BY_OTHERS.some((pattern) => pattern.test(name)));
    expect(settings.filter((name) => !isDocumented(name))).toEqual([]);
  });

  it('lists no variable that the source lacks', () => {
    const occurs = (name: string): boolean => new RegExp(`\\b${name.replace('*', '\\w+')}\\b`).test(source);
    expect(documented.length).toBeGreaterThan(30);
    expect(documented.filter((name) => !occurs(name) && !optionVariables.includes(name))).toEqual([]);
  });

  it('lists exactly the default ports of the source, which are all between 7400 and 7499', () => {
    const ports = captured(source, /(?:PORT = |port \?\? |\.default\(|withAddress\(.*, )(7_?4\d\d)\b/g);
    const inSource = new Set(ports.map((port) => port.replace('_', '')));
    expect(inSource.size).toBeGreaterThan(3);
    expect(new Set(captured(page, /^\| (\d+) \|/gm))).toEqual(inSource);
  });
});
