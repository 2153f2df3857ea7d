import type { Gather, Listens, Offer, Reduce } from '../protocol/butterfly.ts';
import type { Packed, Transfer } from '../protocol/frame.ts';

/**
 * Peer-to-peer exchange between islands (`outer.topology: butterfly`), as used by the coordinator connection. Browser
 * islands do not support it.
 */
export interface DirectExchange {
  /** Total bytes exchanged with other islands. */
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
