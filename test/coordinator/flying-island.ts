import type { CodecName, NumberCodecName } from '../../src/exchange/protocol/codec-names.ts';
import { type Content, decodeFloats } from '../../src/exchange/protocol/frame.ts';
import { contentHash } from '../../src/exchange/protocol/hash.ts';
import { newIdentity, updateText } from '../../src/exchange/protocol/identity.ts';
import { NO_PROGRESS } from '../../src/exchange/protocol/messages.ts';
import type { Incoming } from '../../src/island/core/platform.ts';
import { ButterflyExchange } from '../../src/island/features/butterfly/butterfly-exchange.ts';
import { butterflyExtension, type DirectExchange } from '../../src/island/features/butterfly/direct-link.ts';
import { openWebSocket } from '../../src/island/node/transport/web-socket-wire.ts';
import type { Wire } from '../../src/island/transport/coordinator-socket.ts';
import { ReconnectingConnection } from '../../src/island/transport/reconnecting-connection.ts';
import { FRESH, helloOf, RUN } from './hosted.ts';

interface Flight {
  readonly name: string;
  readonly invitation: string;
  /** The update that it uploads when pulled. */
  readonly update: Update;
  /** Replaces or disables its peer-to-peer exchange. */
  readonly direct?: ((own: ButterflyExchange) => DirectExchange | undefined) | undefined;
  /** Resolves when it may report ready. */
  readonly mayBegin: () => Promise<void>;
  readonly host?: string;
  /** Whether it is due again as soon as it receives a merge. */
  readonly isTireless?: boolean;
  /** How long it retries connecting. */
  readonly patienceS?: number;
}
type Update = (
  version: number,
  thrifty?: NumberCodecName,
) => Promise<{ readonly codec: CodecName; readonly payload: Uint8Array<ArrayBuffer> }>;

/** An island with a real connection and peer-to-peer exchange, but no trainer: the test supplies its updates. */
export class FlyingIsland {
  readonly name: string;
  readonly #identity = newIdentity();
  readonly exchange: Promise<ButterflyExchange>;
  readonly #connection: Promise<ReconnectingConnection>;
  readonly #invitation: string;
  /** Merge results, by version. */
  readonly merged = new Map<number, Float32Array>();
  readonly heard: Incoming[] = [];
  readonly #update: Update;
  readonly #mayBegin: () => Promise<void>;
  readonly #isTireless: boolean;
  #wire: Wire | undefined;
  readonly #changed = new Set<() => void>();

  constructor(port: number, flight: Flight) {
    const {
      name,
      invitation,
      update,
      direct = (own) => own,
      mayBegin,
      host = '127.0.0.1',
      isTireless = false,
      patienceS = 10,
    } = flight;
    this.#isTireless = isTireless;
    this.name = name;
    this.#invitation = invitation;
    this.#update = update;
    this.#mayBegin = mayBegin;
    this.exchange = this.#identity.then(
      (identity) =>
        new ButterflyExchange({
          identity,
          port: 0,
          log: () => {},
          onBytes: () => {},
          globalOf: (_, version) => {
            const own = this.merged.get(version);
            return own && new Uint8Array(own.buffer);
          },
        }),
    );
    this.#connection = this.exchange.then(
      (exchange) =>
        new ReconnectingConnection({
          openWire: (route, handlers) => {
            this.#wire = openWebSocket(route, handlers);
            return this.#wire;
          },
          routes: [{ url: `ws://${host}:${port}/v1/run` }] as never,
          patienceS,
          log: () => {},
          extend: butterflyExtension(direct(exchange)),
        }),
    );
    void this.#live();
  }

  async until(condition: () => boolean): Promise<void> {
    while (!condition()) await new Promise<void>((resolve) => this.#changed.add(resolve));
  }

  /** Breaks its connection to the coordinator. */
  cut(): void {
    this.#wire?.terminate();
  }

  /** Simulates the death of its process. */
  async die(): Promise<void> {
    (await this.exchange).close();
    (await this.#connection).close();
  }

  async #live(): Promise<void> {
    const connection = await this.#connection;
    for (;;) {
      const item = await connection.next(1_000).catch(() => null);
      if (item === null) return;
      if (item === 'timeout') continue;
      this.heard.push(item);
      if (item.kind === 'told') await this.#told(connection, item.message);
      if (item.kind === 'received' && (item.content.kind === 'merged' || item.content.kind === 'global')) {
        const { content } = item;
        const isWhole = content.kind === 'global' || content.codec === 'f32';
        this.merged.set(content.version, isWhole ? decodeFloats(item.payload) : new Float32Array(0));
        if (this.#isTireless && content.kind === 'merged') this.#due(connection);
      }
      for (const wake of this.#changed) wake();
      this.#changed.clear();
    }
  }

  async #told(connection: ReconnectingConnection, message: (Incoming & { kind: 'told' })['message']): Promise<void> {
    switch (message.kind) {
      case 'challenge':
        return connection.send({
          ...(await helloOf(this.name, await this.#identity, message.nonce, this.#invitation)),
          capabilities: ['gather', 'thin-link', 'step-checks'],
        } as never);
      case 'admitted':
        return connection.send(FRESH as never);
      case 'welcome':
        return void this.#mayBegin().then(() => connection.send({ kind: 'ready', restored: null }));
      case 'evaluate':
        for (const part of message.parts)
          connection.send({ kind: 'evaluated', evaluation: message.evaluation, part, lossSum: 3, tokens: 1 });
        return;
      case 'start':
        return this.#due(connection);
      case 'pull':
        return this.#contribute(connection, message.version, message.thin?.codec);
      default:
        return;
    }
  }

  #due(connection: ReconnectingConnection): void {
    // A progress message makes the coordinator check its link.
    connection.send({ kind: 'progress', ...NO_PROGRESS });
    connection.send({ kind: 'due', fragment: 0, version: Math.max(0, ...this.merged.keys()), slackMs: 0 });
  }

  async #contribute(connection: ReconnectingConnection, version: number, thrifty?: NumberCodecName): Promise<void> {
    const { codec, payload } = await this.#update(version, thrifty);
    const counts = { fragment: 0, version, round: version + 1, steps: 5, tokens: 50 };
    const update = { kind: 'contribution', ...counts, form: 'update', codec } as const;
    const hash = await contentHash(payload);
    const signature = await (await this.#identity).sign(updateText(RUN, update, hash));
    await connection.transfer({ content: { ...update, signature } as Content, payload, hash }, 0);
  }
}
