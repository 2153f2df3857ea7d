import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { getCACertificates, setDefaultCACertificates } from 'node:tls';
import { expect, it, onTestFinished, vi } from 'vitest';
import { resolveRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { parquetOf, startDatasetHub, textsOf } from '../../../data/hub/dataset-hub.ts';
import { writeTinyBase } from '../../../host/new-run/fixtures.ts';

it('a fine-tune makes one estimated pass over a streamed data set, not over its cached sample', async () => {
  const [home, authorities] = [mkdtempSync(path.join(tmpdir(), 'heliotrope-epochs-')), getCACertificates()];
  const hub = await startDatasetHub();
  onTestFinished(() => {
    hub.close();
    setDefaultCACertificates(authorities);
    vi.unstubAllEnvs();
    rmSync(home, { recursive: true, force: true });
  });
  setDefaultCACertificates([hub.ca]);
  hub.push('sun/text', { files: { '0.parquet': parquetOf({ text: textsOf('a', 600) }, 25) } });
  const environment = { HF_ENDPOINT: hub.endpoint, HF_HOME: home, HF_TOKEN: '', HF_HUB_OFFLINE: '' };
  for (const [name, value] of Object.entries({ ...environment, HELIOTROPE_HOME: home })) vi.stubEnv(name, value);
  const data = 'hf://datasets/sun/text?cacheGB=0.00002&shuffleTokens=1024';
  const file = JSON.stringify({ model: writeTinyBase(path.join(home, 'base')), data, islands: 1, batch: 1 });
  const { job, notices } = await prepareRun(resolveRunFile(file, 'run.yaml', home), home);
  expect(Math.abs(job.stop.steps / 600 - 1)).toBeLessThan(0.25);
  expect(notices.join()).toContain('epoch is estimated');
});
