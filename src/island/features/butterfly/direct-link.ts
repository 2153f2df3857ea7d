import { type Fragment, fragmentsIn } from '../../../exchange/outer/fragments/fragments.ts';
import type { Gather, Listens, Offer, Reduce } from '../../../exchange/protocol/butterfly.ts';
import type { Packed, Transfer } from '../../../exchange/protocol/frame.ts';
import type { CoordinatorMessage } from '../../../exchange/protocol/messages.ts';
import { HelioError } from '../../../util/errors.ts';
import { type ExtendSocket, LINK_OVER, type LinkSocket, type SocketExtension } from '../../transport/extension.ts';

const notGathered = (why: string): HelioError =>
  new HelioError(
    'HELIO-4004',
    `The merged fragment could not be assembled: ${why}.`,
    'The island reconnects automatically.',
  );

/**
 * Handles the butterfly messages of one coordinator connection. It is transparent to the session, which uploads updates
 * and receives merged fragments as usual.
 */
export class DirectLink implements SocketExtension {
  readonly #exchange: DirectExchange;
  readonly #socket: LinkSocket;
  readonly #closed = Promise.withResolvers<never>();
  /** Peer traffic during earlier connections. */
  readonly #before: DirectExchange['traffic'];
  #run = '';
  #fragments: readonly Fragment[] = [];
  /** Per fragment, the number of islands that exchange directly in the pending merge. */
  readonly #direct = new Map<number, number>();

  constructor(exchange: DirectExchange, socket: LinkSocket) {
    this.#exchange = exchange;
    this.#before = { ...exchange.traffic };
    this.#socket = socket;
    // Usually nothing awaits this promise, so avoid an unhandled rejection.
    this.#closed.promise.catch(() => {});
  }

  told(message: CoordinatorMessage): Promise<Transfer> | null | undefined {
    switch (message.kind) {
      case 'welcome': {
        const { topology } = message.job.outer as { readonly topology?: unknown };
        this.#run = message.run;
        this.#fragments = fragmentsIn(message.manifest);
        if (topology === 'butterfly') void this.#listen();
        return undefined;
      }
      case 'pull':
        if (message.direct === undefined) this.#direct.delete(message.fragment);
        else this.#direct.set(message.fragment, message.direct);
        return undefined;
      case 'reduce':
        if (message.elements > (this.#fragments[message.fragment]?.elements ?? 0)) return null;
        // On failure, send nothing: the coordinator times out and asks another island.
        this.#exchange
          .reduce(message, this.#socket.host)
          .then((sum) => this.#socket.transfer(sum))
          .catch(() => {});
        return null;
      case 'gather':
        return Promise.race([this.#gather(message), this.#closed.promise]);
      case 'missing':
        this.#exchange.missing(message.hash);
        return null;
      default:
        return undefined;
    }
  }

  /** Rejects pending all-gathers when the connection closes. */
  close(): void {
    this.#closed.reject(LINK_OVER);
  }

  async #gather(request: Gather): Promise<Transfer> {
    if (request.bytes > this.#socket.mostBytes(request.content))
      throw notGathered(`the announced size of ${request.bytes} bytes exceeds the limit`);
    const fetch = (hash: string): void => this.#socket.send({ kind: 'fetch', hash });
    const whole = await this.#exchange.gather(request, this.#socket.host, fetch).catch((error: unknown) => {
      throw notGathered(error instanceof Error ? error.message : String(error));
    });
    const { sentBytes, receivedBytes } = this.#exchange.traffic;
    this.#socket.send({
      kind: 'exchanged',
      sentBytes: sentBytes - this.#before.sentBytes,
      receivedBytes: receivedBytes - this.#before.receivedBytes,
    });
    return whole;
  }

  /** Passes a received transfer to the pending all-gather if it is a piece. */
  received(transfer: Transfer): void {
    if (transfer.content.kind === 'piece') this.#exchange.put(transfer);
  }

  /** Offers an update to peers instead of uploading it. @returns false if it must be uploaded */
  async offers(packed: Packed): Promise<boolean> {
    if (packed.content.kind !== 'contribution') return false;
    const { fragment } = packed.content;
    const islands = this.#direct.get(fragment);
    if (islands === undefined) return false;
    const offer = await this.#exchange.offer(this.#run, packed, this.#fragments[fragment]!.elements, islands);
    if (offer !== undefined) this.#socket.send(offer);
    return offer !== undefined;
  }

  async #listen(): Promise<void> {
    const listens = await this.#exchange.listen();
    if (listens !== undefined) this.#socket.send(listens);
  }
}

export const butterflyExtension = (exchange: DirectExchange | undefined): ExtendSocket | undefined =>
  exchange && ((socket) => new DirectLink(exchange, socket));

/** The coordinator connection's view of peer-to-peer exchange (`outer.topology: butterfly`). Not in browsers. */
export interface DirectExchange {
  readonly traffic: { readonly sentBytes: number; readonly receivedBytes: number };
  /** Starts serving peers. @returns this island's addresses, or undefined if it cannot listen */
  listen(): Promise<Listens | undefined>;
  /**
   * Splits an update into chunks for peers to download.
   * @param elements number of values in the fragment
   * @param islands number of islands that exchange directly
   * @returns undefined if the update cannot be split; it is then uploaded to the coordinator
   */
  offer(run: string, contribution: Packed, elements: number, islands: number): Promise<Offer | undefined>;
  /**
   * Reduce-scatter: sums one chunk.
   * @param host the coordinator's hostname
   * @throws if the chunk cannot be summed; the coordinator then asks another island
   */
  reduce(question: Reduce, host: string): Promise<Packed>;
  /**
   * All-gather: assembles a payload from its pieces.
   * @param fetch requests a piece from the coordinator, which arrives through {@link put}
   * @throws if neither a peer nor the coordinator supplies a piece
   */
  gather(question: Gather, host: string, fetch: (hash: string) => void): Promise<Transfer>;
  /** Reports that the coordinator does not have a requested piece. */
  missing(hash: string): void;
  /** Delivers a piece sent by the coordinator. */
  put(piece: Pick<Transfer, 'hash' | 'payload'>): void;
}
