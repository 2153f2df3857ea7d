import { AsyncLocalStorage } from 'node:async_hooks';
import { randomBytes } from 'node:crypto';
import type { Socket } from 'node:net';
import type { WebSocket } from 'ws';
import type { ConnectionGuard } from '../../exchange/net/connection-guard.ts';
import { messageLimit } from '../../exchange/net/limits.ts';
import type { Reception } from '../../exchange/protocol/frame.ts';
import { type IslandMessage, MAX_HELLO_BYTES } from '../../exchange/protocol/messages.ts';
import { refusal } from '../../exchange/protocol/refusal.ts';
import { departureCode } from '../../exchange/protocol/released-sentences.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import { HelioError } from '../../util/errors.ts';
import type { Event } from '../core/events.ts';
import { returnDelay } from '../core/membership/absence.ts';
import type { FeatureContext } from './context.ts';
import { faultOf, internalError } from './fault.ts';
import { firstFeatureResult, type ServerFeature } from './feature.ts';
import { Handshake, OWN_VERSIONS, requireVersion } from './handshake.ts';
import { newPeer, type Peer } from './peer.ts';

const CLOSE_MS = 2_000;

/** Closes WebSockets, and terminates those that do not respond in time. */
export async function closeAll(sockets: ReadonlySet<WebSocket>, code: number): Promise<void> {
  const closing = [...sockets].map((socket) => new Promise((resolve) => socket.once('close', resolve)));
  for (const socket of sockets) socket.close(code);
  const timer = setTimeout(() => {
    for (const socket of sockets) socket.terminate();
  }, CLOSE_MS);
  await Promise.all(closing);
  clearTimeout(timer);
}

/** A connection that sends no hello within this time is closed. */
const HELLO_TIMEOUT_MS = 10_000;

type MessageHandler = (peer: Peer, island: string, message: IslandMessage) => unknown;

export interface ConnectionsContext extends Omit<FeatureContext, 'refuse' | 'letIn'> {
  readonly guard: ConnectionGuard;
  readonly features: () => readonly ServerFeature[];
  readonly countRefusal: (code: string) => void;
  /** Reports a bug that affects one connection. The run continues. */
  readonly fault: (error: unknown, place: string) => void;
  /** Reports a failure of the coordinator itself, which ends the run. */
  readonly failed: (error: unknown) => void;
}

/** A run's WebSockets. Turns their messages into state machine events, and refuses peers that break the protocol. */
export class RunConnections {
  readonly handshake: Handshake;
  readonly #context: ConnectionsContext;
  /** The `ready` events that a feature holds back. */
  readonly #heldReady = new WeakMap<Peer, Event>();
  readonly #sockets = new Set<WebSocket>();

  constructor(context: ConnectionsContext) {
    const { options, peers, guard, state, take, failed } = context;
    this.#context = context;
    this.handshake = new Handshake(options, {
      state,
      take,
      failed,
      inspect: (peer, hello, isVerified) => {
        for (const feature of context.features()) feature.inspectHello?.(peer, hello, isVerified);
      },
      arrives: (peer, heartbeatTimeoutMs) => {
        peers.arrives(peer, peer.name!, heartbeatTimeoutMs);
        for (const feature of context.features()) feature.onAdmitted?.(peer);
        guard.letIn(peer.wire);
        peer.limit = messageLimit(options.nowMs());
      },
      isThere: (peer) => peers.isThere(peer),
      waits: (peer, forMs) => guard.waits(peer.wire, forMs),
      mayAsk: ({ address }) => guard.mayAsk(address),
      refuse: (peer, error) => this.refuse(peer, error),
    });
  }

  get count(): number {
    return this.#sockets.size;
  }

