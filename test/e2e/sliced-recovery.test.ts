import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { hostOptions } from '../../src/api/host-options.ts';
import { JOIN_DEFAULTS } from '../../src/api/join/options.ts';
import { joinRun } from '../../src/api/join.ts';
import { openRun } from '../../src/coordinator/run/lifecycle/open-run.ts';
import { openStoresToRead } from '../../src/coordinator/run-folder/stores.ts';
import { hashOf } from '../../src/coordinator/store/blobs.ts';
import { RunHost } from '../../src/host/host.ts';
import { importRunArchive, writeRunArchive } from '../../src/ml/artifacts/archive/run-archive.ts';
import { scratch } from './command.ts';
import { lightRun } from './light-run.ts';

const WAIT = { timeout: 300_000 };

/** Two slices. Without inner state or error feedback, an island that starts again takes the same steps. */
const runWith = (sliceElements: number) => ({
  islands: 1,
  model: { layers: 1, width: 160, heads: 2 },
  inner: { optimizer: 'sgd', sgdMomentum: 0, rate: 0.1 },
  outer: {
    ...{ strategy: 'diloco', schedule: 'fixed', innerSteps: 2, rate: 0.7, momentum: 0.6, tailAverage: 2 },
    ...{ upCodec: 'int4', downCodec: 'int4', errorFeedback: false, sliceElements },
  },
  checkpoints: { everyMerges: 3, keep: 1 },
  stop: { steps: 14 },
});

/** Hosts a run with one island. @returns its folder, once it has finished or has crashed at `crashStep` */
async function train(root: string, origin: Parameters<typeof openRun>[0], crashStep?: number): Promise<string> {
  const environment = { HELIOTROPE_HOME: path.join(root, 'home') };
  const opened = await openRun(origin);
  const runs = path.dirname(opened.folder);
  const host = await RunHost.open({
    ...hostOptions(
      { lan: false, heartbeatTimeout: 60, storeTimeout: 60 },
      { host: '127.0.0.1', port: 0 },
      { runs, environment },
    ),
    ...{ folder: opened.folder, dataRoots: [], isLasting: false },
    emit(_, line) {
      if (line.kind === 'record' && line.record.kind === 'merge' && line.record.runStep === crashStep)
        if (run.stage.kind === 'live') run.stage.life.server.fail(new Error('crashed'));
    },
  });
  const run = await host.begin(opened);
  if (run.stage.kind !== 'live') throw new Error(`the run is ${run.stage.kind}`);
  const leave = new AbortController();
  onTestFinished(() => leave.abort());
  const options = { ...JOIN_DEFAULTS, name: 'attic', threads: 1, engine: 'embedded', device: 'cpu' } as const;
  const left = joinRun(run.stage.life.invitation, options, { environment, signal: leave.signal, notify: () => {} });
  await vi.waitFor(() => expect(run.stage.kind).toBe(crashStep === undefined ? 'over' : 'failed'), WAIT);
  leave.abort();
  await left;
  await host.close();
  return opened.folder;
}

it(
  'a sliced run that crashes, moves in an archive and replays its uploads ends like one without slices',
  WAIT,
  async () => {
    const fresh = (root: string, sliceElements: number) =>
      ({ kind: 'file', file: lightRun(root, 'tiny', runWith(sliceElements)), runs: path.join(root, 'runs') }) as const;
    const [one, other] = [scratch(), scratch()];
    const whole = await train(one, fresh(one, 0));

    const crashed = await train(other, fresh(other, 2 ** 18), 10);
    const { store } = await openStoresToRead(crashed);
    const { checkpoint, merges } = await store.history();
    await store.close();
    expect(checkpoint!.blobs).toHaveProperty(['velocity.1']);
    const logged = { slices: [[expect.any(String)], [expect.any(String)]], decision: { updates: [{ codec: 'int4' }] } };
    expect(merges.at(-1)!.what!.log).toMatchObject(logged);

    const { file } = await writeRunArchive(crashed, { out: path.join(other, 'run.tar.gz') });
    const { folder } = await importRunArchive(file, path.join(other, 'moved'), false);
    await train(other, { kind: 'resume', folder });
    const weightsIn = (run: string): string => hashOf(readFileSync(path.join(run, 'model.safetensors')));
    expect(weightsIn(folder)).toBe(weightsIn(whole));
  },
);
