/** An island that trains nothing: each of its steps subtracts a fixed vector. It speaks the sliced exchange through a bucket. */
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { type IncomingMessage, request } from 'node:http';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { WebSocket } from 'ws';
import { inLanes } from '../../src/coordinator/aggregation/turns.ts';
import { hashOf } from '../../src/coordinator/store/blobs.ts';
import { encodeNumbers } from '../../src/exchange/outer/codecs/numbers.ts';
import { fragmentsIn } from '../../src/exchange/outer/fragments/fragments.ts';
import { slicesOf } from '../../src/exchange/outer/slices.ts';
import { helloText, type Identity, newIdentity, updateText } from '../../src/exchange/protocol/identity.ts';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { type CoordinatorMessage, type IslandMessage, islandPath } from '../../src/exchange/protocol/messages.ts';
import { slicesHash, type UploadBegin } from '../../src/exchange/protocol/slices.ts';
import { OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../../src/exchange/protocol/versions.ts';
import { layOutSafetensors, type SafetensorsLayout } from '../../src/ml/tensor/safetensors-layout.ts';
import type { TensorSource } from '../../src/ml/tensor/tensor-source.ts';
import { stepOf } from './replay.ts';

type Told<K extends CoordinatorMessage['kind']> = CoordinatorMessage & { readonly kind: K };

/** The file of a model whose tensors are all trained. The host compares hashes only with `model.weights`. */
export function describedModel(tensors: ReadonlyMap<string, TensorSource>): SafetensorsLayout {
  const exchanged = [...tensors].map(([name, { shape }]) => ({ name, shape }));
  const saved = exchanged.map((each) => ({ ...each, tensor: each.name, sha256: '0'.repeat(64) }));
  const description = { format: 'state-dict', exchanged, saved, files: {}, fingerprint: '{}' };
  return layOutSafetensors(tensors, { heliotrope: JSON.stringify(description) });
}

/** Uploads the first model of an external run. */
export async function uploadModel(link: string, tensors: ReadonlyMap<string, TensorSource>): Promise<void> {
  const model = describedModel(tensors);
  const { addresses, run, invitation } = readLink(link);
  const hash = createHash('sha256');
  for (const piece of model.pieces()) hash.update(piece);
  const headers = {
    authorization: `Bearer ${invitation}`,
    'content-length': model.length,
    'repr-digest': `sha-256=:${hash.digest('base64')}:`,
  };
  const put = request(`http://${addresses[0]}/v1/runs/${run}/model`, { method: 'POST', headers });
  const [[response]] = await Promise.all([once(put, 'response'), pipeline(Readable.from(model.pieces()), put)]);
  const { statusCode } = (response as IncomingMessage).resume();
  if (statusCode !== 200) throw new Error(`the host answered the model with HTTP ${statusCode}`);
}

export interface SyntheticOptions {
  /** The island's name is `island-INDEX`. */
  readonly index: number;
  /** Awaited before each upload, with the version that it is for. */
  readonly beforeUpload?: (version: number) => Promise<void> | void;
  /** Ends the attempts to reconnect. */
  readonly until: Promise<unknown>;
}

/** Takes part in a run of one fragment until it ends, and reconnects after any loss. */
export async function syntheticIsland(link: string, options: SyntheticOptions): Promise<void> {
  const identity = await newIdentity();
  let isOver = false;
  const end = (): void => {
    isOver = true;
  };
  options.until.then(end, end);
  while (!isOver && !(await new Connection(link, identity, options).ended)) await sleep(200);
}

class Connection {
  /** Whether the run is over. */
  readonly ended: Promise<boolean>;
  readonly #socket: WebSocket;
  readonly #invitation: string | null;
  readonly #identity: Identity;
  readonly #options: SyntheticOptions;
  readonly #payloads = new Map<string, { readonly bytes: Uint8Array<ArrayBuffer>; readonly hash: string }>();
  #run = '';
  #sliceSizes: readonly number[] = [];
  #place: Told<'place'> | undefined;
  #upload: UploadBegin | undefined;
  #missingSlices = 0;
  #state: 'joining' | 'ready' | 'training' | 'stopped' = 'joining';

  constructor(link: string, identity: Identity, options: SyntheticOptions) {
    const { addresses, run, invitation } = readLink(link);
    this.#invitation = invitation;
    this.#identity = identity;
    this.#options = options;
    this.#socket = new WebSocket(`ws://${addresses[0]}${islandPath(run)}`, { perMessageDeflate: false });
    const heartbeat = setInterval(() => this.#run !== '' && this.#send({ kind: 'alive' }), 2_000);
    this.ended = new Promise((resolve, reject) => {
      this.#socket.on('error', () => {});
      this.#socket.on('message', (data: Buffer, isBinary) => {
        if (!isBinary) this.#take(JSON.parse(data.toString())).catch(reject);
      });
      this.#socket.on('close', () => {
        clearInterval(heartbeat);
        resolve(this.#state === 'stopped');
      });
    });
  }

  #send(message: IslandMessage): void {
    this.#socket.send(JSON.stringify(message));
  }

  async #take(message: CoordinatorMessage): Promise<void> {
    switch (message.kind) {
      case 'challenge':
        return this.#hello(message);
      case 'admitted':
        this.#run = message.run;
        return this.#send({ kind: 'resume', run: null, holds: [], beginnings: [] });
      case 'welcome': {
        const { elements } = fragmentsIn(message.manifest)[0]!;
        this.#sliceSizes = slicesOf(elements, message.manifest.sliceElements).map(({ begin, end }) => end - begin);
        return;
      }
      case 'place':
        this.#place = message;
        return;
      case 'download-begin':
        this.#missingSlices = this.#sliceSizes.length;
        return;
      case 'download-slice':
        if (--this.#missingSlices > 0) return;
        // The updates do not depend on the weights, so nothing is fetched.
        this.#send({ kind: 'download-end', download: message.download, bytes: 0 });
        if (this.#state !== 'joining') return this.#reportDue();
        this.#state = 'ready';
        return this.#send({ kind: 'ready', restored: null });
      case 'start':
        this.#state = 'training';
        return this.#reportDue();
      case 'pull':
        return this.#beginUpload();
      case 'upload-urls':
        return this.#putSlices(message);
      case 'checkpoint':
        return this.#send({ kind: 'saved', checkpoint: message.checkpoint });
      case 'stop':
        this.#state = 'stopped';
        return this.#socket.close();
      default:
        return;
    }
  }

  async #hello({ nonce, run }: Told<'challenge'>): Promise<void> {
    const island = `island-${this.#options.index}`;
    this.#send({
      kind: 'hello',
      protocol: PROTOCOL_VERSION,
      oldest: OLDEST_PROTOCOL,
      capabilities: ['slices'],
      island,
      key: this.#identity.publicKey,
      signature: await this.#identity.sign(helloText(nonce, run!, island)),
      invitation: this.#invitation,
      software: 'synthetic',
      threads: 1,
      host: 'cluster',
      evaluates: false,
      engine: { device: 'cpu', onProcessor: [] },
    });
  }

  #reportDue(): void {
    const { version, stepsUntilDue } = this.#place!;
    if (this.#state === 'training' && stepsUntilDue > 0) this.#send({ kind: 'due', fragment: 0, version, slackMs: 0 });
  }

  async #beginUpload(): Promise<void> {
    const { version, round, stepsUntilDue: steps } = this.#place!;
    await this.#options.beforeUpload?.(version);
    const update = { fragment: 0, version, round: round + 1, steps, tokens: steps };
    this.#upload = {
      kind: 'upload-begin',
      upload: randomBytes(8).toString('hex'),
      ...update,
      form: 'update',
      codec: 'int4',
    };
    this.#send(this.#upload);
  }

  async #putSlices({ upload, urls }: Told<'upload-urls'>): Promise<void> {
    const begun = this.#upload;
    if (begun?.upload !== upload || urls.length === 0) return;
    const payloads = this.#sliceSizes.map((size) => this.#payload(size, begun.steps));
    await inLanes(urls.entries(), 4, async ([slice, url]) => {
      const { bytes, hash } = payloads[slice]!;
      const { ok, status } = await fetch(url!, { method: 'PUT', body: bytes });
      if (!ok) throw new Error(`the bucket answered a slice with HTTP ${status}`);
      this.#send({ kind: 'upload-slice', upload, slice, hash });
    });
    const text = updateText(this.#run, begun, await slicesHash(payloads.map(({ hash }) => hash)));
    this.#send({ kind: 'upload-end', upload, signature: await this.#identity.sign(text) });
  }

  /** The step's period divides a slice, so equally long slices are equal. */
  #payload(size: number, steps: number): { readonly bytes: Uint8Array<ArrayBuffer>; readonly hash: string } {
    const key = `${size} ${steps}`;
    if (!this.#payloads.has(key)) {
      const values = new Float32Array(size).map((_, i) => steps * stepOf(this.#options.index, i));
      const bytes = encodeNumbers('int4', values);
      this.#payloads.set(key, { bytes, hash: hashOf(bytes) });
    }
    return this.#payloads.get(key)!;
  }
}
