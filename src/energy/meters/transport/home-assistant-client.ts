import { WebSocket } from 'ws';
import { z } from 'zod';
import { tryParseJson } from '../../../util/attempt.ts';
import { HelioError } from '../../../util/errors.ts';
import { meterRefused, meterTimeout, unreachable, unusableResponse, within } from '../core/fault.ts';
import { webSocketUrls } from './home-assistant-address.ts';

/** An entity's state, which Home Assistant always stores as a string. */
export interface EntityState {
  readonly state: string;
  readonly unit: string | undefined;
}

export interface HomeLocation {
  readonly latitudeDeg: number;
  readonly longitudeDeg: number;
  readonly timeZone: string;
}

const MAX_MESSAGE_BYTES = 16 * 2 ** 20;
const CERTIFICATE_ERROR = /SELF_SIGNED|UNABLE_TO_VERIFY|UNABLE_TO_GET_ISSUER|CERT_|ALTNAME/;

const configuration = z.object({
  latitude: z.number().min(-90).max(90),
  longitude: z.number().min(-180).max(180),
  time_zone: z.string().max(64),
});

const message = z.looseObject({
  type: z.string(),
  id: z.number().optional(),
  success: z.boolean().optional(),
  result: z.unknown().optional(),
  error: z.looseObject({ code: z.unknown(), message: z.unknown() }).partial().optional(),
  message: z.unknown().optional(),
  event: z.unknown().optional(),
});

/** Compressed state format of `subscribe_entities`: s = state, a = attributes. */
const compressedState = z.looseObject({ s: z.string().optional(), a: z.record(z.string(), z.unknown()).optional() });
const entityEvent = z.object({
  a: z.record(z.string(), compressedState).optional(),
  c: z
    .record(
      z.string(),
      z.looseObject({ '+': compressedState.optional(), '-': z.looseObject({ a: z.array(z.string()) }).optional() }),
    )
    .optional(),
  r: z.array(z.string()).optional(),
});

interface Pending {
  resolve(result: unknown): void;
  reject(error: Error): void;
}

/**
 * Client for Home Assistant's WebSocket API (developers.home-assistant.io/docs/api/websocket): authenticates with a
 * long-lived token, reads the Energy settings and subscribes to entity states.
 */
export class HomeAssistantClient {
  readonly #device: string;
  readonly #host: string;
  readonly #socket: WebSocket;
  readonly #timeoutMs: number;
  readonly #pending = new Map<number, Pending>();
  readonly #states = new Map<string, EntityState>();
  #id = 0;
  #subscriptionId: number | undefined;
  #failure: Error | undefined;