  close(code: number): Promise<void> {
    return closeAll(this.#sockets, code);
  }

  /** Sends a new connection the challenge, and starts reading from it. */
  accept(socket: WebSocket, wire: Socket, address: string, isLocal: boolean): void {
    const { options, peers, updates, features } = this.#context;
    const { run, job, settings, nowMs, up } = options;
    const nonce = randomBytes(24).toString('base64url');
    const reception: Reception = {
      most: (content) => updates.maxBytes(content),
      keeps: (content) => updates.accepts(peer, content),
    };
    const peer = newPeer(socket, wire, address, { isLocal, nonce, reception, up, nowMs: nowMs() });
    const timer = setTimeout(() => socket.close(1008, 'no hello'), HELLO_TIMEOUT_MS);
    const model = runKindOf(job).name === 'external' ? { model: 'external' } : {};
    const secure = settings.outer.secureAggregation === undefined ? {} : ({ secure: true } as const);
    peer.channel.send({ kind: 'challenge', ...OWN_VERSIONS, nonce, run, relays: true, ...model, ...secure });
    const receive = (data: Buffer, isBinary: boolean): void => {
      if (peer.stage === 'refused') return;
      try {
        if (isBinary) this.#receiveFrame(peer, data);
        else this.#receiveMessage(peer, readMessage(peer, data, nowMs()));
        if (peer.stage !== 'unauthenticated') clearTimeout(timer);
      } catch (error) {
        this.refuse(peer, error);
      }
    };
    const closed = (code: number, reason: Buffer): void => {
      this.#sockets.delete(socket);
      clearTimeout(timer);
      this.handshake.forget(peer);
      for (const feature of features()) feature.onSocketClosed?.(peer);
      peers.forget(peer, `connection closed (${code}${reason.length > 0 ? `, ${reason}` : ''})`, 'connection-lost');
    };
    this.#sockets.add(socket);
    // Runs share a port. The async context attributes an uncaught error to this run.
    socket.on('message', AsyncLocalStorage.bind(receive));
    socket.on('close', AsyncLocalStorage.bind(closed));
    socket.on('error', () => socket.terminate());
  }

  #receiveMessage(peer: Peer, message: IslandMessage | undefined): void {
    if (message === undefined) return;
    if (message.kind === 'hello') return this.handshake.greet(peer, message);
    const { peers } = this.#context;
    const features = this.#context.features();
    if (features.some((feature) => feature.intercept?.(peer, message))) return;
    const island = peer.name;
    if (message.kind === 'alive') {
      if (peers.isThere(peer)) peers.heard(peer, island!);
      return peer.channel.sendAtOnce({ kind: 'alive' });
    }
    if (island === undefined)
      throw new HelioError('HELIO-4004', `The first message was ${message.kind}.`, 'Send hello first.');
    if (!peers.isThere(peer)) return;
    // Every message counts as a heartbeat, except one that a relay sends about the island.
    if (message.kind !== 'relayed-link') peers.heard(peer, island);
    for (const { messages } of features) {
      const result = (messages?.[message.kind] as MessageHandler | undefined)?.(peer, island, message);
      if (result instanceof Promise) result.catch((error: unknown) => this.refuse(peer, error));
    }
    this.#handle(peer, island, message);
  }

