import { describe, expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../../../src/coordinator/config/run-file.ts';
import { sharedJob } from '../../../../src/coordinator/run/prepare/shared-job.ts';
import { readJob } from '../../../../src/exchange/protocol/run-file/job.ts';

const told = (data: unknown, more: object = {}) =>
  sharedJob(resolveJob(parseRunFile(JSON.stringify({ data, ...more }), 'r.yaml'), 'r'));

describe('the job that islands receive', () => {
  it.each<[string, unknown]>([
    ['a file', '/mnt/secret/a.txt'],
    ['files and globs', { paths: ['../secret/x.txt', '/mnt/b/*.secret'], field: 'body', packing: false }],
    ['a table', { table: ['../t/secret.csv'], target: 'y' }],
    ['images', { images: '/m/secret/i.gz', labels: '/m/secret.gz' }],
  ])('has the data format but no data path: %s', (_, data) => {
    const job = told(data);
    expect(JSON.stringify(job)).not.toContain('secret');
    expect(readJob(job)).toEqual({ job, unknown: [] });
  });

  it('has only the names of the base model and the tokenizer', () => {
    const job = told('a.txt', {
      tokenizer: { path: '/home/host/tokens/tokenizer.json' },
      model: { architecture: 'gpt2', base: '../../models/gpt2' },
    });
    expect([job.tokenizer, job.model.base]).toEqual([{ path: 'tokenizer.json' }, 'gpt2']);
    expect(JSON.stringify(job)).not.toContain('host/');
  });

  it('has no stop.divergence, which released islands reject, and which is no end of its own', () => {
    expect(told('a.txt', { stop: { divergence: false } }).stop).toEqual({ steps: 400 });
  });

  it('has no market prices', () => {
    expect(told('a.txt', { market: { maxPrice: 0.02 } })).not.toHaveProperty('market');
  });
});
