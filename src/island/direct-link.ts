import { type Fragment, fragmentsIn } from '../outer/fragments.ts';
import type { Gather } from '../protocol/butterfly.ts';
import type { Content, Packed, Transfer } from '../protocol/frame.ts';
import type { CoordinatorMessage, IslandMessage } from '../protocol/messages.ts';
import { HelioError } from '../util/errors.ts';
import type { DirectExchange } from './direct-exchange.ts';

/** What the link needs of its connection. */
export interface LinkSocket {
  send(message: IslandMessage): void;
  transfer(packed: Packed): Promise<void>;
  /** Where the coordinator is reached: so are islands on its own machine. */
  readonly host: string;
  mostBytes(content: Content): number;
}

/** Why something that was being gathered never came, through nobody's fault. */
export const LINK_OVER = new Error('the connection is over');

const notGathered = (why: string): HelioError =>
  new HelioError(
    'HELIO-4004',
    `What was merged could not be put together: ${why}.`,
    'The island connects again by itself.',
  );

/**
 * Between one connection and the exchange with other islands. The session notices nothing of it: it hands in its contribution and receives what was merged as always,
 * however the bytes travel.
 */
export class DirectLink {
  readonly #exchange: DirectExchange;
  readonly #socket: LinkSocket;
  readonly #over = Promise.withResolvers<never>();
  /** Exchanged on earlier connections. */
  readonly #before: DirectExchange['traffic'];
  #run = '';
  #fragments: readonly Fragment[] = [];
  /** Of each fragment: how many islands exchange directly in the merge that this one is asked for. */
  readonly #direct = new Map<number, number>();

  constructor(exchange: DirectExchange, socket: LinkSocket) {
    this.#exchange = exchange;
    this.#before = { ...exchange.traffic };
    this.#socket = socket;
    // Mostly nobody waits.
    this.#over.promise.catch(() => {});
  }

  /** @returns what the session is to receive in the message's place, in its turn; undefined where it is for the session as it is; null: it is not for the session */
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
        // Whoever cannot says nothing: after a while another is asked.
        this.#exchange
          .reduce(message, this.#socket.host)
          .then((sum) => this.#socket.transfer(sum))
          .catch(() => {});
        return null;
      case 'gather':
        return Promise.race([this.#gather(message), this.#over.promise]);
      case 'missing':
        this.#exchange.missing(message.hash);
        return null;
      default:
        return undefined;
    }
  }

  /** The connection is over: nobody waits for what was to come on it. */
  close(): void {
    this.#over.reject(LINK_OVER);
  }

  async #gather(question: Gather): Promise<Transfer> {
    if (question.bytes > this.#socket.mostBytes(question.content))
      throw notGathered(`${question.bytes} bytes were announced`);
    const fetch = (hash: string): void => this.#socket.send({ kind: 'fetch', hash });
    const whole = await this.#exchange.gather(question, this.#socket.host, fetch).catch((error: unknown) => {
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

  /** Looks at what came for a piece of what is being gathered. */
  received(transfer: Transfer): void {
    if (transfer.content.kind === 'piece') this.#exchange.put(transfer);
  }

  /** Says where a contribution can be had, in the place of sending it. @returns false where it is to be sent */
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
