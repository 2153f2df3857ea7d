import { dataArePrivate } from '../../data/loading/data-access.ts';
import type { Runtime } from '../../ml/engine/session.ts';
import { webRuntime } from '../../ml/engine/web-runtime.ts';
import type { DataSizes } from '../../ml/layout/layout.ts';
import { readSafetensors, type Safetensors } from '../../ml/tensor/safetensors.ts';
import { notify } from '../../util/remote-calls.ts';
import type { IslandCheckpointStore } from '../core/checkpoint-store.ts';
import type { Assignment } from '../core/trainer-interface.ts';
import { type LoadedData, openDelivered } from '../data/delivered-data.ts';
import { LocalTrainer, type TrainerPlatform } from '../trainer/local-trainer.ts';
import { answerAsTrainer } from '../trainer/remote-trainer.ts';
import { pageCheckpoints, pageFolder } from './page-files.ts';
import { pagePieces } from './page-pieces.ts';
import { callerPort } from './worker-thread.ts';

/** Entry point of the training worker: ONNX Runtime Web, data from the coordinator, and checkpoints in OPFS. */

const PIECES_BYTES = 512 * 2 ** 20;
const RETRY_TIMEOUT_MS = 3_600_000;
/** A stalled download is cut off after this time and retried. */
const REQUEST_TIMEOUT_MS = 300_000;

const port = callerPort();

const machine: TrainerPlatform = {
  runtime: (device, threads): Promise<Runtime> =>
    webRuntime({ provider: device === 'webgpu' ? 'webgpu' : 'wasm', threads }),
  async openData({ run, job, data }, seed): Promise<{ readonly sizes: DataSizes; readonly data: LoadedData }> {
    const { offer, evaluates } = data;
    if (offer.kind === 'private') throw dataArePrivate();
    return openDelivered(offer, job, seed, evaluates, {
      get: (path, headers) =>
        fetch(path, { headers, cache: 'no-store', signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) }),
      store: await pagePieces(run, PIECES_BYTES),
      say: (sentence) => notify(port, sentence),
      patienceMs: RETRY_TIMEOUT_MS,
    });
  },
  openBase(base: NonNullable<Assignment['base']>): Safetensors {
    if ('file' in base) throw new TypeError('a browser island cannot open a base model from a file');
    return readSafetensors(base, 'the base model sent by the coordinator');
  },
  async checkpoints({ stateFolder }): Promise<IslandCheckpointStore | undefined> {
    const folder = await pageFolder('heliotrope', stateFolder);
    if (folder === undefined)
      notify(port, 'this browser cannot store files, so the optimizer state will be reset after a pause');
    return folder === undefined ? undefined : pageCheckpoints(folder);
  },
  say: (sentence) => notify(port, sentence),
  close() {},
};

answerAsTrainer(port, new LocalTrainer(machine));
