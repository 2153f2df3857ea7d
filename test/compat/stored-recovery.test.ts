import { readFileSync, writeFileSync } from 'node:fs';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { Grants } from '../../src/host/auth/grants.ts';
import { RunHost } from '../../src/host/host.ts';
import { hostOptions } from '../host/host-options.ts';
import { expectFinished, join, serve } from './in-process.ts';
import { itTrains, returningLink, unpack } from './release-data.ts';
import { RELEASES } from './releases.ts';

/** Opens what scripts/generate/write-release-recovery.ts wrote. Expected values are those that the release reported. */

/** What happened when the release itself resumed a run. */
interface Resumed {
  readonly fromStep: number;
  readonly resumed: Summary;
}
interface Expected {
  readonly sliced: Resumed;
  readonly open: Resumed & { readonly link: string; readonly summary: Summary };
}

describe.each(RELEASES.filter(({ hasSlices }) => hasSlices))('recovery data written by $version', (release) => {
  const open = () => unpack<Expected>(release.commit, 'recovery.tar.gz');

  itTrains(release, 'has its sliced checkpoint and its merge log replayed, with the same result', async () => {
    const { folder, text, expected } = open();
    const { host, invitation, fromStep } = await serve(folder, { resume: 'sliced' });
    expect(fromStep).toBe(expected.sliced.fromStep);
    await expectFinished(host, join(folder, invitation, 'shed'));

    const { steps, merges, tokens, validationLoss } = expected.sliced.resumed;
    const after: Summary = JSON.parse(text('runs/sliced/summary.json'));
    expect(after).toMatchObject({ status: 'finished', steps, merges, tokens });
    // The last round depends on the CPU's vector instructions, and is rounded to four bits.
    expect(after.validationLoss.after).toBeCloseTo(validationLoss.after!, 2);
  });

  it('has the hash of its base checked', async () => {
    const { folder, at } = open();
    const weights = readFileSync(at('base/model.safetensors'));
    weights[weights.length - 4]! ^= 1;
    writeFileSync(at('base/model.safetensors'), weights);
    await expect(serve(folder, { resume: 'sliced' })).rejects.toMatchObject({
      code: 'HELIO-3001',
      what: expect.stringContaining('has changed since the run began'),
    });
  });

  it('has its suspension listed by the command and by the API', async () => {
    const { at, json, expected } = open();
    const { suspensions } = expected.open.summary;
    expect(suspensions).toMatchObject([{ island: 'night' }]);
    const listed: readonly { name: string; summary?: Summary }[] = await json(['runs']);
    expect(listed.find(({ name }) => name === 'open')).toMatchObject({
      status: 'interrupted',
      summary: { suspensions },
    });

    const host = await RunHost.open(hostOptions(at('runs')));
    onTestFinished(() => host.close());
    const terms = { kind: 'token', name: 'test', role: 'operator', run: null, island: null, forS: 600 } as const;
    const headers = { authorization: `Bearer ${new Grants(at('runs')).make(terms).secret}` };
    const response = await fetch(`http://127.0.0.1:${host.address.listens.port}/v1/runs/open`, { headers });
    expect(await response.json()).toMatchObject({ state: 'interrupted', suspensions });
  });

  itTrains(release, 'has its run with a suspended island finished by the other island', async () => {
    const { folder, at, text, expected } = open();
    const { link, summary, resumed } = expected.open;
    const { host, invitation, fromStep } = await serve(folder, { resume: 'open' });
    expect(fromStep).toBe(expected.open.fromStep);
    const returning = returningLink(link, readLink(invitation).addresses[0]!);
    await expect(join(folder, returning, 'night', { data: [at('notes.txt')] }).ended).rejects.toMatchObject({
      code: 'HELIO-4005',
      what: expect.stringContaining(summary.suspensions![0]!.reason),
    });
    await expectFinished(host, join(folder, returning, 'ada'));

    const after: Summary = JSON.parse(text('runs/open/summary.json'));
    const { suspensions, rollbacks, startedAt } = summary;
    expect(after).toMatchObject({ status: 'finished', steps: resumed.steps, suspensions, rollbacks, startedAt });
    expect(after.validationLoss.after).toBeLessThan(resumed.validationLoss.after! + 0.1);
  });
});
