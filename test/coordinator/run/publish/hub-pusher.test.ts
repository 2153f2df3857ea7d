/** Periodic pushes through the real @huggingface/hub client, against a mock of the Hub. */
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest';
import { storedJobOf } from '../../../../src/coordinator/config/run-file.ts';
import type { Summary } from '../../../../src/coordinator/report/summary.ts';
import { Snapshots } from '../../../../src/coordinator/run/checkpoints/snapshots.ts';
import { HubPusher } from '../../../../src/coordinator/run/publish/hub-pusher.ts';
import { endpoint, hub, resetHub, server } from '../../../data/hub/upload-hub.ts';
import { preparedIn, storeCheckpoint } from '../checkpoints/stored-checkpoint.ts';

const WAIT = { timeout: 200_000 };

beforeAll(async () => {
  resetHub();
  await once(server.listen(0, '127.0.0.1'), 'listening');
  vi.stubEnv('HF_ENDPOINT', endpoint());
  vi.stubEnv('HF_TOKEN', 'hf_right');
  vi.stubEnv('HF_HUB_OFFLINE', '');
});
afterAll(() => {
  server.close();
  vi.unstubAllEnvs();
});

it('pushes after an outage, keeps its interval across a restart, and replaces a discarded checkpoint', async () => {
  const { root, folder, prepared, blobs } = await preparedIn({ publish: { hub: { repo: 'ada/tiny' } } });
  const snapshots = new Snapshots({ folder, prepared, blobs });
  const run = { versions: [1], lookups: 0, held: 0, maxHeld: 0 };
  const checkpoints = {
    async list() {
      run.lookups++;
      const common = { atS: 0, validationLoss: null, sample: null, formats: ['hf' as const] };
      return run.versions.toReversed().map((version) => ({ ...common, id: String(version), runStep: 10 * version }));
    },
    async model(id: string) {
      run.maxHeld = Math.max(run.maxHeld, ++run.held);
      const named = await storeCheckpoint(prepared, blobs, Number(id));
      const held = await snapshots.hold(id, async () => ({ blobs: named, facts: undefined }));
      return { ...held, release: () => void [run.held--, held.release()] };
    },
  };
  const said: string[] = [];
  const begin = () => {
    const say = (sentence: string) => void said.push(sentence);
    const pusher = new HubPusher({ folder, job: prepared.job, parameters: 9, checkpoints, say, pollMs: 10 });
    onTestFinished(() => pusher.stop());
    return pusher;
  };
  const pushes = () => said.filter((each) => each.startsWith('pushed'));

  hub.fails = /commit/;
  const first = begin();
  await expect.poll(() => said[0], WAIT).toMatch(/push to the Hub is repeated in .*status 503/);
  hub.fails = undefined;
  await expect.poll(pushes, WAIT).toEqual([`pushed the checkpoint of step 10 to ${endpoint()}/ada/tiny`]);
  // The weights arrived before the outage, and were not sent again.
  expect([hub.visibility, hub.puts]).toEqual(['private', 1]);
  expect([...hub.files.keys()]).toEqual(expect.arrayContaining(['config.json', 'model.safetensors', 'tokenizer.json']));
  expect([...hub.files.keys()].filter((name) => /run\.yaml|preparation/.test(name))).toEqual([]);
  expect(String(hub.files.get('README.md'))).toMatch(/at step 40 .*from_pretrained\("ada\/tiny"\)/s);
  for (const content of hub.files.values()) expect(content.includes(root)).toBe(false);

  await first.stop();
  Object.assign(run, { versions: [1, 2], lookups: 0 });
  const second = begin();
  await expect.poll(() => run.lookups, WAIT).toBeGreaterThan(3);
  expect(pushes()).toHaveLength(1);

  run.versions = [3];
  await expect.poll(pushes, WAIT).toHaveLength(2);
  expect(String(hub.files.get('README.md'))).toContain('at step 120');
  await second.stop();
  await snapshots.close();
  expect([run.maxHeld, run.held]).toEqual([1, 0]);
  expect(readdirSync(folder).toSorted()).toEqual(['blobs', 'hub-push.json']);
  expect(readFileSync(path.join(folder, 'hub-push.json'), 'utf8') + said.join()).not.toMatch(/hf_right|sig=/);
});

it('pushes nothing while run.yaml is invalid, or once it has no publish.hub', async () => {
  const { folder, prepared } = await preparedIn({ publish: { hub: { repo: 'ada/tiny' } } });
  const file = path.join(folder, 'run.yaml');
  writeFileSync(file, 'data: a.txt\npublish: { hup: {} }');
  const said: string[] = [];
  const checkpoints = { list: vi.fn(async () => []), model: vi.fn() };
  const pusher = new HubPusher({
    ...{ folder, job: prepared.job, parameters: 9, checkpoints, pollMs: 10 },
    readPublish: () => storedJobOf(folder).publish,
    say: (sentence) => void said.push(sentence),
  });
  onTestFinished(() => pusher.stop());
  await expect.poll(() => said[0], WAIT).toMatch(/run.yaml:2:\d+: unknown key publish.hup/);
  writeFileSync(file, 'data: a.txt');
  const stopped = expect.stringMatching(/^Pushes to ada\/tiny have stopped/);
  await expect.poll(() => said.at(-1), WAIT).toEqual(stopped);
  await pusher.stop();
  await pusher.pushResult({ steps: 1, validationLoss: {} } as Summary, new AbortController().signal);
  expect([said.at(-1), checkpoints.list.mock.calls]).toEqual([stopped, []]);
});
