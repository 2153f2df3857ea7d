import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { HostedJob, TenantAccount } from '../../src/api-schemas/community.ts';
import { isNamedAfter } from '../../src/market/agents/island-names.ts';
import type { ParticipantView } from '../../src/market/server/schema.ts';
import { readLink, writeLink } from '../../src/protocol/invitation.ts';
import { OLDEST_PROTOCOL } from '../../src/protocol/versions.ts';
import type { Summary } from '../../src/report/summary.ts';
import { findingsIn } from '../../src/run/verification/findings-file.ts';
import { CliProcess, PROVIDER_OPTIONS, tinyRunFile } from '../compat/cli-process.ts';
import { checkOut, RELEASES, ROOT } from '../compat/releases.ts';
import { Caller, invite, operatorOf, runFile, TEXT } from '../host/community/server.ts';
import { truncateToBfloat16, writeTinyBase } from '../ml/models/tiny-base.ts';
import { freePort } from '../services/ports.ts';
import { auditMerges } from '../shared/merge-audit.ts';

/** Runs hosts and islands of released commits, taken from the git history, against the current version. */

const SITE = 'location: { latitudeDeg: 48, longitudeDeg: 8, timeZone: Europe/Berlin }\npolicy: { mode: always }\n';

function workspace(islands: number) {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-peers-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const text = readFileSync(path.join(ROOT, 'data/austen/persuasion.txt'), 'utf8');
  writeFileSync(path.join(folder, 'text.txt'), text.slice(0, 12_000));
  // Every merge waits for all islands, so that each must take part whatever its speed.
  const runFile = tinyRunFile(60, islands).replace('innerSteps: 10', `innerSteps: 10, quorum: ${islands}`);
  writeFileSync(path.join(folder, 'mixed.yaml'), runFile);
  writeFileSync(path.join(folder, 'site.yaml'), SITE);
  const start = (checkout: string, ...args: string[]): CliProcess => {
    // Each version has its own base cache.
    const HELIOTROPE_HOME = path.join(folder, checkout === ROOT ? 'current-home' : 'released-home');
    const started = new CliProcess(checkout, folder, args, { HELIOTROPE_HOME });
    onTestFinished(() => started.stop());
    return started;
  };
  return {
    folder,
    start,
    serve: (checkout: string) =>
      start(checkout, 'serve', 'mixed.yaml', '--port', '0', '--no-lan', '--tls', 'self-signed', '--jsonl'),
    join: (checkout: string, link: string, name: string, ...more: string[]) =>
      start(checkout, 'join', link, '--name', name, '--state', name, '--threads', '1', ...more),
    summary: (): Summary => JSON.parse(readFileSync(path.join(folder, 'runs/mixed/summary.json'), 'utf8')),
  };
}

describe.each(RELEASES.filter(({ protocol }) => protocol >= 7))('$commit', { timeout: 600_000 }, ({ commit }) => {
  it.each(['released', 'current'])('trains with the current version when the host is the %s one', async (version) => {
    const released = checkOut(commit);
    const [ofHost, other] = version === 'released' ? [released, ROOT] : [ROOT, released];
    const { start, serve, join, summary } = workspace(2);
    const host = serve(ofHost);
    const link = await host.link();
    // The island of the other version has a site, so that its status and its energy cross the wire too.
    const islands = [join(other, link, 'other', '--site', 'site.yaml'), join(ofHost, link, 'same')];
    await Promise.all([host, ...islands].map((each) => each.succeeds()));

    const { status, steps, merges, validationLoss, islandDetails } = summary();
    expect({ status, steps, merges }).toEqual({ status: 'finished', steps: 60, merges: 6 });
    expect(validationLoss.after).toBeLessThan(validationLoss.before! - 1);
    expect(host.stdout).not.toMatch(/"kind":"(offence|fault|energy-refused|left-out)"/);
    expect(islandDetails).toMatchObject([
      { island: 'other', joins: 1 },
      { island: 'same', joins: 1 },
    ]);
    expect(islandDetails[0]!.energy?.coveredS).toBeGreaterThan(0);
    const receipts = JSON.parse(await start(other, 'receipts', 'other/receipts.jsonl', '--json').succeeds());
    expect(receipts).toMatchObject(Array(6).fill({ island: 'other', valid: true }));
  });

  it.each(['released', 'current'])('shares a bfloat16 base when the host is the %s one', async (version) => {
    const released = checkOut(commit);
    const { folder, serve, join, summary } = workspace(2);
    writeTinyBase('llama', path.join(folder, 'base'));
    truncateToBfloat16(path.join(folder, 'base/model.safetensors'), 'BF16');
    // The second time, the current island announces its cached base.
    for (const isCached of [false, true]) {
      rmSync(path.join(folder, 'runs'), { recursive: true, force: true });
      const model = { base: 'base', lora: { rank: 2 }, ...(version === 'current' && { quantization: 'int8' }) };
      const inner = { optimizer: 'adamw', rate: 0.02, warmUpSteps: 2 };
      const job = { name: 'mixed', data: 'text.txt', model, inner, islands: 2, context: 4, stop: { steps: 20 } };
      writeFileSync(path.join(folder, 'mixed.yaml'), JSON.stringify({ ...job, outer: { innerSteps: 10, quorum: 2 } }));
      const host = serve(version === 'released' ? released : ROOT);
      const link = await host.link();
      const [old, current] = [join(released, link, `old-${isCached}`), join(ROOT, link, `current-${isCached}`)];
      await Promise.all([host, old, current].map((each) => each.succeeds()));
      const { merges, validationLoss, islandDetails } = summary();
      expect([merges, ...islandDetails.map(({ joins }) => joins)]).toEqual([2, 1, 1]);
      expect(validationLoss.after).toBeLessThan(validationLoss.before!);
      const hostKnowsCaches = version === 'current' || commit !== '6f310474';
      expect(current.stderr.includes('using the cached base model')).toBe(isCached && hostKnowsCaches);
    }
  });
});