  private constructor(device: string, url: URL, selfSigned: boolean, timeoutMs: number) {
    this.#device = device;
    this.#host = url.host;
    this.#timeoutMs = timeoutMs;
    this.#socket = new WebSocket(url, {
      maxPayload: MAX_MESSAGE_BYTES,
      handshakeTimeout: timeoutMs,
      ...(selfSigned ? { rejectUnauthorized: false } : {}),
    });
    this.#socket.on('error', (error) => this.#fail(error));
    this.#socket.on('close', () => this.#fail(new Error('it closed the connection')));
  }

  /**
   * Connects and authenticates. The token is sent only after the server has answered as Home Assistant does.
   *
   * @param address see {@link webSocketUrls}
   * @throws HelioError HELIO-6101 or 6105 if it cannot be reached, 6104 for a refused token, 6103 for an invalid address
   */
  static async open(
    device: string,
    address: string,
    token: string,
    { selfSigned, timeoutMs }: { readonly selfSigned: boolean; readonly timeoutMs: number },
  ): Promise<HomeAssistantClient> {
    const urls = await webSocketUrls(device, address);
    let failure: HelioError | undefined;
    for (const url of urls) {
      const client = new HomeAssistantClient(device, url, selfSigned, timeoutMs);
      try {
        await within(client.#signIn(token), timeoutMs, () =>
          meterTimeout(device, url.host, 'accept the login', timeoutMs),
        );
        return client;
      } catch (error) {
        client.close();
        failure = unreachable(device, url.host, error);
        // Do not fall back to plain HTTP after a certificate error: that would send the token unencrypted.
        const code = (failure.cause as NodeJS.ErrnoException | undefined)?.code ?? '';
        if (CERTIFICATE_ERROR.test(code)) throw untrustedCertificate(device, url.host, code);
        if (failure.code === 'HELIO-6104') throw failure;
      }
    }
    if (!address.startsWith('auto:')) throw failure;
    const tried = [...new Set(urls.map(({ origin }) => origin.replace(/^ws/, 'http')))].join(', ');
    throw new HelioError(
      failure!.code,
      `${failure!.what} Tried ${tried}.`,
      'Check that it is running. Give its full URL to `heliotrope provide`, or set its scheme and port in site.yaml.',
      { cause: failure },
    );
  }

  get open(): boolean {
    return this.#failure === undefined;
  }

  /** @returns undefined if there are no Energy settings */
  async energyPreferences(): Promise<unknown> {
    try {
      return await this.#request({ type: 'energy/get_prefs' });
    } catch (error) {
      if (error instanceof NotFound) return undefined;
      throw error;
    }
  }

  /** @returns undefined if its owner has set no location, which Home Assistant reports as 0° N, 0° E */
  async location(): Promise<HomeLocation | undefined> {
    const { data } = configuration.safeParse(await this.#request({ type: 'get_config' }));
    if (data === undefined || (data.latitude === 0 && data.longitude === 0)) return undefined;
    return { latitudeDeg: data.latitude, longitudeDeg: data.longitude, timeZone: data.time_zone };
  }

  async follow(entities: readonly string[]): Promise<void> {
    const id = this.#id + 1;
    this.#subscriptionId = id;
    await this.#request({ type: 'subscribe_entities', entity_ids: entities });
    // Use a ping to wait for the initial states, which Home Assistant sends before it answers the ping.
    await this.ping();
  }

  /** Detects a silently dropped connection. */
  async ping(): Promise<void> {
    await this.#request({ type: 'ping' });
  }

  /** @returns undefined for an unknown entity */
  stateOf(entity: string): EntityState | undefined {
    return this.#states.get(entity);
  }

  close(): void {
    this.#socket.terminate();
  }

  #signIn(token: string): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.#pending.set(0, { resolve: () => resolve(), reject });
    this.#socket.on('message', (data) => {
      const parsed = message.safeParse(tryParseJson(String(data)));
      if (!parsed.success) {
        this.#fail(
          unusableResponse(this.#device, 'the server does not speak the Home Assistant protocol', 'Check the address.'),
        );
        this.close();
        return;
      }
      const { type } = parsed.data;
      if (type === 'auth_required') this.#socket.send(JSON.stringify({ type: 'auth', access_token: token }));
      else if (type === 'auth_ok') this.#settle(0, undefined);
      else if (type === 'auth_invalid')
        this.#settle(
          0,
          meterRefused(
            this.#device,
            this.#host,
            String(parsed.data.message ?? 'the token').slice(0, 200),
            'Create a long-lived access token on the Security tab of your Home Assistant profile, and save it in the token file.',
          ),
        );
      else this.#onMessage(parsed.data);
    });
    if (this.#failure !== undefined) reject(this.#failure);
    return promise;
  }

  #onMessage({ type, id, success, result, error, event }: z.output<typeof message>): void {
    if (type === 'event' && id === this.#subscriptionId) this.#onEvent(event);
    else if (type === 'pong' && id !== undefined) this.#settle(id, undefined);
    else if (type === 'result' && id !== undefined) {
      const what = String(error?.message ?? 'no reason given').slice(0, 200);
      if (success === true) this.#settle(id, undefined, result);
      else
        this.#settle(
          id,
          error?.code === 'not_found' ? new NotFound(what) : unusableResponse(this.#device, `it refused: ${what}`),
        );
    }
  }

  #onEvent(event: unknown): void {
    const parsed = entityEvent.safeParse(event);
    if (!parsed.success) return;
    const { a = {}, c = {}, r = [] } = parsed.data;
    for (const [entity, { s, a: attributes }] of Object.entries(a))
      this.#states.set(entity, { state: s ?? 'unknown', unit: unitIn(attributes) });
    for (const [entity, { '+': added, '-': removed }] of Object.entries(c)) {
      const before = this.#states.get(entity);
      if (before === undefined) continue;
      const keptUnit = removed?.a.includes('unit_of_measurement') === true ? undefined : before.unit;
      this.#states.set(entity, { state: added?.s ?? before.state, unit: unitIn(added?.a) ?? keptUnit });
    }
    for (const entity of r) this.#states.delete(entity);
  }

  #request(command: { readonly type: string; readonly [key: string]: unknown }): Promise<unknown> {
    if (this.#failure !== undefined) return Promise.reject(unreachable(this.#device, this.#host, this.#failure));
    const id = ++this.#id;
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    this.#pending.set(id, { resolve, reject });
    this.#socket.send(JSON.stringify({ id, ...command }));
    return within(promise, this.#timeoutMs, () => {
      const error = meterTimeout(this.#device, this.#host, `answer ${command.type}`, this.#timeoutMs);
      this.#fail(error);
      this.close();
      return error;
    }).finally(() => this.#pending.delete(id));
  }

  #settle(id: number, error: Error | undefined, result?: unknown): void {
    const pending = this.#pending.get(id);
    this.#pending.delete(id);
    if (error === undefined) pending?.resolve(result);
    else pending?.reject(error);
  }

  #fail(error: Error): void {
    this.#failure ??= error;
    for (const { reject } of this.#pending.values()) reject(unreachable(this.#device, this.#host, error));
    this.#pending.clear();
  }
}

class NotFound extends Error {}

const untrustedCertificate = (device: string, host: string, code: string): HelioError =>
  new HelioError(
    'HELIO-6101',
    `${device} at ${host} has an untrusted TLS certificate (${code}).`,
    'Use the host name on its certificate. To accept a self-signed one, set selfSigned: --meter home-assistant,host=HOST,port=PORT,scheme=https,selfSigned=true,token=@token.txt.',
  );

const unitIn = (attributes: Readonly<Record<string, unknown>> | undefined): string | undefined => {
  const unit = attributes?.unit_of_measurement;
  return typeof unit === 'string' ? unit : undefined;
};
