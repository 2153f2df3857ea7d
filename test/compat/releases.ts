import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';

/** The released commits, and how to run their code. See docs/reference/compatibility.md. */

export interface Release {
  readonly version: string;
  readonly commit: string;
  /** Whether it stores receipts, site files, energy logs, market ledgers and cluster tables. */
  readonly hasServices: boolean;
  /** Whether it stores RL runs, streamed runs, uploads and cached base models. */
  readonly hasFeatureData: boolean;
  /** Whether it stores a community's jobs, logins, privacy ledgers, step checks and optimizer backups. */
  readonly hasCommunity: boolean;
  /** Whether it stores leased ranges, mixtures, machine approvals, backups, settlements and quantized bases. */
  readonly hasBackups: boolean;
  /** Whether it stores slices and their merge log, suspensions, base hashes and a home archive's state. */
  readonly hasSlices: boolean;
  /** Whether it stores pretrained classifiers, paired validations and earlier models. */
  readonly hasClassifiers: boolean;
  /** The wire protocol that it speaks. */
  readonly protocol: number;
}

/** The oldest first. */
export const RELEASES: readonly Release[] = [
  {
    version: '0.1.0',
    commit: '8da62f4',
    hasServices: false,
    hasFeatureData: false,
    hasCommunity: false,
    hasBackups: false,
    hasSlices: false,
    hasClassifiers: false,
    protocol: 5,
  },
  {
    version: '0.2.0',
    commit: '6f310474',
    hasServices: true,
    hasFeatureData: false,
    hasCommunity: false,
    hasBackups: false,
    hasSlices: false,
    hasClassifiers: false,
    protocol: 7,
  },
  {
    version: '0.3.0',
    commit: '2deab376',
    hasServices: true,
    hasFeatureData: true,
    hasCommunity: false,
    hasBackups: false,
    hasSlices: false,
    hasClassifiers: false,
    protocol: 7,
  },
  {
    version: '0.4.0',
    commit: '85a741d3',
    hasServices: true,
    hasFeatureData: true,
    hasCommunity: true,
    hasBackups: false,
    hasSlices: false,
    hasClassifiers: false,
    protocol: 7,
  },
  {
    version: '0.5.0',
    commit: '006bdc45',
    hasServices: true,
    hasFeatureData: true,
    hasCommunity: true,
    hasBackups: true,
    hasSlices: false,
    hasClassifiers: false,
    protocol: 7,
  },
  {
    version: '0.6.0',
    commit: '220cc912',
    hasServices: true,
    hasFeatureData: true,
    hasCommunity: true,
    hasBackups: true,
    hasSlices: true,
    hasClassifiers: false,
    protocol: 7,
  },
  {
    version: '0.7.0',
    commit: '5d56dd77e',
    hasServices: true,
    hasFeatureData: true,
    hasCommunity: true,
    hasBackups: true,
    hasSlices: true,
    hasClassifiers: true,
    protocol: 7,
  },
];

export const ROOT = path.resolve(import.meta.dirname, '../..');

export const fixturesOf = (commit: string): string => path.join(ROOT, 'test/fixtures/releases', commit);

/**
 * Extracts a commit from the git history into a temporary folder, and returns that folder. It uses today's installed packages where they
 * include all of its dependencies at the same versions, and installs its own otherwise.
 */
export function checkOut(commit: string): string {
  const folder = path.join(tmpdir(), 'heliotrope-releases', commit);
  const complete = path.join(folder, '.complete');
  if (existsSync(complete) && existsSync(path.join(folder, 'node_modules'))) return folder;
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });
  const archive = execFileSync('git', ['archive', commit], { cwd: ROOT, maxBuffer: 2 ** 30 });
  execFileSync('tar', ['-x', '-C', folder], { input: archive });
  const manifest = (at: string) => JSON.parse(readFileSync(path.join(at, 'package.json'), 'utf8'));
  const installed = path.join(ROOT, 'node_modules');
  const isInstalled = ([name, version]: [string, unknown]): boolean =>
    existsSync(path.join(installed, name)) && manifest(path.join(installed, name)).version === version;
  if (Object.entries(manifest(folder).dependencies).every(isInstalled))
    symlinkSync(installed, path.join(folder, 'node_modules'), 'junction');
  else execFileSync('npm', ['ci', '--omit=dev', '--ignore-scripts'], { cwd: folder, stdio: 'inherit' });
  // It downloads the release's ONNX Runtime, which is not among its dependencies.
  if (existsSync(path.join(folder, 'bin/postinstall.mjs')))
    execFileSync(process.execPath, [path.join(folder, 'bin/postinstall.mjs')], { stdio: 'inherit' });
  writeFileSync(complete, '');
  return folder;
}

/** Placeholder in the cluster tables for the folder in which a fixture was written. */
export const FOLDER_PLACEHOLDER = '/FIXTURE';

/** Replaces the text $1 by $2 in the run files of the cluster tables, which hold absolute data paths in base64. */
export const MOVE_RUN_FILES = `UPDATE helio_files SET content = json_build_object('text', translate(encode(convert_to(
  replace(convert_from(decode(content::json->>'text', 'base64'), 'UTF8'), $1, $2), 'UTF8'), 'base64'), E'\\n', ''))::text
  WHERE file = 'run.yaml'`;
