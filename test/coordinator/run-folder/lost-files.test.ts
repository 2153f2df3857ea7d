import { existsSync, mkdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { shareRun } from '../../../src/cli/commands/share.ts';
import { receiptsOf } from '../../../src/cli/common/run-receipts.ts';
import { readRunFile } from '../../../src/coordinator/config/run-file.ts';
import { type OpenedRun, openRun } from '../../../src/coordinator/run/lifecycle/open-run.ts';
import { runIdentity } from '../../../src/coordinator/run-folder/run-identity.ts';
import { lockRun, refuseIfHosted } from '../../../src/coordinator/run-folder/run-lock.ts';
import { openStores, storedHistory } from '../../../src/coordinator/run-folder/stores.ts';
import { writeRunArchive } from '../../../src/ml/artifacts/archive/run-archive.ts';
import { openSafetensors, writeSafetensors } from '../../../src/ml/tensor/safetensors-file.ts';
import { newRuns } from '../../host/api/fixtures.ts';

/** A prepared run with an ID and an empty store. */
async function newRun() {
  const runs = newRuns();
  const file = path.join(runs, 'sun.yaml');
  const rows = Array.from({ length: 60 }, (_, i) => `${i},${i % 2 === 0 ? 'even' : 'odd'}\n`);
  writeFileSync(path.join(runs, 'rows.csv'), `number,parity\n${rows.join('')}`);
  writeFileSync(
    file,
    'model: { architecture: mlp, hidden: [4] }\ndata: { table: rows.csv, target: parity }\nislands: 1\n',
  );
  const { folder, unlock } = (await openRun({ kind: 'file', file, runs })) as OpenedRun;
  const { store } = await openStores({ store: undefined, blobs: undefined }, folder, runIdentity('sun', folder));
  await store.close();
  unlock();
  return { runs, folder, at: (name: string) => path.join(folder, name), out: path.join(runs, 'out') };
}

const naming = (text: string) => ({ code: 'HELIO-3001', what: expect.stringContaining(text) });

describe('a run that has lost', () => {
  it('its ID is refused, and gets no new one', async () => {
    const { folder, at, out } = await newRun();
    rmSync(at('run.id'));
    expect(() => runIdentity('sun', folder)).toThrow(expect.objectContaining(naming(at('run.id'))));
    await expect(storedHistory(folder)).rejects.toMatchObject(naming(at('run.id')));
    await expect(receiptsOf(folder)).rejects.toMatchObject(naming(at('run.id')));
    await expect(writeRunArchive(folder, { out })).rejects.toMatchObject(naming(at('run.id')));
    await expect(openRun({ kind: 'resume', folder })).rejects.toMatchObject(naming(at('run.id')));
    expect([existsSync(at('run.id')), existsSync(out)]).toEqual([false, false]);
  });

  it('its database is not reported as having no receipts', async () => {
    const { folder, at, out } = await newRun();
    rmSync(at('run.sqlite'));
    writeFileSync(at('summary.json'), '{"status": "interrupted", "validationLoss": {}}');
    await expect(receiptsOf(folder)).rejects.toMatchObject(naming(at('run.sqlite')));
    await expect(writeRunArchive(folder, { out })).rejects.toMatchObject(naming(at('run.sqlite')));
    expect(existsSync(at('run.sqlite'))).toBe(false);
  });

  it('its history is not exported to an archive that no import accepts', async () => {
    const { folder, out } = await newRun();
    await expect(writeRunArchive(folder, { out })).rejects.toMatchObject(naming('has no history'));
    expect(existsSync(out)).toBe(false);
  });
});

it.each(['model.safetensors', 'config.json', 'preparation.json'])(
  'a truncated %s is neither shared nor exported',
  async (name) => {
    const { runs, folder, at, out } = await newRun();
    const share = () => shareRun('sun', { out }, { runs, json: true, environment: {} });
    writeSafetensors(at('model.safetensors'), new Map());
    // As transformers writes it for Mamba 2.
    writeFileSync(at('config.json'), '{"time_step_limit": [0.0, Infinity]}');
    const whole = readFileSync(at(name));
    truncateSync(at(name), whole.length - 5);
    await expect(share()).rejects.toMatchObject(naming(at(name)));
    await expect(writeRunArchive(folder, { out })).rejects.toMatchObject(naming(at(name)));
    expect(existsSync(out)).toBe(false);
    writeFileSync(at(name), whole);
    expect(await share()).toBe(0);
  },
);

it('a damaged lock file is named, with the advice to delete it', () => {
  const folder = newRuns();
  const file = path.join(folder, 'run.lock.sqlite');
  writeFileSync(file, '{}\n');
  const error = expect.objectContaining({ ...naming(file), remedy: expect.stringContaining('delete it') });
  expect(() => lockRun(folder)).toThrow(error);
  expect(() => refuseIfHosted(folder)).toThrow(error);
  rmSync(file);
  lockRun(folder)();
});

it('a folder in place of a safetensors file is named', () => {
  const file = path.join(newRuns(), 'model.safetensors');
  mkdirSync(file);
  expect(() => openSafetensors(file)).toThrow(expect.objectContaining(naming(file)));
});

it.each([
  ['chats.jsonl', '{"text": "a"}\n{"text": "b"}\n'],
  ['rows.CSV', 'a,b\n1,2\n'],
])('%s in place of a run file is called a data file', (name, text) => {
  const file = path.join(newRuns(), name);
  writeFileSync(file, text);
  expect(() => readRunFile(file)).toThrow(
    expect.objectContaining({ code: 'HELIO-1001', remedy: expect.stringContaining('heliotrope init') }),
  );
});
