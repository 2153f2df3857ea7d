import { describe, expect, it } from 'vitest';
import type { Cluster } from '../../../src/host/failover/cluster.ts';
import { standByRun } from '../../../src/host/failover/standby.ts';
import { HelioError } from '../../../src/util/errors.ts';

type Answer = () => readonly object[];
const away: Answer = () => {
  throw new HelioError('HELIO-3006', 'The database cannot be used.', 'Check it.');
};
const isOver: Answer = () => [{ name: 'a', copy: 'c', host: 'other', term: 1, hosting: '{"stage":"over"}' }];

describe('a standby host', () => {
  it('waits out a database outage and reports it once', async () => {
    const answers = [away, away, isOver];
    const said: string[] = [];
    const cluster = {
      host: 'own',
      peers: [],
      options: { say: (sentence: string) => said.push(sentence) },
      hear: () => {},
      ask: async () => answers.shift()!(),
    } as unknown as Cluster;
    expect(await standByRun(cluster, 'a', new AbortController().signal, () => {})).toBe('over');
    expect(said).toEqual(['The database cannot be used. This host waits for the database.']);
  });
});
