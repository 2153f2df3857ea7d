import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { Worker } from 'node:worker_threads';
import { WebSocket } from 'ws';
import { type MergeHosting, WorkerAggregation } from '../../src/coordinator/aggregation/worker-aggregation.ts';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import type { RunRecord } from '../../src/coordinator/core/events.ts';
import { initialState } from '../../src/coordinator/core/lifecycle/phases.ts';
import type { RunSettings } from '../../src/coordinator/core/state.ts';
import { RunServer } from '../../src/coordinator/run-server.ts';
import type { JoinRequest } from '../../src/coordinator/server/join-requests.ts';
import type { ServerOptions } from '../../src/coordinator/server/options.ts';
import { FileBlobs } from '../../src/coordinator/store/file-blobs.ts';
import { SqlRunStore } from '../../src/coordinator/store/sql-store.ts';
import { openSqlite } from '../../src/coordinator/store/sqlite.ts';
import { type ConnectionLimits, connectionLimits } from '../../src/exchange/net/limits.ts';
import { Listener, type ListenerOptions } from '../../src/exchange/net/listener.ts';
import type { Fragment } from '../../src/exchange/outer/fragments/fragments.ts';
import type { OuterSettings } from '../../src/exchange/outer/settings.ts';
import { Channel, overWebSocket } from '../../src/exchange/protocol/channel.ts';
import type { Content } from '../../src/exchange/protocol/frame.ts';
import { contentHash } from '../../src/exchange/protocol/hash.ts';
import { helloText, type Identity, newIdentity, updateText } from '../../src/exchange/protocol/identity.ts';
import { type Invitation, signInvitation } from '../../src/exchange/protocol/invitation.ts';
import {
  type CoordinatorMessage,
  coordinatorMessageSchema,
  MAX_WELCOME_BYTES,
} from '../../src/exchange/protocol/messages.ts';
import { OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../../src/exchange/protocol/versions.ts';
import { settingsFor } from './world.ts';

/** A real coordinator on a real port, with a model of six parameters. */

const ELEMENTS = 6;
export const FRAGMENT: Fragment = {
  index: 0,
  elements: ELEMENTS,
  tensors: [{ name: 'w', elements: ELEMENTS, rows: 1, role: 'other' }],
};
export const RUN = 'hosted-00000000';
export const ADMIN = 'the-host-alone';

/** Disables load shedding, since tests may run on a busy machine. */
const NEVER = { burst: 1e6, perS: 1e6 };
export const patientLimits = (limits = connectionLimits()): ConnectionLimits => ({ ...limits, pressed: NEVER });

export interface Hosted {
  readonly server: RunServer;
  readonly listener: Listener;
  readonly host: Identity;
  readonly store: SqlRunStore;
  readonly records: RunRecord[];
  readonly joinRequests: JoinRequest[];
  invite(change?: Partial<Invitation>): Promise<string>;
  close(): Promise<void>;
}

/** Overrides for the run and its port. */
type Change = Partial<ServerOptions> & {
  readonly host?: string;
  readonly port?: number;
  readonly tls?: ListenerOptions['tls'];
  readonly hosts?: readonly string[];
  readonly origins?: readonly string[];
  readonly connectionLimits?: ConnectionLimits;
  readonly members?: readonly string[];
  readonly onMembers?: (addresses: readonly string[]) => void;
};

export async function hosted(
  { host: address, port, tls, hosts, origins, connectionLimits, members, onMembers, ...change }: Change = {},
  {
    elements = ELEMENTS,
    islands = 1,
    outer = {},
    leaseMs = 5_000,
    rest = {},
    hosting,
  }: {
    elements?: number;
    islands?: number;
    outer?: Partial<OuterSettings>;
    leaseMs?: number;
    rest?: Partial<RunSettings>;
    /** Gives the workers the blob store, so that large fragments are sliced. */
    hosting?: MergeHosting;
  } = {},
): Promise<Hosted> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-hosted-'));
  const host = await newIdentity();
  const settings = settingsFor(
    { innerSteps: 5, graceS: 0.2, quorum: 1, ...outer },
    { expectedIslands: islands, leaseMs, ...rest },
  );
  const fragment = { ...FRAGMENT, elements, tensors: [{ ...FRAGMENT.tensors[0]!, elements }] };
  const file = 'data: a\nouter: { strategy: fedavg, innerSteps: 5, quorum: 1 }\nislands: 1\nstop: { steps: 50 }';
  const job = resolveJob(parseRunFile(file, 'hosted.yaml'), 'hosted');
  const blobs = change.blobs ?? new FileBlobs(path.join(folder, 'blobs'));
  const parameters = new Map([['w', new Float32Array(elements)]]);
  const aggregation = await WorkerAggregation.begin([fragment], settings.outer, { parameters }, undefined, undefined, {
    ...(hosting && { blobs, ...hosting }),
  });
  const store = await SqlRunStore.open(openSqlite(path.join(folder, 'run.sqlite')), RUN);
  await store.beginSession(settings);
  const records: RunRecord[] = [];
  const joinRequests: JoinRequest[] = [];
  const listener = await Listener.start({
    host: address ?? '127.0.0.1',
    port: port ?? 0,
    tls,
    known: { hosts: hosts ?? [], origins: origins ?? [] },
    limits: connectionLimits ?? patientLimits(),
    members,
    onMembers,
    nowMs: change.nowMs ?? (() => performance.now()),
    onFault: change.onFault,
  });
  const options: ServerOptions = {
    run: RUN,
    job,
    data: { index: async () => ({ done: 0 }) },
    preparation: '{}',
    base: null,
    settings,
    state: initialState(settings),
    recoveredMs: undefined,
    aggregation,
    store,
    blobs,
    keepCheckpoints: 2,
    hostKey: host.publicKey,
    sign: host.sign,
    adminToken: ADMIN,
    version: '0.0.0',
    nowMs: () => performance.now(),
    nowS: () => Date.now() / 1000,
    onJoinRequest: (request) => joinRequests.push(request),
    onRecord: (record) => records.push(record),
    onSave: async () => ({}),
    ...change,
  };
  const server = RunServer.begin(options, listener);
  return {
    server,
    listener,
    host,
    store,
    records,
    joinRequests,
    invite: (rest = {}) =>
      signInvitation(
        { run: RUN, role: 'island', id: 'i', uses: 10, expiresAt: Math.floor(Date.now() / 1000) + 60, ...rest },
        host,
      ),
    async close() {
      await server.close();
      await listener.close();
      await store.close();
      await aggregation.close();
      rmSync(folder, { recursive: true, force: true });
    },
  };
}

