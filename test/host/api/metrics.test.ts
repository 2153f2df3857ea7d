import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { parse } from 'yaml';
import { findPrometheus } from '../../../scripts/install/prometheus.mjs';
import { readAdminToken } from '../../../src/coordinator/run-folder/admin-token.ts';
import { Grants } from '../../../src/host/auth/grants.ts';
import { RunHost } from '../../../src/host/host.ts';
import { prometheus } from '../../services/prometheus.ts';
import { hostOptions } from '../host-options.ts';
import { newRuns } from './fixtures.ts';

const DEPLOY = path.resolve(import.meta.dirname, '../../../deploy');
const RULES = path.join(DEPLOY, 'prometheus-rules.yaml');

interface Dashboard {
  readonly panels: readonly { readonly title: string; readonly targets: readonly { readonly expr: string }[] }[];
}
const dashboard = JSON.parse(readFileSync(path.join(DEPLOY, 'grafana.json'), 'utf8')) as Dashboard;
const rules = parse(readFileSync(RULES, 'utf8')) as { groups: { rules: { expr: string }[] }[] };
const queries = [
  ...dashboard.panels.flatMap(({ targets }) => targets.map(({ expr }) => expr.replaceAll('$run', '.*'))),
  ...rules.groups.flatMap((group) => group.rules.map(({ expr }) => expr)),
];

/** A host with two runs that wait for islands. */
async function hosting() {
  const runs = newRuns();
  writeFileSync(path.join(runs, 'text.txt'), 'The sun rose over the hill, and the panels woke. '.repeat(400));
  const host = await RunHost.open(hostOptions(runs, { dataRoots: [runs] }));
  onTestFinished(() => host.close());
  const file =
    'data: text.txt\ntokenizer: { vocabularySize: 280 }\nmodel: { layers: 1, width: 16, heads: 2 }\ncontext: 16\nislands: 1\n';
  for (const name of ['sun', 'moon']) await host.submit({ file, name });
  const terms = { kind: 'token', name: 'x', role: 'viewer', run: null, island: null, forS: 600 } as const;
  const { secret } = new Grants(runs).make(terms);
  return { runs, at: `127.0.0.1:${host.address.listens.port}`, secret };
}

describe('the Prometheus endpoint', () => {
  it('shows all runs to a host token and one run to a run token, with every metric that deploy/ queries', async () => {
    const { at, secret, runs } = await hosting();
    const read = async (token: string) =>
      (await fetch(`http://${at}/metrics`, { headers: { authorization: `Bearer ${token}` } })).text();
    const text = await read(secret);
    const steps = (of: string) =>
      [...of.matchAll(/^heliotrope_run_step\{run="(\w+)/gm)].map(([, run]) => run).toSorted();
    expect(steps(text)).toEqual(['moon', 'sun']);
    expect(steps(await read(readAdminToken(path.join(runs, 'sun'))))).toEqual(['sun']);
    const there = new Set([...text.matchAll(/^# TYPE (\S+)/gm)].map(([, name]) => name));
    expect(text.match(/^# TYPE /gm)).toHaveLength(there.size);
    const asked = queries.flatMap((query) => [...query.matchAll(/heliotrope_\w+/g)].map(([name]) => name));
    expect(asked.length).toBeGreaterThan(15);
    for (const name of asked) expect(there).toContain(name.replace(/_bucket$/, ''));
  });

  it.skipIf(findPrometheus() === undefined)(
    'is scraped by a real Prometheus, which answers every dashboard and alert query',
    async () => {
      const { at, secret } = await hosting();
      const { ask, stop } = await prometheus(at, secret, [RULES]);
      onTestFinished(stop);
      await vi.waitFor(async () => expect((await ask('heliotrope_run_step')).data?.result).toHaveLength(2), {
        timeout: 50_000,
        interval: 250,
      });
      for (const query of queries) expect(await ask(query), query).toMatchObject({ status: 'success' });
      expect((await ask('up')).data?.result).toMatchObject([{ value: [expect.anything(), '1'] }]);
      expect((await ask('sum(heliotrope_runs{state="gathering"})')).data?.result).toMatchObject([
        { value: [expect.anything(), '2'] },
      ]);
    },
    90_000,
  );
});
