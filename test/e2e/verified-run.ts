import path from 'node:path';
import { expect, onTestFinished, vi } from 'vitest';
import { hostOptions } from '../../src/api/host-options.ts';
import { JOIN_DEFAULTS } from '../../src/api/join/options.ts';
import { joinRun } from '../../src/api/join.ts';
import type { LiveRecord } from '../../src/coordinator/report/records.ts';
import { openRun } from '../../src/coordinator/run/lifecycle/open-run.ts';
import { invitationTo } from '../../src/coordinator/run/market/invitations.ts';
import { findingsIn } from '../../src/coordinator/run/verification/findings-file.ts';
import type { LinkOptions } from '../../src/energy/provider/bandwidth-limits.ts';
import { RunHost } from '../../src/host/host.ts';
import { scratch, tinyRun } from './command.ts';

export const WAIT = { timeout: 560_000, interval: 20 };

/** A real host in this process, whose islands join with the invitation of a new provider. */
export async function verifiedRun(runFile: Record<string, unknown> | ((folder: string) => string)) {
  const root = scratch();
  const runs = path.join(root, 'runs');
  const environment = { ...process.env, HELIOTROPE_HOME: path.join(root, 'home') };
  const file = typeof runFile === 'function' ? runFile(root) : tinyRun(root, 'tiny', runFile);
  const opened = await openRun({ kind: 'file', file, runs });
  const { folder } = opened;
  const [records, notices]: [LiveRecord[], string[]] = [[], []];
  const host = await RunHost.open({
    ...hostOptions(
      { lan: false, heartbeatTimeout: 60, storeTimeout: 60 },
      { host: '127.0.0.1', port: 0 },
      { runs, environment },
    ),
    ...{ folder, dataRoots: [], isLasting: false },
    emit(_, line) {
      if (line.kind === 'record') records.push(line.record);
      if (line.kind === 'notice') notices.push(line.sentence);
    },
  });
  onTestFinished(() => host.close());
  const run = await host.begin(opened);
  const invitation = await invitationTo(folder, 8, 2 / 3);
  const merges = () => records.filter((record) => record.kind === 'merge');
  return {
    ...{ run, runs, folder, invitation, records, notices, merges },
    leftOut: () => records.flatMap((record) => (record.kind === 'left-out' ? [record.reason] : [])),
    finding: (name: string) => Object.values(findingsIn(folder).islands).find(({ island }) => island === name),
    mergedTokens: (name: string) =>
      merges()
        .flatMap(({ contributions }) => contributions)
        .reduce((sum, { island, tokens }) => sum + (island === name ? tokens : 0), 0),
    /** @returns a function that stops the island */
    join(name: string, engine: 'embedded' | 'pytorch' = 'embedded', link: LinkOptions = {}) {
      const leave = new AbortController();
      const options = {
        ...JOIN_DEFAULTS,
        ...link,
        name,
        state: path.join(root, name),
        threads: 1,
        engine,
        device: 'cpu',
      } as const;
      const left = joinRun(invitation, options, { environment, signal: leave.signal, notify: () => {} }).catch(
        (error: unknown) => void notices.push(`${name} ended: ${error}`),
      );
      const stop = async () => {
        leave.abort();
        await left;
      };
      onTestFinished(stop);
      return stop;
    },
    resume: () => run.begin(() => openRun({ kind: 'resume', folder })),
    until: (stage: typeof run.stage.kind) => vi.waitFor(() => expect(run.stage.kind).toBe(stage), WAIT),
  };
}

/** Every merged token of the island is payable, after passed checks and without any objection. */
export function expectVerified(
  verified: Awaited<ReturnType<typeof verifiedRun>>,
  name: string,
  status = 'finished',
): void {
  const { run, finding, mergedTokens, leftOut, notices } = verified;
  expect(run.stage, notices.join('\n')).toMatchObject({ summary: { status } });
  expect(leftOut()).toEqual([]);
  expect(notices.filter((notice) => /not paid|inconclusive|cannot verify|ended/.test(notice))).toEqual([]);
  const payableTokens = mergedTokens(name);
  expect(finding(name)).toMatchObject({
    method: 'steps',
    refuted: null,
    payableTokens,
    forfeitedTokens: 0,
    pending: 0,
  });
  expect(Math.min(payableTokens, finding(name)!.account!.passed)).toBeGreaterThan(0);
}