/** Opens and resets connections while this process is blocked, so that they are dead when it accepts them. */
export async function resetInQueue(port: number, count: number): Promise<void> {
  const done = new Int32Array(new SharedArrayBuffer(4));
  const work = `
    const { connect } = require('node:net');
    const { port, count, done } = require('node:worker_threads').workerData;
    let left = count;
    for (let i = 0; i < count; i++) {
      const socket = connect(port, '127.0.0.1');
      socket.on('error', () => {}).on('connect', () => socket.resetAndDestroy()).on('close', () => {
        if (--left > 0) return;
        Atomics.store(done, 0, 1);
        Atomics.notify(done, 0);
      });
    }`;
  const worker = new Worker(work, { eval: true, workerData: { port, count, done } });
  Atomics.wait(done, 0, 0, 20_000);
  await worker.terminate();
}

/** An island's answer to the challenge. */
export const helloOf = async (island: string, identity: Identity, nonce: string, invitation: string | null) => ({
  kind: 'hello' as const,
  protocol: PROTOCOL_VERSION,
  oldest: OLDEST_PROTOCOL,
  capabilities: ['receipts'],
  island,
  key: identity.publicKey,
  signature: await identity.sign(helloText(nonce, RUN, island)),
  invitation,
  software: 'heliotrope 0.0.0',
  threads: 1,
  host: 'process' as const,
  evaluates: true,
  engine: { device: 'cpu', onProcessor: [] },
});

type Invited = string | null | Promise<string>;

/** The resume message of an island without state. */
export const FRESH = { kind: 'resume', run: null, holds: [], beginnings: [] } as const;

/** The header of an island's first update. */
export const FIRST_UPDATE = {
  kind: 'contribution',
  fragment: 0,
  version: 0,
  round: 1,
  steps: 5,
  tokens: 50,
  form: 'parameters',
  codec: 'f32',
} as const;

/** A scripted island: the test decides every message that it sends. */
export class Puppet {
  readonly socket: WebSocket;
  readonly told: CoordinatorMessage[] = [];
  /** Received frames, in order. */
  readonly frames: Buffer[] = [];
  readonly identity: Promise<Identity>;
  readonly name: string;
  /** The resume message that it sends on admission; null for a relay. */
  resume: object | null = FRESH;
  readonly #channel: Channel<typeof coordinatorMessageSchema, unknown>;
  readonly #listeners = new Set<() => void>();
  closed = false;

