import type { Event, Region } from '../../../coordinator/core/events.ts';
import type { EncodedFragment } from '../../../exchange/protocol/frame.ts';
import type { InboundMessage } from '../../../island/core/state.ts';
import type { Connection } from '../network/connection.ts';
import { type Contributed, type Downward, MESSAGE_BYTES, type Upstream } from './member.ts';

/** Size of an update's metadata, which the relay forwards without the tensor data. */
const UPDATE_METADATA_BYTES = 450;
/** Size per island of a sum request. */
const MEMBER_BYTES = 120;

/** Simulates a relay: forwards messages, downloads each broadcast once, and uploads one average of its islands. */
export class RelayDriver implements Upstream {
  readonly name: string;
  readonly connection: Connection;
  readonly #coordinator: Upstream;
  /** By broadcast: the callbacks that wait for the relay to download it; undefined once it is cached. */
  readonly #payloads = new Map<string, (() => void)[] | undefined>();

  /** Connections of this relay's islands. */
  readonly #islandConnections = new Map<string, Connection>();
  /** By island: whether the process that last joined is still alive. */
  readonly #joined = new Map<string, () => boolean>();

  /** @param connection the relay's connection to the coordinator */
  constructor(name: string, connection: Connection, coordinator: Upstream) {
    this.name = name;
    this.connection = connection;
    this.#coordinator = coordinator;
  }

  get greeting(): readonly InboundMessage[] {
    return this.#coordinator.greeting;
  }

  dispatch(event: Event): void {
    const isSame = event.kind === 'joined' && this.#islandConnections.get(event.island)!.untilBroken();
    this.connection.sendUp(MESSAGE_BYTES, () => {
      if (event.kind === 'joined' && isSame) this.#joined.set(event.island, isSame);
      this.#coordinator.dispatch(event);
    });
  }

  contribute(contributed: Contributed, encoded: EncodedFragment | undefined): void {
    const known = { ...contributed, relay: this.name };
    this.connection.sendUp(UPDATE_METADATA_BYTES, () => this.#coordinator.contribute(known, encoded));
  }

  /** Simulates a sum request and the upload of the average. */
  sum({ members }: Region, bytes: number, arrive: () => void): void {
    this.connection.sendDown(MESSAGE_BYTES + MEMBER_BYTES * members.length, () =>
      this.connection.sendUp(bytes, arrive),
    );
  }

  /** The path from the coordinator to one of the relay's islands. @param own the island's connection */
  to(name: string, own: Connection): Downward {
    this.#islandConnections.set(name, own);
    const nextTurn = inOrder();
    return {
      hops: () => [...this.connection.hops(), ...own.hops()],
      get upBitsPerS() {
        return own.upBitsPerS;
      },
      sendDown: (bytes, arrive, payload) => {
        // A reply meant for a crashed island process must not reach the restarted one.
        const isSame = this.#joined.get(name)!;
        const passOn = (): void => {
          if (isSame()) own.sendDown(bytes, arrive);
        };
        if (payload === undefined) this.connection.sendDown(bytes, () => nextTurn(passOn)());
        else this.connection.sendDown(MESSAGE_BYTES, () => this.#once(payload, bytes, nextTurn(passOn)));
      },
    };
  }

  #once(payload: string, bytes: number, arrive: () => void): void {
    const waiting = this.#payloads.get(payload);
    if (waiting !== undefined) return void waiting.push(arrive);
    if (this.#payloads.has(payload)) return arrive();
    const [kind] = payload.split(' ');
    // Only the latest payload per kind and fragment is cached; an older one is downloaded again.
    for (const [other, open] of this.#payloads)
      if (open === undefined && other.startsWith(`${kind} `)) this.#payloads.delete(other);
    const all = [arrive];
    this.#payloads.set(payload, all);
    this.connection.sendDown(bytes, () => {
      this.#payloads.set(payload, undefined);
      for (const each of all) each();
    });
  }
}

/**
 * Keeps messages behind a payload that the relay is still downloading; otherwise an island could evaluate a stale
 * model.
 * @returns a function that queues a send and returns a callback to mark it ready
 */
function inOrder(): (send: () => void) => () => void {
  const waiting: { readonly send: () => void; isReady: boolean }[] = [];
  return (send) => {
    const turn = { send, isReady: false };
    waiting.push(turn);
    return () => {
      turn.isReady = true;
      while (waiting[0]?.isReady) waiting.shift()!.send();
    };
  };
}