it.each(RELEASES.filter(({ protocol }) => protocol >= 7))(
  '$commit joins a fine-tune whose learning rate grows with the islands',
  async ({ commit }) => {
    const { folder, serve, join, summary } = workspace(2);
    writeTinyBase('llama', path.join(folder, 'base'));
    const inner = { optimizer: 'adamw', rate: 0.01, warmUpSteps: 2, schedule: 'constant' };
    const outer = { quorum: 2, maxInnerRateFactor: 2, dataAssignment: 'ranges' };
    const job = { name: 'mixed', data: 'text.txt', model: { base: 'base', lora: { rank: 2 } }, inner, outer };
    const length = { islands: 2, context: 4, stop: { steps: 60 } };
    writeFileSync(path.join(folder, 'mixed.yaml'), JSON.stringify({ ...job, ...length }));
    const host = serve(ROOT);
    const link = await host.link();
    await Promise.all([host, join(checkOut(commit), link, 'old'), join(ROOT, link, 'new')].map((p) => p.succeeds()));
    const { status, validationLoss, islandDetails } = summary();
    expect(status).toBe('finished');
    expect(islandDetails.map(({ joins }) => joins)).toEqual([1, 1]);
    expect(validationLoss.after).toBeLessThan(validationLoss.before!);
    expect(host.stdout).toMatch(/"kind":"merge".*"island":"old"/);
    expect(host.stdout).not.toMatch(/"kind":"(offence|fault|left-out)"/);
  },
);

