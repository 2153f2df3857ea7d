import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { extractSync } from 'tar';
import { expect, it, onTestFinished, vi } from 'vitest';
import { buildProgram } from '../../src/cli/program.ts';
import type { ServeLine } from '../../src/coordinator/report/records.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { readLink, writeLink } from '../../src/exchange/protocol/invitation.ts';
import { startWarm, type WarmCommand } from '../e2e/command.ts';
import { IS_SOAK } from '../soak.ts';
import { CliProcess } from './cli-process.ts';
import { fixturesOf, RELEASES, type Release, ROOT } from './releases.ts';

interface Expected {
  readonly finished: Summary & { readonly folder: string };
  readonly interrupted: Summary;
  /** The invitation with which the island `attic` joined the interrupted run. */
  readonly link: string;
  readonly receipts: readonly object[];
  readonly evaluation: { readonly loss: number };
  readonly statements: Readonly<Record<'tenant' | 'provider', readonly { readonly balanceMicro: number }[]>>;
  readonly cluster: { readonly link: string };
}

/**
 * Declares a test that trains on a release's data. CI runs it for the two newest releases and the soak for all, so
 * that CI does not get longer with each release.
 *
 * @param releasesInCi 1 for a test that takes 20 s or more
 */
export function itTrains(release: Release, title: string, test: () => Promise<void>, releasesInCi = 2): void {
  if (RELEASES.indexOf(release) >= RELEASES.length - releasesInCi) it(title, test);
  else it.runIf(IS_SOAK)(`[soak] ${title}`, test);
}

/** A fresh copy of a release's data. */
export function unpack<T = Expected>(commit: string, archive = 'data.tar.gz') {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-release-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  extractSync({ file: path.join(fixturesOf(commit), archive), cwd: folder });
  const at = (file: string): string => path.join(folder, file);
  const text = (file: string): string => readFileSync(at(file), 'utf8');
  const start = (args: readonly string[], environment: NodeJS.ProcessEnv = {}): CliProcess => {
    const started = new CliProcess(ROOT, folder, args, environment);
    onTestFinished(() => started.stop());
    return started;
  };
  const warm = (args: readonly string[], environment: NodeJS.ProcessEnv = {}): WarmCommand => {
    const started = startWarm(args, folder, environment);
    onTestFinished(() => started.child.kill('SIGKILL'));
    return started;
  };
  /** Hosts a run. @returns the command, and the line with which it announces the run */
  const serve = async (args: readonly string[], environment: NodeJS.ProcessEnv = {}) => {
    const host = warm(['serve', ...args, '--port', '0', '--no-lan', '--jsonl'], environment);
    const line = /^.*"kind":"serving".*\n/m;
    await expect.poll(() => host.stdout()).toMatch(line);
    return { host, ...(JSON.parse(line.exec(host.stdout())![0]) as ServeLine & { readonly kind: 'serving' }) };
  };
  /** Runs a short command in this process. @returns what it prints with --json */
  const json = async (args: readonly string[], { runs = 'runs', home = 'home' } = {}) => {
    const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
    vi.stubEnv('HELIOTROPE_HOME', at(home));
    try {
      const program = buildProgram((status) => expect(status).toBe(0));
      await program.parseAsync([...args, '--json', '--runs', at(runs)], { from: 'user' });
      return JSON.parse(write.mock.calls.map(([chunk]) => chunk).join(''));
    } finally {
      write.mockRestore();
      vi.unstubAllEnvs();
    }
  };
  return { folder, at, text, start, warm, serve, json, expected: JSON.parse(text('expected.json')) as T };
}

/** The old link at a new address, without its invitation, which has expired: the host must know the island's key. */
export const returningLink = (old: string, address: string): string =>
  writeLink({ ...readLink(old), addresses: [address], invitation: null });

export async function expectSuccess(...commands: readonly WarmCommand[]): Promise<void> {
  await Promise.all(commands.map(({ done }) => done.then(({ status, stderr }) => expect(status, stderr).toBe(0))));
}
