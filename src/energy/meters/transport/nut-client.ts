import { connect, type Socket } from 'node:net';
import { HelioError } from '../../../util/errors.ts';
import { meterRefused, meterTimeout, unreachable, unusableResponse } from '../core/fault.ts';

const MAX_LINE_LENGTH = 2_000;

/** Client of Network UPS Tools (Developer Guide, "Network protocol information"). One request at a time. */
export class NutClient {
  readonly #device: string;
  readonly #address: string;
  readonly #socket: Socket;
  readonly #timeoutMs: number;
  #received = '';
  #waiting: { resolve(line: string): void; reject(error: Error): void } | undefined;
  #failure: Error | undefined;

  private constructor(device: string, address: string, socket: Socket, timeoutMs: number) {
    this.#device = device;
    this.#address = address;
    this.#socket = socket;
    this.#timeoutMs = timeoutMs;
    socket.setEncoding('utf8');
    socket.on('data', (piece: string) => this.#onData(piece));
    socket.on('error', (error) => this.#fail(error));
    socket.on('close', () => this.#fail(new Error('it closed the connection')));
  }

  /** @throws HelioError HELIO-6101 or HELIO-6105 */
  static open(device: string, host: string, port: number, timeoutMs: number): Promise<NutClient> {
    const address = `${host}:${port}`;
    const { promise, resolve, reject } = Promise.withResolvers<NutClient>();
    const socket = connect({ host, port, noDelay: true });
    const timer = setTimeout(() => {
      reject(meterTimeout(device, address, 'accept a connection', timeoutMs));
      socket.destroy();
    }, timeoutMs);
    socket.once('error', (error) => {
      clearTimeout(timer);
      reject(unreachable(device, address, error));
    });
    socket.once('connect', () => {
      clearTimeout(timer);
      resolve(new NutClient(device, address, socket, timeoutMs));
    });
    return promise;
  }

  get open(): boolean {
    return this.#failure === undefined;
  }

  /** @throws HelioError HELIO-6104 if the credentials are rejected */
  async logIn(user: string, password: string): Promise<void> {
    for (const line of [`USERNAME ${quoted(user)}`, `PASSWORD ${quoted(password)}`]) {
      const answer = await this.#request(line);
      if (answer.startsWith('ERR'))
        throw meterRefused(
          this.#device,
          this.#address,
          answer,
          'Check user and password in upsd.users of that machine.',
        );
    }
  }

  /**
   * @returns undefined if the UPS does not support the variable
   * @throws HelioError HELIO-6101 if its driver is disconnected, HELIO-6102 for an unknown UPS name
   */
  async get(ups: string, variable: string): Promise<string | undefined> {
    const answer = await this.#request(`GET VAR ${ups} ${variable}`);
    const [, value] = /^VAR \S+ \S+ "((?:[^"\\]|\\.)*)"$/.exec(answer) ?? [];
    if (value !== undefined) return value.replace(/\\(.)/g, '$1');
    const code = /^ERR ([A-Z-]+)/.exec(answer)?.[1];
    switch (code) {
      case 'VAR-NOT-SUPPORTED':
        return undefined;
      case 'UNKNOWN-UPS':
        throw unusableResponse(
          this.#device,
          `there is no UPS ${ups} at ${this.#address}`,
          'UPS names are the [sections] of ups.conf, and `upsc -l` lists them. Choose one with --set ups=NAME.',
        );
      case 'DATA-STALE':
      case 'DRIVER-NOT-CONNECTED':
        throw new HelioError(
          'HELIO-6101',
          `${this.#device} at ${this.#address}: the NUT server has lost contact with ${ups} (${code}).`,
          'Check its cable, and its driver: systemctl status nut-driver.',
        );
      case 'ACCESS-DENIED':
        throw meterRefused(
          this.#device,
          this.#address,
          answer,
          'Allow this machine access: LISTEN in upsd.conf, users in upsd.users.',
        );
      default:
        throw unusableResponse(
          this.#device,
          `it answered ${JSON.stringify(answer.slice(0, 100))}`,
          'Check that this is a NUT server.',
        );
    }
  }

  close(): void {
    this.#socket.destroy();
  }

  #request(line: string): Promise<string> {
    if (this.#failure !== undefined) return Promise.reject(unreachable(this.#device, this.#address, this.#failure));
    const { promise, resolve, reject } = Promise.withResolvers<string>();
    this.#waiting = { resolve, reject };
    const timer = setTimeout(() => {
      this.#fail(
        meterTimeout(this.#device, this.#address, `answer ${line.split(' ').slice(0, 2).join(' ')}`, this.#timeoutMs),
      );
      this.close();
    }, this.#timeoutMs);
    this.#socket.write(`${line}\n`);
    return promise.finally(() => clearTimeout(timer));
  }

  #onData(piece: string): void {
    this.#received += piece;
    const end = this.#received.indexOf('\n');
    if (end < 0) {
      if (this.#received.length > MAX_LINE_LENGTH) {
        this.#fail(
          unusableResponse(this.#device, `it sent ${this.#received.length} characters without an end of line`),
        );
        this.close();
      }
      return;
    }
    const line = this.#received.slice(0, end).replace(/\r$/, '');
    this.#received = this.#received.slice(end + 1);
    this.#waiting?.resolve(line);
    this.#waiting = undefined;
  }

  #fail(error: Error): void {
    this.#failure ??= error;
    this.#waiting?.reject(unreachable(this.#device, this.#address, error));
    this.#waiting = undefined;
  }
}

const quoted = (text: string): string => `"${text.replace(/[\r\n]/g, '').replace(/["\\]/g, '\\$&')}"`;
