import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, describe, expect, it } from 'vitest';
import { WorkerAggregation } from '../../../src/coordinator/aggregation/worker-aggregation.ts';
import { islandOf } from '../../../src/coordinator/core/membership/roster.ts';
import { faultOf } from '../../../src/coordinator/server/fault.ts';
import { type Identity, newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { HelioError } from '../../../src/util/errors.ts';
import { FRAGMENT, type Hosted, hosted, Puppet } from '../hosted.ts';
import { settingsFor } from '../world.ts';

let run: Hosted | undefined;
const puppets: Puppet[] = [];
const puppet = (name: string, identity: Promise<Identity> = newIdentity()): Puppet => {
  const made = new Puppet(run!.server.port, name, identity);
  puppets.push(made);
  return made;
};
afterEach(async () => {
  for (const each of puppets.splice(0)) each.close();
  await run?.close();
  run = undefined;
});
const six = (value: number): number[] => Array<number>(6).fill(value);
const state = () => run!.server.state;
const records = (kind: string) => run!.records.filter((record) => record.kind === kind);

describe('an update with an outlying norm', () => {
  it('is left out without a ban, also after tiny updates were merged alone', async () => {
    run = await hosted({}, { islands: 1, outer: { pull: 'due', maxStaleness: 20, innerSteps: 1 } });
    const invitation = run.invite();
    // A malicious island is merged alone, repeatedly, with tiny updates.
    const liar = puppet('liar');
    await liar.untilPulled(invitation);
    for (let version = 0; version < 5; version++) {
      await liar.until(() => liar.told.filter(({ kind }) => kind === 'pull').length > version);
      await liar.contribute(six(1e-18), { round: version + 1, version, steps: 1, tokens: 1 }, true);
      await expect.poll(() => state().merges).toBe(version + 1);
      if (version < 4) liar.say({ kind: 'due', fragment: 0, version: version + 1, slackMs: 0 });
    }
    for (const [i, name] of ['attic', 'barn', 'cellar'].entries()) {
      const version = state().merges;
      const honest = puppet(name);
      await honest.untilPulled(invitation, version);
      await honest.contribute(six(i + 1), { version, steps: 1, tokens: 1 }, true);
      await expect.poll(() => state().merges).toBe(6 + i);
    }
    expect([state().banned.size, records('offence'), records('left-out')]).toEqual([0, [], []]);
    // By now the honest islands set the bound.
    const version = state().merges;
    const huge = puppet('huge');
    await huge.untilPulled(invitation, version);
    await huge.contribute(six(1e9), { version, steps: 1, tokens: 1 }, true);
    expect((await huge.hears('standing')).next?.what).toMatch(/^HELIO-4007: .* left out: its norm is 2.45e\+9/);
    await huge.until(() => huge.closed);
    expect([state().merges, islandOf(state().islands, 'huge')!.offences, state().banned.size]).toEqual([version, 0, 0]);
    // It reconnects and gets the current model; its round is discarded.
    const again = puppet('huge', huge.identity);
    await again.hello(null);
    expect((await again.hears('welcome')).fragments).toEqual([0]);
  });
});

describe("the coordinator's own disk", () => {
  it('is not the island’s fault: an update that cannot be stored is left out, and the run continues', async () => {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-fault-'));
    const before = process.env.TMPDIR;
    writeFileSync(path.join(folder, 'file'), '');
    const settings = settingsFor();
    const start = { parameters: new Map([['w', new Float32Array(6)]]) };
    const aggregation = await WorkerAggregation.begin([FRAGMENT], settings.outer, start, 8);
    try {
      run = await hosted({ aggregation });
      // The aggregation thread shares this environment, so its temporary folder is now invalid.
      process.env.TMPDIR = path.join(folder, 'file');
      const attic = puppet('attic');
      await attic.untilPulled(run.invite());
      await attic.contribute(six(1));
      expect((await attic.hears('standing')).next?.what).toMatch(
        /left out: the coordinator could not store it: Could not store/,
      );
      expect(records('left-out')).toMatchObject([{ island: 'attic' }]);
      expect([records('offence'), state().banned.size, state().phase]).toEqual([[], 0, 'paused']);
    } finally {
      if (before === undefined) delete process.env.TMPDIR;
      else process.env.TMPDIR = before;
      await aggregation.close();
      rmSync(folder, { recursive: true, force: true });
    }
  });
});

describe('another version of Heliotrope', () => {
  it('is refused for malformed messages, but never banned', async () => {
    run = await hosted();
    const identity = newIdentity();
    for (let i = 0; i < 5; i++) {
      const later = puppet('later', identity);
      await later.hello(run.invite(), { software: 'heliotrope 99.0.0' });
      await later.hears('welcome');
      later.say({ kind: 'due', fragment: 0, version: 'newest', slackMs: 0 });
      expect(await later.hears('refused')).toMatchObject({ code: 'HELIO-4004' });
      await later.until(() => later.closed);
    }
    expect([islandOf(state().islands, 'later')!.offences, state().banned.size]).toEqual([0, 0]);
  });
});

describe('fault classification', () => {
  it.each<[unknown, boolean, ReturnType<typeof faultOf>]>([
    [new HelioError('HELIO-4004', '', ''), false, 'offence'],
    [new HelioError('HELIO-4004', '', ''), true, 'version'],
    [new HelioError('HELIO-4008', '', ''), true, 'offence'],
    [new HelioError('HELIO-4003', '', ''), false, 'refusal'],
    [new HelioError('HELIO-3002', '', ''), false, 'disk'],
    [new HelioError('HELIO-2001', '', ''), false, 'ours'],
    [new TypeError('x is not a function'), false, 'bug'],
  ])('%s', (error, isOtherVersion, fault) => {
    expect(faultOf(error, isOtherVersion)).toBe(fault);
  });
});
