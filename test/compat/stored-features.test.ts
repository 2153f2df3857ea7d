import { readFileSync, rmSync } from 'node:fs';
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { Grants } from '../../src/host/auth/grants.ts';
import { RunHost } from '../../src/host/host.ts';
import { uploadFolderOf } from '../../src/host/new-run/data-folders.ts';
import { BaseCache } from '../../src/island/node/storage/base-cache.ts';
import { BaseFiles } from '../../src/island/node/storage/base-file.ts';
import { openSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { storedCursorKey } from '../data/preparation/stored-cursors.ts';
import { scratch } from '../e2e/command.ts';
import { hostOptions } from '../host/host-options.ts';
import { islandNames, NOVEL, type RunName, STEPS, startNovelHub } from './feature-runs.ts';
import { expectFinished, join, serve } from './in-process.ts';
import { NF4, originalValues, SHAPES } from './quantized-base.ts';
import { expectSuccess, itTrains, returningLink, unpack } from './release-data.ts';
import { RELEASES } from './releases.ts';

/** Opens what scripts/generate/write-release-features.ts wrote. Expected values are those that the release reported. */

const open = (commit: string) => unpack(commit, 'features.tar.gz');

/** One Hub for all releases. Node reads its certificate at startup, so each Hub would need a new process as the host. */
let novelHub: ReturnType<typeof startNovelHub> | undefined;
const hubFolder = scratch();
afterAll(async () => {
  await (await novelHub)?.hub.close();
  rmSync(hubFolder, { recursive: true });
});

/** Finishes a resumed run with the islands that had joined it. @returns its final summary */
async function finish(
  { folder, at, text, expected }: ReturnType<typeof open>,
  name: RunName,
  { invitation, fromStep }: { readonly invitation: string; readonly fromStep: number },
  hostSucceeded: Promise<void>,
) {
  const link = returningLink(expected[name].link, readLink(invitation).addresses[0]!);
  const { steps, startedAt } = expected[name].summary;
  expect(steps).toBeGreaterThan(0);
  expect(fromStep).toBe(steps);
  const islands = islandNames(name).map((island) => join(folder, link, island, { state: at(`${island}-${name}`) }));
  await Promise.all([hostSucceeded, expectFinished(...islands)]);
  const summary = JSON.parse(text(`runs/${name}/summary.json`));
  expect(summary).toMatchObject({ status: 'finished', steps: STEPS[name], startedAt });
  expect(summary.islandDetails).toMatchObject(islandNames(name).map((island) => ({ island, joins: 2 })));
  return summary;
}

const WITH_FEATURES = RELEASES.filter(({ hasFeatureData }) => hasFeatureData);

describe.each(WITH_FEATURES)('feature data written by $version', (release) => {
  const { commit } = release;

  itTrains(release, 'has its RL run resumed to the end', async () => {
    const data = open(commit);
    const served = await serve(data.folder, { resume: 'rl' });
    const { merges } = await finish(data, 'rl', served, expectFinished(served.host));
    expect(merges).toBeGreaterThan(data.expected.rl.summary.merges);
  });

  itTrains(release, 'has its streamed run resumed at its position in the data set', async () => {
    const data = open(commit);
    novelHub ??= startNovelHub(readFileSync(NOVEL, 'utf8'), hubFolder);
    const { environment } = await novelHub;
    const keyBefore = release.hasBackups
      ? await storedCursorKey(data.at('runs/streamed'))
      : JSON.parse(data.text('runs/streamed/stream-cursors.json')).key;
    const served = await data.serve(['--resume', 'streamed'], environment);
    const { validationLoss } = await finish(data, 'streamed', served, expectSuccess(served.host));
    expect(validationLoss.after).toBeLessThan(data.expected.streamed.summary.validationLoss.after);
    // With another key, the run would have read the data set from its start.
    expect(await storedCursorKey(data.at('runs/streamed'))).toBe(keyBefore);
  });

  it('has its upload listed and readable', async () => {
    const { at, text, expected } = open(commit);
    const host = await RunHost.open(hostOptions(at('app'), { uploads: uploadFolderOf(at('app')) }));
    onTestFinished(() => host.close());
    const terms = { kind: 'token', name: 'test', role: 'operator', run: null, island: null, forS: 600 } as const;
    const headers = { authorization: `Bearer ${new Grants(at('app')).make(terms).secret}` };
    const listed = await (await fetch(`http://127.0.0.1:${host.address.listens.port}/v1/files`, { headers })).json();
    expect(listed.entries).toMatchObject([{ name: expected.uploaded.name }]);
    expect(readFileSync(`${listed.uploads.folder}/${expected.uploaded.name}`, 'utf8')).toBe(text('prompts.jsonl'));
  });

  itTrains(release, 'has its cached base listed and used', async () => {
    const { folder, json, expected } = open(commit);
    expect(expected.bases).toHaveLength(1);
    expect((await json(['cache'])).bases).toMatchObject(expected.bases);
    const { host, invitation } = await serve(folder, { file: 'lora.yaml' });
    const island = join(folder, invitation, 'cellar');
    await expectFinished(host, island);
    expect(island.output()).toContain('using the cached base model');
  });
});

it.each(RELEASES.filter(({ hasBackups }) => hasBackups))(
  'uses a base that $version quantized, without a download',
  async ({ commit }) => {
    const { at, expected } = open(commit);
    const said: string[] = [];
    const bases = new BaseFiles(new BaseCache(at('quantized')), (sentence) => said.push(sentence));
    onTestFinished(() => bases.close());
    // This finds the file by its name, and verifies the checksum of every tensor.
    expect(await bases.expect(expected.quantized, new AbortController().signal, NF4)).toBeUndefined();
    expect(said).toEqual([expect.stringMatching(/^using the cached base model .* in nf4/)]);
    // Only Python decodes the quantized tensors: see python/tests/builtin/test_released_forms.py.
    const file = openSafetensors(bases.cached(expected.quantized.hash)!.file);
    onTestFinished(() => file.close());
    expect([...file.tensors.keys()].sort()).toEqual(['matrix', 'matrix:scales', 'norm', 'table', 'table:scales']);
    expect(file.tensors.get('norm')!.read(0, SHAPES.norm[0])).toEqual(originalValues(SHAPES.norm));
  },
);