  constructor(
    port: number,
    name: string,
    identity: Identity | Promise<Identity> = newIdentity(),
    localAddress = '127.0.0.1',
  ) {
    this.name = name;
    this.identity = Promise.resolve(identity);
    this.socket = new WebSocket(`ws://127.0.0.1:${port}/v1/run`, { perMessageDeflate: false, localAddress });
    this.#channel = new Channel(overWebSocket(this.socket), coordinatorMessageSchema, 1e6);
    this.socket.on('message', (data: Buffer, isBinary) => {
      if (isBinary) this.frames.push(data);
      const message = isBinary ? undefined : this.#channel.message(data.toString(), MAX_WELCOME_BYTES);
      if (message !== undefined) this.told.push(message);
      if (message?.kind === 'admitted' && this.resume !== null) this.say(this.resume);
      this.#changed();
    });
    this.socket.on('error', () => {});
    this.socket.on('close', () => {
      this.closed = true;
      this.#changed();
    });
  }

  /** Resolves with the first message of this kind, past or future. */
  async hears<K extends CoordinatorMessage['kind']>(kind: K): Promise<CoordinatorMessage & { kind: K }> {
    await this.until(() => this.told.some((message) => message.kind === kind) || this.closed);
    const message = this.told.find((each) => each.kind === kind);
    if (message === undefined) throw new Error(`closed before it heard ${kind}: ${JSON.stringify(this.told)}`);
    return message as CoordinatorMessage & { kind: K };
  }

  until(condition: () => boolean): Promise<void> {
    return new Promise((resolve) => {
      const listen = (): void => {
        if (!condition()) return;
        this.#listeners.delete(listen);
        resolve();
      };
      this.#listeners.add(listen);
      listen();
    });
  }

  async hello(invitation: Invited, change: Record<string, unknown> = {}): Promise<void> {
    const { nonce } = await this.hears('challenge');
    const { resume, ...hello } = change;
    this.resume = { ...FRESH, ...(resume as object | undefined) };
    this.say({ ...(await helloOf(this.name, await this.identity, nonce, await invitation)), ...hello });
  }

  /** Joins, answers the validation, and waits until it is pulled. */
  async untilPulled(invitation: Invited, version = 0, hello: Record<string, unknown> = {}): Promise<void> {
    await this.hello(invitation, hello);
    await this.hears('welcome');
    this.say({ kind: 'ready', restored: null });
    await this.answerValidation();
    await this.hears('start');
    this.say({ kind: 'due', fragment: 0, version, slackMs: 0 });
    await this.hears('pull');
  }

  /** Answers the initial validation, if this island is asked. */
  async answerValidation(): Promise<void> {
    await Promise.race([this.hears('evaluate'), this.hears('start')]);
    for (const message of this.told)
      if (message.kind === 'evaluate')
        for (const part of message.parts)
          this.say({ kind: 'evaluated', evaluation: message.evaluation, part, lossSum: 3, tokens: 1 });
  }

  say(message: unknown): void {
    if (this.socket.readyState === WebSocket.OPEN) this.#channel.send(message);
  }

  sendRaw(data: Uint8Array): void {
    this.socket.send(data);
  }

  /** Reports, as its relay would, that the relay holds its update. */
  async handOver(values: readonly number[], length: number): Promise<void> {
    const hash = await contentHash(new Uint8Array(Float32Array.from(values).buffer));
    const signature = await (await this.identity).sign(updateText(RUN, FIRST_UPDATE, hash));
    this.say({ ...FIRST_UPDATE, kind: 'handed-in', hash, signature, length });
  }

  /** @param signed whether the signature covers `change` */
  async contribute(
    values: readonly number[] | Uint8Array<ArrayBuffer>,
    change: Record<string, unknown> = {},
    signed = false,
  ): Promise<void> {
    const payload = values instanceof Uint8Array ? values : new Uint8Array(Float32Array.from(values).buffer);
    const update = { ...FIRST_UPDATE, ...(signed ? change : {}) };
    const hash = await contentHash(payload);
    const signature = await (await this.identity).sign(updateText(RUN, update, hash));
    await this.#channel.transfer({ content: { ...update, signature, ...change } as Content, payload, hash });
  }

  async transfer(content: Content, payload: Uint8Array<ArrayBuffer>): Promise<void> {
    await this.#channel.transfer({ content, payload, hash: await contentHash(payload) });
  }

  /** Sends the shares for a masked update, and then the update. */
  async contributeMasked(payload: Uint8Array<ArrayBuffer>, shares: object): Promise<void> {
    const hash = await contentHash(payload);
    const update = { ...FIRST_UPDATE, form: 'masked' } as const;
    const signature = await (await this.identity).sign(updateText(RUN, update, hash));
    this.say({ ...shares, hash });
    await this.#channel.transfer({ content: { ...update, signature }, payload, hash });
  }

  close(): void {
    this.socket.terminate();
  }

  #changed(): void {
    for (const listen of this.#listeners) listen();
  }
}
