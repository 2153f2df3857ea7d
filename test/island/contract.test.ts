import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { contractText, requireApproved, requireSameTerms, type Terms } from '../../src/island/core/contract.ts';
import type { CoordinatorConnection } from '../../src/island/core/platform.ts';
import { AuditFile, readAudit } from '../../src/island/node/federation/audit-log.ts';

const terms: Terms = {
  run: 'ward-1',
  hostKey: 'H'.repeat(43),
  parameters: 10,
  columns: { features: ['age'], targets: ['outcome'] },
  preparation: 'a'.repeat(64),
  job: { islands: 4, outer: { strategy: 'fedavg', secureAggregation: { minSites: 3, range: 8 } } },
};

describe('a contract', () => {
  it('is valid only for the site that signed it, and only unchanged', async () => {
    const site = await newIdentity();
    const approval = { key: site.publicKey, atS: 5, signature: await site.sign(contractText(terms, 5)) };
    expect(await requireApproved({ terms, approval }, site.publicKey)).toBe(terms);
    const refused = (contract: Parameters<typeof requireApproved>[0], key = site.publicKey) =>
      expect(requireApproved(contract, key)).rejects.toMatchObject({ code: 'HELIO-4011' });
    await refused({ terms, approval: null });
    await refused({ terms: { ...terms, parameters: 11 }, approval });
    await refused({ terms, approval: { ...approval, atS: 6 } });
    await refused({ terms, approval }, (await newIdentity()).publicKey);
  });

  it('rejects any change to the run and names it', () => {
    const offered = (outer: object) => () => requireSameTerms(terms, { run: 'ward-1', job: { islands: 4, outer } });
    const { secureAggregation } = terms.job.outer as { readonly secureAggregation: object };
    expect(offered({ strategy: 'fedavg', secureAggregation, proximal: undefined })).not.toThrow();
    expect(offered({ strategy: 'fedavg', secureAggregation: { minSites: 2, range: 8 } })).toThrow(
      /job\.outer\.secureAggregation\.minSites is 2, but was 3/,
    );
    expect(offered({ strategy: 'fedavg' })).toThrow(/job\.outer\.secureAggregation is not set, but was \{/);
    expect(() => requireSameTerms(terms, { hostKey: 'X'.repeat(43) })).toThrow(/hostKey is "X/);
    expect(() => requireSameTerms(terms, { preparation: 'b'.repeat(64) })).toThrow(/preparation is "b/);
  });
});

describe('the audit log', () => {
  const written = async (file: string) => {
    const entries = [];
    for await (const entry of readAudit(file)) entries.push(entry);
    return entries;
  };

  it('records every message and transfer before it is sent, across restarts', async () => {
    const file = path.join(mkdtempSync(path.join(tmpdir(), 'heliotrope-audit-')), 'ward', 'audit.jsonl');
    const sent: unknown[] = [];
    const inner = {
      send: (message: unknown) => sent.push([message, readFileSync(file, 'utf8').trim().split('\n').length]),
      transfer: async () => {},
    } as unknown as CoordinatorConnection;
    new AuditFile(file, () => 7).over(inner).send({ kind: 'ready', restored: null });
    const again = new AuditFile(file, () => 8).over(inner);
    await again.transfer({ content: { kind: 'base' }, payload: new Uint8Array(100), hash: 'c'.repeat(64) }, 40);
    expect(sent).toEqual([[{ kind: 'ready', restored: null }, 1]]);
    expect(await written(file)).toMatchObject([
      { atS: 7, sent: { kind: 'ready', restored: null }, bytes: 32, isGenuine: true },
      { atS: 8, sent: { kind: 'base' }, bytes: 60, sha256: 'c'.repeat(64), isGenuine: true },
    ]);
  });

  it('detects the first changed or removed entry', async () => {
    const file = path.join(mkdtempSync(path.join(tmpdir(), 'heliotrope-audit-')), 'audit.jsonl');
    const log = new AuditFile(file, () => 7);
    for (const reason of ['a', 'b', 'c']) log.add({ kind: 'leaving', reason }, 1);
    const whole = readFileSync(file, 'utf8');
    const genuine = async (text: string): Promise<readonly boolean[]> => {
      writeFileSync(file, text);
      return (await written(file)).map(({ isGenuine }) => isGenuine);
    };
    expect(await genuine(whole)).toEqual([true, true, true]);
    expect(await genuine(whole.replace('"b"', '"B"'))).toEqual([true, false, false]);
    expect(await genuine(whole.split('\n').toSpliced(1, 1).join('\n'))).toEqual([true, false]);
  });
});
