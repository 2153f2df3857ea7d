import type { Event, Region } from '../../coordinator/core/events.ts';
import type { InboundMessage } from '../../island/core/state.ts';
import type { EncodedFragment } from '../../protocol/frame.ts';
import type { Connection } from './connection.ts';
import { type Contributed, type Downward, MESSAGE_BYTES, type Upstream } from './member.ts';

/** What a contribution is called by, on its way to the coordinator without its numbers. */
const HANDED_IN_BYTES = 450;
/** One line of a request for a sum. */
const MEMBER_BYTES = 120;

/** A relay as `host/relay` has it: messages pass, each payload comes once for all islands behind it, and one average leaves for all that they hand in. */
export class RelayShell implements Upstream {
  readonly name: string;
  readonly connection: Connection;
  readonly #coordinator: Upstream;
  /** Payloads that are on their way, or were the last: who waits for each; undefined once it is there. */
  readonly #payloads = new Map<string, (() => void)[] | undefined>();

  /** Connections of the islands that are here. */
  readonly #owns = new Map<string, Connection>();
  /** Whether the process of each that the coordinator has let in last is still there. */
  readonly #joined = new Map<string, () => boolean>();

  /** @param connection to the coordinator */
  constructor(name: string, connection: Connection, coordinator: Upstream) {
    this.name = name;
    this.connection = connection;
    this.#coordinator = coordinator;
  }

  get greeting(): readonly InboundMessage[] {
    return this.#coordinator.greeting;
  }

  dispatch(event: Event): void {
    const isSame = event.kind === 'joined' && this.#owns.get(event.island)!.untilBroken();
    this.connection.sendUp(MESSAGE_BYTES, () => {
      if (event.kind === 'joined' && isSame) this.#joined.set(event.island, isSame);
      this.#coordinator.dispatch(event);
    });
  }

  contribute(contributed: Contributed, encoded: EncodedFragment | undefined): void {
    const known = { ...contributed, relay: this.name };
    this.connection.sendUp(HANDED_IN_BYTES, () => this.#coordinator.contribute(known, encoded));
  }

  /** The average of what lies here. */
  sum({ members }: Region, bytes: number, arrive: () => void): void {
    this.connection.sendDown(MESSAGE_BYTES + MEMBER_BYTES * members.length, () =>
      this.connection.sendUp(bytes, arrive),
    );
  }

  /** From the coordinator to an island that is here. @param own of the island */
  to(name: string, own: Connection): Downward {
    this.#owns.set(name, own);
    const nextTurn = inOrder();
    return {
      hops: () => [...this.connection.hops(), ...own.hops()],
      get upBitsPerS() {
        return own.upBitsPerS;
      },
      sendDown: (bytes, arrive, payload) => {
        // What answers a process that has failed since is not for the next one.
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
    // Of each kind and fragment there is one newest; an older one is sent again to who is late.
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

/** Nothing overtakes a payload that the relay still fetches, or an island would measure the model before it. @returns what takes a turn, and gives what says that it is ready */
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