describe.each(RELEASES.filter(({ protocol }) => protocol >= 7))('$commit, with tables,', ({ commit, version }) => {
  const readsBins = !['0.2.0', '0.3.0'].includes(version);
  const options = { timeout: 600_000 };
  function tableRun(islands: number, data: object, outer: object = {}, model?: object) {
    const space = workspace(islands);
    for (const [name, rows] of Object.entries({ host: 600, large: 400, small: 60 })) {
      const row = (i: number): string => {
        const [a, b] = [Math.sin(i * rows), Math.cos(3 * i)];
        return `${a.toFixed(3)},${b.toFixed(3)},${a + b > 0 ? 'ill' : 'well'}\n`;
      };
      const lines = Array.from({ length: rows }, (_, i) => row(i));
      writeFileSync(path.join(space.folder, `${name}.csv`), `a,b,outcome\n${lines.join('')}`);
    }
    const job = {
      model,
      data: { table: 'host.csv', target: 'outcome', ...data },
      islands,
      outer: { strategy: 'fedavg', innerSteps: 20, ...outer },
      stop: { steps: 100 },
    };
    writeFileSync(path.join(space.folder, 'mixed.yaml'), JSON.stringify(job));
    return space;
  }

  if (!readsBins)
    it("trains on the host's binned rows, and refuses to read its own without the bins", options, async () => {
      const { serve, join, summary } = tableRun(1, { numericEncoding: 'quantile-bins' });
      const host = serve(ROOT);
      const link = await host.link();
      await expect(join(checkOut(commit), link, 'own', '--data', 'large.csv').succeeds()).rejects.toThrow(
        /HELIO-1003.*needs\s+Heliotrope\s+0\.4\.0/s,
      );
      await Promise.all([host.succeeds(), join(checkOut(commit), link, 'old').succeeds()]);
      expect(summary().accuracy!.after).toBeGreaterThan(0.9);
    });

  if (!readsBins)
    it('is refused by a federation with bins', options, async () => {
      const { serve, join } = tableRun(1, { private: true, numericEncoding: 'fixed-bins' });
      const old = join(checkOut(commit), await serve(ROOT).link(), 'old', '--data', 'large.csv');
      await expect(old.succeeds()).rejects.toThrow(/HELIO-4006 .*The run encodes numeric columns in bins/);
    });

  it.each<readonly [string, object, object]>([
    ...(readsBins
      ? ([
          ['a run with bins', { numericEncoding: 'quantile-bins' }, {}],
          ['a federation with bins', { private: true, numericEncoding: 'fixed-bins' }, {}],
        ] as const)
      : []),
    ['a default run', {}, {}],
    ['a federation', { private: true }, {}],
    ['a masked federation', { private: true }, { secureAggregation: {} }],
  ])('trains on its own table in %s', options, async (_, data, outer) => {
    const { serve, join, summary } = tableRun(3, data, outer);
    const host = serve(ROOT);
    const link = await host.link();
    const islands = [
      join(checkOut(commit), link, 'old', '--data', 'host.csv'),
      ...['large', 'small'].map((name) => join(ROOT, link, name, '--data', `${name}.csv`)),
    ];
    await Promise.all([host, ...islands].map((each) => each.succeeds()));
    expect(summary().accuracy!.after).toBeGreaterThan(0.9);
    expect(host.stdout).not.toMatch(/"kind":"(offence|fault|left-out)"/);
  });

  it.each([
    ['a default run', {}, {}],
    ['a masked federation', { private: true }, { secureAggregation: {} }],
  ])('hosts current islands with their own tables in %s', options, async (_, data, outer) => {
    // 0.2.0 does not infer the architecture from the data.
    const { serve, join, summary } = tableRun(3, data, outer, { architecture: 'mlp' });
    const host = serve(checkOut(commit));
    const link = await host.link();
    const sites = ['host', 'large', 'small'].map((name) => join(ROOT, link, name, '--data', `${name}.csv`));
    await Promise.all([host, ...sites].map((each) => each.succeeds()));
    expect(summary().accuracy!.after).toBeGreaterThan(0.9);
    expect(host.stdout).not.toMatch(/"kind":"(offence|fault|left-out)"/);
  });
});

/** The checkouts of the host and of its peer, for a host of the `released` or the `current` version. */
const hostAndOther = (commit: string, version: string): readonly [string, string] =>
  version === 'released' ? [checkOut(commit), ROOT] : [ROOT, checkOut(commit)];

describe.each(RELEASES.filter(({ protocol }) => protocol >= 7))('$commit', ({ commit, version: ofRelease }) => {
  it.each(['released', 'current'])('takes part in a default run when the host is the %s one', async (version) => {
    const [ofHost, other] = hostAndOther(commit, version);
    const { folder, serve, join, summary } = workspace(2);
    const knowsEpochs = version === 'current' || !['0.2.0', '0.3.0'].includes(ofRelease);
    const file = tinyRunFile(140, 2).replace(/^outer:.*\n/m, '');
    writeFileSync(path.join(folder, 'mixed.yaml'), knowsEpochs ? file.replace('steps: 140', 'epochs: 1') : file);
    const host = serve(ofHost);
    const link = await host.link();
    await Promise.all([host, join(other, link, 'other'), join(ofHost, link, 'same')].map((each) => each.succeeds()));
    const { status, validationLoss, islandDetails } = summary();
    expect(status).toBe('finished');
    expect(validationLoss.after).toBeLessThan(validationLoss.before! - 1);
    expect(islandDetails.map(({ tokens }) => tokens > 0)).toEqual([true, true]);
    expect(host.stdout).not.toMatch(/"kind":"(offence|fault|left-out)"/);
  });
});