  /** Handles the messages of a run without optional features. */
  #handle(peer: Peer, island: string, message: IslandMessage): void {
    const { options, effects, take } = this.#context;
    switch (message.kind) {
      case 'resume':
        return this.handshake.resume(peer, island, message);
      case 'ready': {
        const { engine, ...ready } = message;
        if (engine !== undefined && peer.machine !== undefined) peer.machine = { ...peer.machine, engine };
        const held = firstFeatureResult(this.#context.features(), (feature) => feature.holdReady?.(peer));
        if (held === undefined) return take({ ...ready, island });
        this.#heldReady.set(peer, { ...ready, island });
        return void held.then(() => this.#releaseReady(peer)).catch((error: unknown) => this.refuse(peer, error));
      }
      case 'due':
      case 'evaluated':
      case 'saved':
        return take({ ...message, island });
      case 'progress': {
        const { kind, upBitsPerS: _, ...progress } = message;
        return take({ kind, island, progress });
      }
      case 'standing': {
        // The state machine needs the island's messages in their order.
        this.#releaseReady(peer);
        const { kind, due, ...standing } = message;
        const atS = options.nowS();
        return take({ kind, island, standing, atS, due, ...returnDelay(standing, atS) });
      }
      case 'encoding':
        peer.encodingAtMs = (peer.encodingAtMs ?? new Map()).set(message.fragment, options.nowMs());
        return;
      case 'fetch':
        return void effects.fetch(peer, message.hash).catch((error: unknown) => this.refuse(peer, error));
      case 'leaving': {
        const { reason } = message;
        take({
          kind: 'left',
          island,
          reason,
          ...(departureCode(reason) === 'reviewed' ? { because: 'reviewed' } : {}),
        });
        return peer.socket.close(1000);
      }
      default:
        return;
    }
  }

  #releaseReady(peer: Peer): void {
    const ready = this.#heldReady.get(peer);
    this.#heldReady.delete(peer);
    if (ready !== undefined && this.#context.peers.isThere(peer)) this.#context.take(ready);
  }

  #receiveFrame(peer: Peer, data: Buffer): void {
    const { peers, updates, features } = this.#context;
    const { name } = peer;
    // Refuse binary frames before authentication, so that an anonymous client cannot use up memory.
    if (name === undefined)
      throw new HelioError('HELIO-4004', 'The first message was a binary frame.', 'Send hello first.');
    if (peer.stage !== 'joined')
      throw new HelioError('HELIO-4004', 'A binary frame arrived before the resume message.', 'Send resume first.');
    // Every frame counts as a heartbeat: on a slow link, heartbeats queue behind the upload.
    if (peers.isThere(peer)) peers.heard(peer, name);
    else if (!features().some((feature) => feature.owns?.(peer))) return;
    const transfer = peer.channel.frame(data);
    if (transfer !== undefined) peer.link?.arrived();
    transfer?.then((whole) => updates.receive(peer, name, whole)).catch((error) => this.refuse(peer, error));
  }

  /** Sends a peer the error, and closes its connection. Malformed or forged input counts toward a ban (`fault.ts`). */
  refuse(peer: Peer, cause: unknown): void {
    if (peer.stage === 'refused') return;
    const context = this.#context;
    const fault = faultOf(cause, peer.isOtherVersion);
    if (fault === 'ours' || fault === 'disk') return context.failed(cause);
    if (peer.name === undefined) context.guard.refused(peer.address);
    peer.stage = 'refused';
    const error = fault === 'bug' ? internalError(cause) : (cause as HelioError);
    if (fault === 'bug') context.fault(cause, `a message from ${peer.name ?? 'an unauthenticated client'}`);
    context.countRefusal(error.code);
    peer.channel.send(refusal(error));
    if (fault === 'offence' && peer.name !== undefined && context.peers.isThere(peer))
      context.take({ kind: 'offended', island: peer.name, reason: error.what.slice(0, 500) });
    peer.socket.close(1008, error.code);
  }
}

/**
 * Parses a message, enforcing the peer's rate and size limits.
 *
 * @returns undefined for an unknown kind
 * @throws HelioError HELIO-4004 if malformed, HELIO-4003 over the rate limit, HELIO-4006 without a common version
 */
export function readMessage(peer: Peer, data: Buffer, nowMs: number): IslandMessage | undefined {
  if (!peer.limit.take(nowMs))
    throw new HelioError('HELIO-4003', 'The island exceeded its message rate limit.', 'Send fewer messages.');
  const isMember = peer.name !== undefined;
  if (!isMember && data.length > MAX_HELLO_BYTES)
    throw new HelioError('HELIO-4004', `The first message is too large: ${data.length} bytes.`, 'Send hello first.');
  const text = data.toString();
  if (peer.stage === 'unauthenticated') requireVersion(text);
  return peer.channel.message(text);
}
