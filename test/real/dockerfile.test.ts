import { cpSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import {
  copySources,
  diskBytes,
  expectTraining,
  INSTALL_TIMEOUT_MS,
  MAX_INSTALL_BYTES,
  output,
  userEnvironment,
} from '../install/installed-copy.ts';

/**
 * Runs the steps of deploy/Dockerfile without a Docker engine. Each stage is a folder that stands for `/`, and this
 * Node 26 stands for the base image. The step that creates the user is left out, as it would change this machine.
 */

const folder = realpathSync(mkdtempSync(path.join(tmpdir(), 'heliotrope-docker-')));
const context = path.join(folder, 'context');
const env = userEnvironment(folder, [path.dirname(process.execPath)]);
afterAll(() => rmSync(folder, { recursive: true, force: true }), INSTALL_TIMEOUT_MS);

const inStage = (root: string, text: string): string => text.replace(/(?<=^|[\s"])\/(?=\w)/g, `${root}/`);

/** @returns the folder of the last stage, and its entry point */
async function build(dockerfile: string): Promise<{ root: string; entryPoint: readonly string[] }> {
  let [root, workdir, entryPoint] = ['', '', [] as string[]];
  for (const line of dockerfile.replaceAll('\\\n', '').split('\n')) {
    const [, instruction, rest = ''] = /^([A-Z]+) (.*)/.exec(line) ?? [];
    if (instruction === 'FROM') {
      expect(rest).toMatch(/^node:26-/);
      root = workdir = path.join(folder, `stage-${/ AS (\w+)/.exec(rest)?.[1] ?? 'last'}`);
      mkdirSync(path.join(root, 'usr/local/bin'), { recursive: true });
    } else if (instruction === 'WORKDIR') workdir = path.join(root, rest);
    else if (instruction === 'COPY') copy(rest.split(' '), root, workdir);
    else if (instruction === 'RUN' && !rest.startsWith('groupadd'))
      await output(['sh', '-c', inStage(root, rest)], workdir, env);
    else if (instruction === 'ENTRYPOINT') entryPoint = JSON.parse(inStage(root, rest));
  }
  return { root, entryPoint };
}

function copy(words: readonly string[], root: string, workdir: string): void {
  const stage = /^--from=(\w+)/.exec(words[0]!)?.[1];
  const from = stage === undefined ? context : path.join(folder, `stage-${stage}`);
  const target = words.at(-1)!;
  for (const source of words.slice(stage === undefined ? 0 : 1, -1)) {
    const name = target.endsWith('/') ? path.basename(source) : '';
    const to = path.join(target.startsWith('/') ? root : workdir, target, name);
    cpSync(path.join(from, source), to, { recursive: true, verbatimSymlinks: true });
  }
}

it('the image trains and serves the dashboard', { timeout: INSTALL_TIMEOUT_MS }, async () => {
  copySources(context);
  const { root, entryPoint } = await build(readFileSync(path.join(context, 'deploy/Dockerfile'), 'utf8'));
  for (const other of [context, path.join(folder, 'stage-build')]) rmSync(other, { recursive: true });
  expect(diskBytes(root)).toBeLessThan(MAX_INSTALL_BYTES);
  expect(readFileSync(path.join(root, 'opt/heliotrope/deploy/health.mjs'), 'utf8')).not.toBe('');
  await expectTraining([...entryPoint, 'train', 'examples/table.yaml', '--islands', '1'], path.join(root, 'data'), env);
  expect(await output([path.join(root, 'usr/local/bin/heliotrope'), '--version'], root, env)).toMatch(/^\d+\.\d+/);
});
