import { type MessagePort, workerData } from 'node:worker_threads';
import { type ErrorJson, HelioError } from '../../util/errors.ts';
import type { PyTorchChoice } from './engine-choice.ts';
import type { Frame } from './frames.ts';
import { PythonProcesses } from './python-processes.ts';

/** Entry point of the thread that talks to Python for an `EngineChannel`. */

export interface ChannelSetup {
  readonly choice: PyTorchChoice;
  /** Carries requests to Python, or null to close, and one {@link ChannelReply} for each. A string is a notice. */
  readonly port: MessagePort;
  /** Carries the requests for which the caller blocks. */
  readonly blockingPort: MessagePort;
  /** Counts the replies, so that a blocked thread can wait for the next one. */
  readonly replies: Int32Array;
}

export interface ChannelRequest extends Frame {
  readonly id: number;
}

export type ChannelReply = { readonly id: number } & (
  | { readonly frame: Frame }
  | { readonly error: ErrorJson; readonly cause: unknown }
);

const { choice, port, blockingPort, replies } = workerData as ChannelSetup;
const python = new PythonProcesses(choice, (notice) => port.postMessage(notice));

async function answer(to: MessagePort, { id, ...request }: ChannelRequest): Promise<void> {
  try {
    const frame = await python.request(request);
    to.postMessage({ id, frame } satisfies ChannelReply, [frame.payload.buffer]);
  } catch (cause) {
    const known =
      cause instanceof HelioError ? cause : new HelioError('HELIO-2005', `${cause}.`, 'Report this.', { cause });
    to.postMessage({ id, error: known.toJSON(), cause: known.cause } satisfies ChannelReply);
  }
  Atomics.add(replies, 0, 1);
  Atomics.notify(replies, 0);
}

blockingPort.on('message', (request: ChannelRequest) => answer(blockingPort, request));
port.on('message', async (request: ChannelRequest | 'interrupt' | null) => {
  if (request === 'interrupt') return python.interrupt();
  if (request !== null) return answer(port, request);
  await python.close();
  port.close();
  blockingPort.close();
});