describe.each(RELEASES.filter(({ hasCommunity }) => hasCommunity))('$commit', ({ commit }) => {
  it.each(['released', 'current'])(
    'has a job submitted, verified and paid when the community server is the %s one',
    async (version) => {
      const [ofServer, other] = hostAndOther(commit, version);
      const { folder, start } = workspace(1);
      const json = async (checkout: string, ...args: string[]) =>
        JSON.parse(await start(checkout, ...args, '--json').succeeds());
      const server = start(ofServer, 'community', 'serve', '--port', String(await freePort()));
      const url = await server.prints(/--market '([^']+)'/);
      const provider = start(other, 'provide', '--market', url, ...PROVIDER_OPTIONS);
      const { link } = await json(ofServer, 'community', 'invite', 'alice', '--credits', '10');
      const tenant = new Caller(url, (await json(other, 'login', link, '--show-token')).token);
      await provider.prints(/offered as/);
      await json(other, 'runs', 'submit', 'mixed.yaml', '--budget', '5', '--yes');
      const { jobs } = await tenant.ask<{ jobs: HostedJob[] }>('GET', '/v1/jobs');
      const job = await tenant.until(jobs[0]!.id);
      expect(job).toMatchObject({ state: 'succeeded', step: 60, tokens: 60 * 32, hasModel: true });
      expect(job.spentMicro).toBeGreaterThan(0);
      expect(Object.values(findingsIn(path.join(folder, 'runs', job.id)).islands)).toMatchObject([
        { method: 'steps', refuted: null, payableTokens: job.tokens },
      ]);
      await provider.stop('SIGINT');
    },
  );

  it('begins a job that is paid once after an upgrade, and loses nothing in the next restart', async () => {
    const [released, port] = [checkOut(commit), String(await freePort())];
    const { folder, start } = workspace(1);
    const json = async (...args: string[]) => JSON.parse(await start(released, ...args, '--json').succeeds());
    let server = start(released, 'community', 'serve', '--port', port);
    const url = await server.prints(/--market '([^']+)'/);
    const provider = start(released, 'provide', '--market', url, ...PROVIDER_OPTIONS);
    const tenant = await invite(operatorOf(path.join(folder, 'runs'), url), 'alice');
    await tenant.upload('text.txt', TEXT);
    // An island trains on for about two seconds while a server of 0.4.0 stops, so a faster machine needs a longer job.
    const tokensPerSecond = Number((await provider.prints(/offered as .*?([\d,]+) tokens\/s/)).replaceAll(',', ''));
    const steps = 50 * Math.ceil((30 * tokensPerSecond) / (32 * 50));
    const { id } = await tenant.submit({ file: runFile(steps, { outer: { innerSteps: 50 } }), budget: '5' });
    const runFolder = path.join(folder, 'runs', id);
    const merged = async (): Promise<number> => (await auditMerges(runFolder, 1)).mergedTokens;
    for (let restarts = 0, before = 0; restarts < 2; restarts++) {
      await expect.poll(merged, { timeout: 600_000 }).toBeGreaterThan(before);
      await server.stop('SIGTERM');
      before = await merged();
      expect(before).toBeLessThan(32 * steps);
      server = start(ROOT, 'community', 'serve', '--port', port);
      await server.prints(/--market '/);
    }
    const { state, spentMicro } = await tenant.until(id);
    const { leases, funds }: ParticipantView = await json('market', 'status', '--market', url);
    const { availableMicro, reservedMicro } = await tenant.ask<TenantAccount>('GET', '/v1/tenant');
    // A server of 0.4.0 ends its leases when it stops. Later ones keep them.
    expect([state, await merged(), leases.length]).toEqual(['succeeded', 32 * steps, commit === '85a741d3' ? 2 : 1]);
    expect(leases.reduce((sum, lease) => sum + lease.tokens, 0)).toBe(32 * steps);
    expect([funds.availableMicro, availableMicro + reservedMicro]).toEqual([spentMicro, 10e6 - spentMicro]);
    // All that the last lease has trained is paid, with the source of its energy.
    const { islandDetails }: Summary = JSON.parse(readFileSync(path.join(runFolder, 'summary.json'), 'utf8'));
    const { tokens } = islandDetails.find(({ island }) => isNamedAfter(leases[0]!.id, island))!;
    expect(leases[0]).toMatchObject({ tokens, withheldMicro: 0, energy: { computeWh: { unallocated: 0 } } });
    await provider.stop('SIGINT');
  }, 1_800_000);
});

describe.each(RELEASES.filter(({ protocol }) => protocol < OLDEST_PROTOCOL))('$commit', ({ commit }) => {
  it('is refused with a message about the version', { timeout: 600_000 }, async () => {
    const { serve, join } = workspace(1);
    // That version only understands links without a run name.
    const link = (await serve(ROOT).link()).replace('/join/mixed', '/join');
    await expect(join(checkOut(commit), link, 'old').succeeds()).rejects.toThrow(
      'must run the same version of Heliotrope',
    );
  });
});

it('still reports a join request under its deprecated name', { timeout: 600_000 }, async () => {
  const { start, serve, join } = workspace(1);
  const host = serve(ROOT);
  join(ROOT, writeLink({ ...readLink(await host.link()), invitation: null }), 'uninvited');
  await host.prints(/"kind":"knock","island":"uninvited"/);
  const status = JSON.parse(await start(ROOT, 'status', 'mixed', '--json').succeeds());
  expect(status).toMatchObject({ knocks: [{ island: 'uninvited' }], joinRequests: [{ island: 'uninvited' }] });
});
