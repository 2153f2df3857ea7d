import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { copySources, output, ROOT } from './installed-copy.ts';

const readJson = (file: string) => JSON.parse(readFileSync(file, 'utf8'));

/**
 * What `npm install --global` leaves in `prefix`. npm builds and packs the package, and its `postinstall` script runs.
 * The dependencies and the dashboard are copied from this checkout: most of an install's CPU time goes into fetching,
 * compressing and unpacking them.
 */
export async function unpackInto(prefix: string, sources: string, env: NodeJS.ProcessEnv): Promise<void> {
  copySources(sources);
  if (existsSync(path.join(ROOT, 'dist/web')))
    cpSync(path.join(ROOT, 'dist/web'), path.join(sources, 'dist/web'), { recursive: true });
  symlinkSync(path.join(ROOT, 'node_modules'), path.join(sources, 'node_modules'));
  const manifest = path.join(sources, 'package.json');
  writeFileSync(manifest, JSON.stringify({ ...readJson(manifest), bundleDependencies: false }, null, 2));
  const tarball = path.join(sources, await output(['npm', 'pack', '--silent'], sources, env));

  const installed = path.join(prefix, 'lib/node_modules/heliotrope');
  await output(['tar', '--extract', '--strip-components=1', '--file', tarball], installed, env);
  const locked: Record<string, { dev?: true; link?: true }> = readJson(path.join(ROOT, 'package-lock.json')).packages;
  const dependencies = Object.entries(locked).flatMap(([name, { dev, link }]) =>
    name.lastIndexOf('node_modules/') === 0 && !dev && !link && existsSync(path.join(ROOT, name)) ? [name] : [],
  );
  await output(['cp', '--archive', '--parents', ...dependencies, installed], ROOT, env);
  await output(['npm', 'run', 'postinstall'], installed, env);
  mkdirSync(path.join(prefix, 'bin'));
  symlinkSync(path.join(installed, 'bin/heliotrope.mjs'), path.join(prefix, 'bin/heliotrope'));
  rmSync(sources, { recursive: true });
}
