import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished, vi } from 'vitest';
import { installDatasetsLibrary } from '../../scripts/install/datasets-library.mjs';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import { fetchHubDatasets } from '../../src/data/hub/dataset.ts';
import { trustedFiles } from '../../src/data/loading/data-files.ts';
import { LAYOUTS, pushLayouts, startDatasetHub } from '../data/hub/dataset-hub.ts';

/** The real `huggingface_hub`, `datasets` and `pyarrow` read the mock Hub. Heliotrope must get the same rows from it. */

it('reads the same commit, splits and rows as the real clients', { timeout: 900_000 }, async () => {
  const hub = await startDatasetHub();
  const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-datasets-'));
  vi.stubEnv('HELIOTROPE_HOME', path.join(home, 'heliotrope'));
  onTestFinished(() => {
    hub.close();
    vi.unstubAllEnvs();
    rmSync(home, { recursive: true });
  });
  const [certificate, chats] = [path.join(home, 'ca.pem'), path.join(home, 'chats.parquet')];
  writeFileSync(certificate, hub.ca);
  const environment = { HOME: home, HF_HOME: home, HF_ENDPOINT: hub.endpoint };
  const env = {
    ...environment,
    SSL_CERT_FILE: certificate,
    HF_HUB_DISABLE_TELEMETRY: '1',
    HF_UPDATE_DOWNLOAD_COUNTS: '0',
  };
  const script = path.join(import.meta.dirname, 'hub_datasets_reference.py');
  const python = (...args: string[]) => promisify(execFile)(installDatasetsLibrary(), [script, ...args], { env });
  const rowsOf = async (name: string) => {
    const given = resolveRunFile(`data: "hf://datasets/${name}"`, 'run.yaml', home);
    const { job } = await fetchHubDatasets(given, { environment, ca: hub.ca, say: () => {} });
    const lines = trustedFiles(job, home).flatMap((file) => readFileSync(file, 'utf8').trimEnd().split('\n'));
    return lines.map((line) => JSON.parse(line));
  };

  await python('write', chats);
  const commit = hub.push('sun/chats', { files: { 'train.parquet': readFileSync(chats) } });
  pushLayouts(hub);
  const real = JSON.parse((await python('read', ...Object.keys(LAYOUTS).map((name) => `layout/${name}`))).stdout);

  expect(real.commit).toBe(commit);
  expect(real.errors).toEqual(['RepositoryNotFoundError', 'RevisionNotFoundError']);
  expect(real.chats).toHaveLength(25);
  expect(await rowsOf('sun/chats')).toEqual(real.chats);
  const names = Object.entries(LAYOUTS).flatMap(([name, { splits }]) =>
    Object.keys(splits).map((id) => `layout/${name}?config=${id.replace('/', '&split=')}`),
  );
  expect(Object.keys(real.splits).sort()).toEqual(names.sort());
  for (const name of names)
    expect(
      (await rowsOf(name)).map(({ text }) => text),
      name,
    ).toEqual(real.splits[name]);
});
