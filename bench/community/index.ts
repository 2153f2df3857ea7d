/**
 * `npm run bench community -- [--seed N]`: one server behind nginx, six homes and three tenants, as real processes of
 * the installed package in isolated network namespaces. Needs root on Linux, iproute2, nftables, nginx and libfaketime.
 */
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { BUNDLED_CLI, bundle as bundleCli } from '../../scripts/build/bundle.mjs';
import { STOP_SIGNALS } from '../../src/util/platform/processes.ts';
import type { Figure } from '../common/figures.ts';
import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { findLibfaketime } from './clock.ts';
import { installPackage } from './installed-package.ts';
import type { World } from './machine.ts';
import { Network } from './network.ts';
import { measureQueue } from './queue.ts';
import { createCertificate } from './server.ts';
import { measureVerification } from './verification.ts';
import { runWeek } from './week.ts';

const SHORT_WEEK = { days: 3, jobs: 12 } as const;
const WEEK = { days: 7, jobs: 30 } as const;

export const canRunCommunity = (): boolean =>
  findLibfaketime() !== undefined &&
  spawnSync('sh', ['-c', 'ip -V && nft -v && nginx -v && openssl version && unshare -n true']).status === 0;

/** Runs `measure` on a new network, with its files in `folder`. All of its processes end with it, also on Ctrl-C. */
export async function onNewNetwork(
  folder: string,
  heliotrope: readonly string[],
  measure: (network: Network, world: World) => Promise<readonly Figure[]>,
): Promise<readonly Figure[]> {
  mkdirSync(folder, { recursive: true });
  using network = new Network();
  const interrupt = (): void => {
    network[Symbol.dispose]();
    process.exit(130);
  };
  for (const signal of STOP_SIGNALS) process.once(signal, interrupt);
  try {
    return await measure(network, { folder, heliotrope, environment: createCertificate(folder) });
  } finally {
    for (const signal of STOP_SIGNALS) process.off(signal, interrupt);
  }
}

export async function community(options: BenchOptions & { readonly seed: number }): Promise<boolean> {
  if (!canRunCommunity()) {
    console.error('Run this benchmark as root on Linux, after `apt-get install iproute2 nftables nginx libfaketime`.');
    return false;
  }
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-community-'));
  console.error(`The logs of all machines are in ${folder}. It is kept if a target is missed.`);
  let installed: Promise<readonly string[]> | undefined;
  let isMissed = false;
  const install = (): Promise<readonly string[]> => {
    installed ??= installPackage(folder);
    return installed;
  };
  // The bundle holds the same code, and needs no installation.
  const bundle = (): Promise<readonly string[]> => bundleCli().then(() => [process.execPath, BUNDLED_CLI]);
  const section = (id: string, measure: Parameters<typeof onNewNetwork>[2], command = install): Section => ({
    id,
    figures: async () => {
      const figures = await onNewNetwork(path.join(folder, id), await command(), measure);
      for (const { id, value, unit, note } of figures) console.error(`${id}: ${value} ${unit} (${note})`);
      isMissed ||= figures.some(({ met }) => met === false);
      return figures;
    },
  });
  const plan = { ...(options.short ? SHORT_WEEK : WEEK), seed: options.seed };
  const sections = [
    section('week', (network, world) => runWeek(plan, network, world)),
    section('queue', (network, world) => measureQueue(options.short ? [10, 100] : [100, 1_000], network, world)),
    section('verification', measureVerification, bundle),
  ];
  const isMeasured = await runSections('community', sections, options);
  if (!isMissed) rmSync(folder, { recursive: true, force: true });
  return isMeasured;
}
